//! The driver on threads and on tokio, with a small durable machine, loopback sockets and real files.

mod conformance;
#[cfg(feature = "cbor")]
mod encodings;
mod link;
#[path = "../../support/loopback.rs"]
mod loopback;
#[cfg(all(feature = "metrics", feature = "tracing"))]
mod observability;
#[cfg(all(feature = "raft", feature = "tokio"))]
mod paused;
#[cfg(all(feature = "commit", feature = "saga"))]
mod payloads;
mod tally;
#[cfg(feature = "tokio")]
mod tasks;

#[path = "."]
mod threads {
    pub(crate) type Node = crate::tally::Node<false>;

    mod disk;
    mod flow;
    mod peers;
    mod sockets;
}

#[cfg(feature = "tokio")]
#[path = "."]
#[allow(clippy::duplicate_mod, reason = "the same tests run on each runtime")]
mod on_tokio {
    type Node = crate::tally::Node<true>;

    mod disk;
    mod flow;
    mod peers;
    mod sockets;
}
