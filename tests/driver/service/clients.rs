//! The port for clients, with the driver's client and with clients that misbehave.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use quorate::driver::service::{Client, ClientPort, ClientSetup, Service, Setup};
use quorate::driver::{MemoryStore, OnLinkError, StartError};
use quorate::id::{NodeId, RequestId};
use quorate::raft::{Index, Refusal};
use quorate::replicated::{Cause, Data, Error, StateMachine};
use quorate::wire::{Encoding, frame};
use quorate_core::internal::replicated::client::{CLIENT, PORT, ToClient, ToNode, VERSION, encode_value};
use serde::{Deserialize, Serialize};

use crate::loopback::{CLUSTER, eventually, runtime};

/// Counts its commands. A query asks for a text of that length.
struct Tally<C, const IS_SELF_DESCRIBING: bool = false>(u64, std::marker::PhantomData<fn(C)>);

impl<C, const IS_SELF_DESCRIBING: bool> Default for Tally<C, IS_SELF_DESCRIBING> {
    fn default() -> Self {
        Self(0, std::marker::PhantomData)
    }
}

impl<C: Data, const IS_SELF_DESCRIBING: bool> StateMachine for Tally<C, IS_SELF_DESCRIBING> {
    type Command = C;
    type Response = u64;
    type Query = usize;
    type Answer = String;
    type Snapshot = [u64; 1];
    #[cfg(feature = "cbor")]
    const ENCODING: Encoding = if IS_SELF_DESCRIBING { Encoding::SelfDescribing } else { Encoding::Checked };

    fn apply(&mut self, _: Index, _: C) -> u64 {
        self.0 += 1;
        self.0
    }
    fn query(&self, length: usize) -> String {
        "x".repeat(length)
    }
    fn snapshot(&self) -> [u64; 1] {
        [self.0]
    }
    fn restore(&mut self, count: u64) {
        self.0 = count;
    }
}

trait Remote: StateMachine<Query = usize, Answer = String> + quorate::driver::service::Served {}
impl<C: Data + Send + 'static, const IS_SELF_DESCRIBING: bool> Remote for Tally<C, IS_SELF_DESCRIBING> {}

fn serve<S: Remote>(on_tokio: bool) -> (Service<S>, ClientPort) {
    let mut setup = Setup::new(CLUSTER, NodeId(1), [(NodeId(1), "127.0.0.1:0")]);
    setup.options.runtime = runtime(on_tokio && cfg!(feature = "tokio"));
    setup.config.request_timeout = Duration::from_secs(60);
    let service = setup.start_with(MemoryStore::new()).unwrap();
    service.read(0).wait().unwrap();
    let port = service.serve_clients("127.0.0.1:0").unwrap();
    (service, port)
}

fn connect<S: Remote>(port: &ClientPort) -> Client<S> {
    let setup = ClientSetup::new(CLUSTER, [port.address()]).on_link_error(OnLinkError::new(drop));
    setup.start().unwrap().with_timeout(Duration::from_secs(60))
}

#[test]
fn more_writes_than_may_be_in_flight_run_once_each() {
    for on_tokio in [false, true] {
        let (_service, port) = serve::<Tally<u8>>(on_tokio);
        let client = connect::<Tally<u8>>(&port);
        let replies: Vec<_> = (0..1500).map(|_| client.write(0)).collect();
        let mut counts: Vec<_> = replies.into_iter().map(|reply| reply.wait().unwrap()).collect();
        counts.sort_unstable();
        assert_eq!(counts, Vec::from_iter(1..=1500));
    }
}

#[cfg(feature = "tokio")]
#[test]
fn a_client_runs_on_tokio() {
    let (_service, port) = serve::<Tally<u8>>(false);
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = ClientSetup::new(CLUSTER, [port.address()]).on_tokio().start::<Tally<u8>>().unwrap();
        assert_eq!(client.write(0).await, Ok(1));
        assert_eq!(client.read(2).await.as_deref(), Ok("xx"));
        assert!(tokio::runtime::Handle::current().metrics().num_alive_tasks() > 0, "the client uses threads");
    });
}

#[derive(Serialize, Deserialize)]
struct Order {
    seat: u32,
}

#[derive(Serialize, Deserialize)]
struct LaterOrder {
    seat: u32,
    #[serde(default)]
    coupon: u32,
}

