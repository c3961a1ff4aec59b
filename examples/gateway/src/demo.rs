//! Runs the sample file with three backends, kills one, and prints where the requests go.

use std::error::Error;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::{env, fs, process, thread};

use example_support::{Processes, TIMEOUT};

const BACKENDS: [&str; 3] = ["a", "b", "c"];
const REQUESTS: usize = 300;

pub(crate) fn run() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let processes = Processes::new(env::current_exe()?, directory.path());
    let start = |name: &str, args: [&str; 2]| {
        processes.start(name, args)?;
        let address = |log: String| Some(log.split_once("listening on ")?.1.split_once('\n')?.0.to_owned());
        processes.wait(name, || address(processes.log(name)))
    };
    let mut config = include_str!("../gateway.toml").replace(":8080", ":0").replace(":9090", ":0");
    for (name, port) in BACKENDS.into_iter().zip(9001..) {
        config = config.replace(&format!("127.0.0.1:{port}"), &start(name, ["demo-backend", name])?);
    }
    let path = directory.path().join("gateway.toml");
    fs::write(&path, config)?;
    let gateway = start("gateway", ["demo-gateway", &path.to_string_lossy()])?;

    println!("{REQUESTS} requests in each row\n{:<16}{:>6}{:>6}{:>6}{:>8}", "", "a", "b", "c", "failed");
    let mut failed = round("all are up", &gateway, |_| ());
    failed += round("b is killed", &gateway, |sent| processes.kill((sent == REQUESTS / 2).then_some("b")));
    failed += round("b is down", &gateway, |_| ());
    if failed > 0 { Err(format!("{failed} requests failed").into()) } else { Ok(()) }
}

/// Prints how many requests each backend answered, and returns how many failed.
fn round(title: &str, gateway: &str, before: impl Fn(usize)) -> usize {
    let answers: Vec<_> =
        (0..REQUESTS).inspect(|sent| before(*sent)).filter_map(|_| get(gateway).ok()).collect();
    let count = |name| answers.iter().filter(|it| it.rsplit('\n').next() == Some(name)).count();
    let [a, b, c] = BACKENDS.map(count);
    let failed = REQUESTS - a - b - c;
    println!("{title:<16}{a:>6}{b:>6}{c:>6}{failed:>8}");
    failed
}

fn get(gateway: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(gateway)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    io::read_to_string(stream)
}

/// Answers each GET with `name`.
pub(crate) fn backend(name: &str) -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    eprintln!("listening on {}", listener.local_addr()?);
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{name}", name.len());
    loop {
        let (stream, response) = (listener.accept()?.0, response.clone());
        thread::spawn(move || {
            let mut ends = BufReader::new(&stream).lines().map_while(Result::ok).filter(String::is_empty);
            ends.try_for_each(|_| (&stream).write_all(response.as_bytes()))
        });
    }
}

/// Ends this process when the demo ends, which closes stdin.
pub(crate) fn exit_with_parent() {
    thread::spawn(|| {
        _ = io::stdin().read(&mut [0]);
        process::exit(0)
    });
}
