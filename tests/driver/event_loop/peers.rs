//! Peers that differ: other releases, other limits, and nodes of another cluster with the same ids.

use std::sync::mpsc::channel;
use std::time::Duration;

use quorate::driver::{
    self, Handle, LinkErrorKind, MemoryStore, Notices, OnLinkError, OnUndeliverable, Options, Undeliverable,
};
use quorate::id::NodeId;
use quorate::machine::{Capabilities, Context, Input, InputOf, Machine, Never};
use quorate::wire::EncodeError;

use super::Node;
use crate::tally::{cluster, eventually};

const PATIENCE: Duration = Duration::from_secs(60);
const CAPITALS: Capabilities = Capabilities::bit(32);

/// Passes text to a peer's application. Only a new release can decode capitals and an empty text.
struct Relay<const IS_NEW: bool>;

impl<const IS_NEW: bool> Machine for Relay<IS_NEW> {
    type Config = ();
    type Message = String;
    type Timer = Never;
    type Request = (u64, String);
    type Cell = ();
    type Entry = ();
    type Notice = String;

    const CAPABILITIES: Capabilities = if IS_NEW { CAPITALS } else { Capabilities::NONE };

    fn for_peer(text: String, peer: Capabilities) -> Option<String> {
        if peer.contains(CAPITALS) { Some(text) } else { (!text.is_empty()).then(|| text.to_lowercase()) }
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request((to, text)) => cx.send(NodeId(to), text),
            Input::Message { message, .. } => cx.notify(message),
            _ => {}
        }
    }
}

struct Running<const IS_NEW: bool>(Handle<Relay<IS_NEW>>, Notices<Relay<IS_NEW>>);

impl<const IS_NEW: bool> Running<IS_NEW> {
    fn start(mut options: Options) -> Self {
        options.runtime = Node::runtime();
        options.limits.keep_alive = Duration::from_secs(5);
        options.introduction = options.listener.as_ref().map(|listener| listener.local_addr().unwrap());
        let (handle, notices) = driver::start_recovered(options, Relay, MemoryStore::new()).unwrap();
        Self(handle, notices)
    }

    fn send(&self, to: u64, text: &str) {
        self.0.request((to, text.to_owned())).unwrap();
    }

    fn next(&self) -> String {
        self.1.recv_timeout(PATIENCE).unwrap().unwrap()
    }
}

#[test]
fn each_peer_receives_the_form_that_it_announced() {
    let [one, two, three]: [Options; 3] = cluster(3).try_into().unwrap();
    let ([sender, new], old) = ([one, two].map(Running::<true>::start), Running::<false>::start(three));
    for to in [2, 3] {
        sender.send(to, "");
        sender.send(to, "Hello");
    }
    assert_eq!([new.next(), new.next(), old.next()], ["", "Hello", "hello"]);
}

/// As a new [`Relay`], with the capability that services have since release 0.1.1.
struct Supported;

impl Machine for Supported {
    type Config = ();
    type Message = String;
    type Timer = Never;
    type Request = (u64, String);
    type Cell = ();
    type Entry = ();
    type Notice = String;

    const CAPABILITIES: Capabilities = CAPITALS.union(Capabilities::bit(13));

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Request((to, text)) => cx.send(NodeId(to), text),
            Input::Message { message, .. } => cx.notify(message),
            _ => {}
        }
    }
}

#[test]
fn a_peer_from_before_0_1_1_is_reported_and_gets_no_message() {
    let [mut one, two, three]: [Options; 3] = cluster(3).try_into().unwrap();
    let (report, reports) = channel();
    one.on_link_error = OnLinkError::new(move |error| _ = report.send((error.kind, error.to_string())));
    let [(sender, _notices), (_new, received)] = [one, two].map(|mut options| {
        options.runtime = Node::runtime();
        options.limits.keep_alive = Duration::from_secs(5);
        driver::start_recovered(options, Supported, MemoryStore::new()).unwrap()
    });
    let old = Running::<true>::start(three);
    for to in [3, 2] {
        sender.request((to, "Hello".to_owned())).unwrap();
    }
    assert_eq!(received.recv_timeout(PATIENCE).unwrap().unwrap(), "Hello");
    let (kind, text) = reports.recv_timeout(PATIENCE).unwrap();
    assert_eq!(kind, LinkErrorKind::Outdated);
    assert!(text.contains("n3 runs a release of quorate before 0.1.1"), "{text}");
    assert!(!matches!(old.1.recv_timeout(Duration::from_millis(200)), Ok(Some(_))));
}

#[test]
fn sender_and_receiver_report_a_message_above_their_limit() {
    let (report, reports) = channel();
    let nodes = cluster(2).into_iter().zip([100, 50]).map(|(mut options, limit)| {
        let report = report.clone();
        options.limits.message_bytes = limit;
        options.on_undeliverable = OnUndeliverable::new(move |message| report.send(message).unwrap());
        Running::<false>::start(options)
    });
    let nodes: Vec<_> = nodes.collect();
    nodes[0].send(2, &"x".repeat(100));
    let error = EncodeError::TooLong { limit: 100 };
    assert_eq!(reports.recv_timeout(PATIENCE), Ok(Undeliverable::NotSent { to: NodeId(2), error }));
    nodes[0].send(2, &"x".repeat(60));
    assert_eq!(
        reports.recv_timeout(PATIENCE),
        Ok(Undeliverable::TooLong { from: NodeId(1), length: 62, limit: 50 })
    );
}

#[test]
fn an_introduction_replaces_no_address_that_answers() {
    let [one, two]: [Options; 2] = cluster(2).try_into().unwrap();
    let mut namesake = cluster(2).remove(1);
    namesake.peers = two.peers.clone();
    let [one, two] = [one, two].map(Running::<true>::start);
    one.send(2, "there");
    two.send(1, "back");
    assert_eq!([two.next(), one.next()], ["there", "back"]);
    let namesake = Running::<true>::start(namesake);
    namesake.send(1, "here");
    assert_eq!(one.next(), "here");
    one.send(2, "still");
    assert_eq!(two.next(), "still");
    drop(two);
    eventually("the introduced address is used", || {
        one.send(2, "moved");
        namesake.1.try_recv().unwrap().is_some()
    });
}