#[test]
fn an_old_node_refuses_a_field_that_it_would_drop() {
    fn check<const IS_SELF_DESCRIBING: bool>() {
        let (_service, port) = serve::<Tally<Order, IS_SELF_DESCRIBING>>(false);
        let later = connect::<Tally<LaterOrder, IS_SELF_DESCRIBING>>(&port);
        let refused = later.write(LaterOrder { seat: 1, coupon: 5 }).wait();
        assert_eq!(refused, Err(Error::NotApplied(Cause::Unreadable)));
        assert_eq!(connect::<Tally<Order, IS_SELF_DESCRIBING>>(&port).write(Order { seat: 1 }).wait(), Ok(1));
    }
    check::<false>();
    check::<true>();
}

#[derive(Serialize, Deserialize)]
enum Tree {
    Leaf(Vec<()>),
    Branch(Box<Self>),
}

#[test]
fn values_beyond_a_limit_are_refused_and_the_connection_goes_on() {
    let (_service, port) = serve::<Tally<Tree>>(false);
    let client = connect::<Tally<Tree>>(&port);
    let nested = |depth| (0..depth).fold(Tree::Leaf(Vec::new()), |tree, _| Tree::Branch(Box::new(tree)));
    let unreadable = Err(Error::NotApplied(Cause::Unreadable));
    assert_eq!(client.write(nested(62)).wait(), Ok(1));
    assert_eq!(client.write(nested(63)).wait(), unreadable);
    assert_eq!(client.write(Tree::Leaf(vec![(); 100_000])).wait(), unreadable);
    assert_eq!(client.read(9 << 20).wait(), Err(Error::NotApplied(Cause::AnswerTooLarge)));
    assert_eq!(client.write(nested(0)).wait(), Ok(2));

    let (_service, port) = serve::<Tally<String>>(false);
    let client = connect::<Tally<String>>(&port);
    let too_large = Cause::Refused(Refusal::TooLarge { limit: 1 << 20 });
    assert_eq!(client.write("x".repeat(2 << 20)).wait(), Err(Error::NotApplied(too_large)));
    assert_eq!(client.write("x".repeat(1_000_000)).wait(), Ok(1));
}

fn send(stream: &mut TcpStream, message: &ToNode) -> std::io::Result<()> {
    let mut bytes = Vec::new();
    let address = frame::Address { cluster: CLUSTER, sender: CLIENT, receiver: PORT };
    frame::encode(address, message, u32::MAX, &mut bytes).unwrap();
    stream.write_all(&bytes)
}

/// The messages that arrive on `stream`, until the node closes it.
fn messages(mut stream: TcpStream) -> impl Iterator<Item = ToClient> {
    let expected = frame::Expected { cluster: CLUSTER, receiver: CLIENT, max_body: 2 << 20 };
    let mut decoder = frame::Decoder::new(expected);
    let mut chunk = vec![0; 64 << 10];
    std::iter::from_fn(move || {
        loop {
            match decoder.poll(|from| from == PORT).unwrap() {
                Some(frame) if frame.is_keep_alive() => {}
                Some(frame) => return Some(frame.message::<ToClient>().unwrap()),
                None => {
                    let length = stream.read(&mut chunk).ok().filter(|length| *length > 0)?;
                    decoder.push(&chunk[..length]);
                }
            }
        }
    })
}

