//! A gateway process, scripted backends, and a client that sends exact bytes.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use example_support::{Processes, TIMEOUT, wait};
use tempfile::TempDir;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_gateway");
pub(crate) const KEY: &str = "X-Api-Key: the-key-of-alice-1\r\n";
pub(crate) const NODE_SECRET: &str = "61cbac7dd892ee6fbdaccc8f0883fa70565092ea23feeae2f6dc7ed060e6664d";
pub(crate) const KEYS: &str = r#"
    [auth.keys]
    alice = { key = "the-key-of-alice-1", roles = ["admin", "staff"] }
    bob = { key = "the-key-of-bob-123" }
"#;

/// The head of a request or response, and the body if it was read.
#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub head: String,
    pub body: String,
}

impl Message {
    pub(crate) fn read_head(from: &mut impl BufRead) -> Option<Self> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            from.read_line(&mut head).ok().filter(|bytes| *bytes > 0)?;
        }
        Some(Self { head, body: String::new() })
    }

    fn read_body(mut self, from: &mut impl BufRead) -> Self {
        let length = self.header("content-length").map_or(0, |length| length.parse().unwrap());
        _ = from.take(length).read_to_string(&mut self.body);
        self
    }

    /// The target of a request, or the status of a response.
    pub(crate) fn target(&self) -> &str {
        self.head.split(' ').nth(1).unwrap()
    }

    pub(crate) fn status(&self) -> u16 {
        self.target().parse().unwrap()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

pub(crate) type Socket = BufReader<TcpStream>;

pub(crate) fn write(socket: &mut Socket, text: &str) {
    _ = socket.get_mut().write_all(text.as_bytes());
}

pub(crate) fn read_until(socket: &mut Socket, end: &str) -> Option<String> {
    let (mut text, mut bytes) = (String::new(), socket.bytes());
    while !text.ends_with(end) {
        text.push(bytes.next()?.ok()?.into());
    }
    Some(text)
}

/// Reads until the other side closes. Panics if it never does.
pub(crate) fn rest(socket: &mut Socket) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(error) = socket.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    }
    bytes
}

pub(crate) fn reply(status: u16, headers: &str, body: &str) -> Option<String> {
    Some(format!("HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len()))
}

pub(crate) struct Backend {
    pub address: String,
    requests: Arc<Mutex<Vec<Message>>>,
}

impl Backend {
    /// `script` receives each head, and returns the response, or `None` to close the connection.
    pub(crate) fn new(
        script: impl Fn(&Message, &mut Socket) -> Option<String> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let backend = Self { address: listener.local_addr().unwrap().to_string(), requests: Arc::default() };
        let shared = Arc::new((script, Arc::clone(&backend.requests)));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (mut socket, shared) = (BufReader::new(stream.unwrap()), Arc::clone(&shared));
                thread::spawn(move || {
                    while let Some(request) = Message::read_head(&mut socket) {
                        shared.1.lock().unwrap().push(request.clone());
                        let Some(response) = shared.0(&request, &mut socket) else { break };
                        write(&mut socket, &response);
                    }
                });
            }
        });
        backend
    }

    /// Answers with the request that it received.
    pub(crate) fn echo() -> Self {
        Self::new(|request, socket| {
            let Message { head, body } = request.clone().read_body(socket);
            reply(200, "", &(head + &body))
        })
    }

    pub(crate) fn count(&self, target: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.target() == target).count()
    }

    pub(crate) fn last(&self) -> Message {
        self.requests.lock().unwrap().last().unwrap().clone()
    }
}

/// The upstream `u` of these addresses, whose table stays open for more keys.
pub(crate) fn upstream(addresses: &[&str]) -> String {
    let servers: Vec<_> = addresses.iter().map(|address| format!("{{ address = '{address}' }}")).collect();
    format!("[upstreams.u]\nstrategy = 'round_robin'\nservers = [{}]\n", servers.join(", "))
}

pub(crate) fn route(path: &str, more: &str) -> String {
    format!("[[routes]]\npath = '{path}'\nupstream = 'u'\n{more}\n")
}

pub(crate) struct Gateway {
    pub processes: Processes,
    directory: TempDir,
}

impl Gateway {
    pub(crate) fn start(parts: &[&str]) -> Self {
        Self::start_after("true", parts)
    }

    /// Starts the gateway from a shell that first runs `command`.
    pub(crate) fn start_after(command: &str, parts: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let gateway = Self { processes: Processes::new(PROGRAM, directory.path()), directory };
        let file = gateway.write(parts);
        if parts.iter().any(|part| part.starts_with("[registry]")) {
            example_support::run(PROGRAM, ["init".as_ref(), file.as_os_str()]).unwrap();
        }
        let script = format!("{command} && exec \"$0\" run \"$1\"");
        let words = ["-c", &script, PROGRAM, file.to_str().unwrap()];
        gateway.processes.start_program("sh".as_ref(), "gateway", words).unwrap();
        gateway.address("listening");
        gateway
    }

    fn write(&self, parts: &[&str]) -> PathBuf {
        let file = self.directory.path().join("gateway.toml");
        let server = "[server]\nlisten = '127.0.0.1:0'\nmetrics = '127.0.0.1:0'\nworkers = 2\n";
        fs::write(&file, format!("{server}{}", parts.join("\n"))).unwrap();
        file
    }

    fn address(&self, purpose: &str) -> String {
        let (log, prefix) = (|| self.processes.log("gateway"), format!("{purpose} on "));
        self.processes
            .wait(purpose, || Some(log().split_once(&prefix)?.1.split_once('\n')?.0.into()))
            .unwrap()
    }

    /// Returns the line that the gateway logs.
    pub(crate) fn reload(&self, parts: &[&str]) -> String {
        let before = self.processes.log("gateway").len();
        self.write(parts);
        self.processes.signal("gateway", "HUP").unwrap();
        wait("the reload", || Some(self.processes.log("gateway")[before..].strip_suffix('\n')?.to_owned()))
    }

    fn open_at(&self, purpose: &str, text: &str) -> Socket {
        let stream = TcpStream::connect(self.address(purpose)).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let mut socket = BufReader::new(stream);
        write(&mut socket, text);
        socket
    }

    pub(crate) fn open(&self, text: &str) -> Socket {
        self.open_at("listening", text)
    }

    pub(crate) fn raw(&self, text: &str) -> Message {
        response(&mut self.open(text))
    }

    pub(crate) fn send(&self, method: &str, target: &str, headers: &str) -> Message {
        self.raw(&format!("{method} {target} HTTP/1.1\r\nHost: a.test\r\n{headers}\r\n"))
    }

    pub(crate) fn get(&self, target: &str, headers: &str) -> Message {
        self.send("GET", target, headers)
    }

    pub(crate) fn has_metric(&self, line: &str) -> bool {
        let metrics = response(&mut self.open_at("metrics", "GET /metrics HTTP/1.1\r\n\r\n"));
        metrics.body.lines().any(|it| it == line)
    }
}

pub(crate) fn response(socket: &mut Socket) -> Message {
    Message::read_head(socket).expect("a response").read_body(socket)
}