#[test]
fn a_client_that_reads_nothing_does_not_starve_another() {
    let (service, port) = serve::<Tally<u8>>(false);
    eventually("the node welcomes clients", || service.health().is_ready());
    let mut deaf = TcpStream::connect(port.address()).unwrap();
    send(&mut deaf, &ToNode::Hello { version: VERSION, application: String::new() }).unwrap();
    let query = encode_value(Encoding::Checked, &(1_usize << 20)).unwrap();
    // The answers would take 1 GB. The node accepts 1,024 open requests, so it reads all of these.
    for id in (0..1000).map(RequestId) {
        send(&mut deaf, &ToNode::Read { id, timeout: Duration::MAX, query: query.clone() }).unwrap();
    }
    // The node submits requests in order, so this session shows that it has submitted all the reads.
    send(&mut deaf, &ToNode::OpenSession { id: RequestId(1000) }).unwrap();
    eventually("the node has answered", || {
        let status = service.status().wait().unwrap();
        status.sessions > 0 && status.pending == 0
    });
    let client = connect::<Tally<u8>>(&port);
    assert_eq!(client.write(0).wait(), Ok(1));
    assert_eq!(client.read(1 << 20).wait().map(|answer| answer.len()), Ok(1 << 20));

    // The node drops `deaf` after 10 s. If `client` had to wait for that, some results are missing.
    let results =
        messages(deaf).filter(|it| matches!(it, ToClient::Answered { .. } | ToClient::Failed { .. }));
    let is_answer: Vec<_> = results.take(1000).map(|it| matches!(it, ToClient::Answered { .. })).collect();
    assert_eq!(is_answer.len(), 1000, "the node has closed the connection");
    // The node keeps 16 MiB of answers, the socket buffers take a few more, and the other reads fail.
    let answers = is_answer.iter().filter(|it| **it).count();
    assert!(answers < 64, "{answers} answers of 1 MiB were kept for the client");
}

/// The response to a command is a text of that length.
#[derive(Default)]
struct Echo;

impl StateMachine for Echo {
    type Command = usize;
    type Response = String;
    type Query = usize;
    type Answer = String;
    type Snapshot = [(); 0];

    fn apply(&mut self, _: Index, length: usize) -> String {
        self.query(length)
    }
    fn query(&self, length: usize) -> String {
        "x".repeat(length)
    }
    fn snapshot(&self) -> [(); 0] {
        []
    }
    fn restore(&mut self, (): ()) {}
}

impl Remote for Echo {}

#[test]
fn unread_responses_end_their_connection() {
    let (service, port) = serve::<Echo>(false);
    let mut deaf = TcpStream::connect(port.address()).unwrap();
    send(&mut deaf, &ToNode::Hello { version: VERSION, application: String::new() }).unwrap();
    let mut session = service.open_session().wait().unwrap();
    let command = encode_value(Encoding::Checked, &(4_usize << 20)).unwrap();
    // The responses would take 160 MB. A write to the socket fails once the node has closed it.
    let is_closed = (0..40).map(RequestId).any(|id| {
        let number = session.begin();
        let command = command.clone();
        let applied = service.applied_after(service.applied());
        let sent = send(&mut deaf, &ToNode::Write { id, timeout: Duration::MAX, number, command });
        _ = applied.wait_timeout(Duration::from_millis(200));
        session.finish(number);
        sent.is_err()
    });
    assert!(is_closed);
}

#[test]
fn other_bytes_end_only_their_own_connection() {
    let (_service, port) = serve::<Tally<u8>>(false);
    let mut stranger = TcpStream::connect(port.address()).unwrap();
    stranger.write_all("GET / HTTP/1.1\r\n".repeat(10).as_bytes()).unwrap();
    stranger.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let end = stranger.read_to_end(&mut Vec::new());
    assert!(!end.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock), "it stays open");
    assert_eq!(connect::<Tally<u8>>(&port).write(0).wait(), Ok(1));
}

/// No machine can bind 192.0.2.1, so the message shows that the rule comes first.
#[test]
fn a_port_beyond_loopback_needs_a_secret() {
    let (service, _port) = serve::<Tally<u8>>(false);
    let Err(StartError::Options(error)) = service.serve_clients("192.0.2.1:7200") else { panic!("open") };
    assert!(error.problem.contains("secret") && error.problem.contains("insecure"), "{error}");
}

#[test]
fn a_stopped_node_closes_its_port() {
    let (service, port) = serve::<Tally<u8>>(false);
    let client = connect::<Tally<u8>>(&port);
    assert_eq!(client.write(0).wait(), Ok(1));
    service.shutdown();
    // A timeout does not count, because a listener that is still open causes one once its backlog is full.
    eventually("the port refuses connections", || {
        TcpStream::connect_timeout(&port.address(), Duration::from_secs(10))
            .is_err_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused)
    });
    // This comes second, because it would wait for ever for a port that stays open.
    service.join().unwrap();
    let result = client.with_timeout(Duration::from_millis(100)).read(0).wait();
    assert_eq!(result, Err(Error::NotApplied(Cause::Unreachable)));
}
