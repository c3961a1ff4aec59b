//! The trace hash: a fingerprint of all events of a run, the same on every platform and with every compiler.
//!
//! An event is hashed as its time, a tag, the ids of nodes as 64 bits little-endian, and the protocol's own types
//! (messages, timers, requests) in postcard's specified format; `derive(Hash)` guarantees no stable format. The hash is
//! SipHash-1-3 with 128 bits.
//!
//! The hash of many seeds is the *sum* of their hashes, each of which covers its seed. So neither the number of threads
//! or shards nor the order in which shards are added makes a difference.

use std::hash::Hasher as _;
use std::iter::Sum;

use quorate::id::NodeId;
use siphasher::sip128::{Hasher128, SipHasher13};

use crate::erased::{AnyAction, AnyValue};
use crate::node::InboxPick;
use crate::world::Action;

/// The trace hash of one or more seeds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TraceHash(u128);

impl TraceHash {
    /// Combines the hash of a run's events, `trace`, with its `seed`.
    fn of(seed: u64, trace: u128) -> Self {
        let mut hasher = SipHasher13::new();
        hasher.write(&seed.to_le_bytes());
        hasher.write(&trace.to_le_bytes());
        Self(hasher.finish128().as_u128())
    }
}

impl std::fmt::Display for TraceHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Sum for TraceHash {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        Self(all.fold(0, |sum, one| sum.wrapping_add(one.0)))
    }
}

/// The hash of one run so far.
pub(super) struct Digest {
    hasher: SipHasher13,
    bytes: Vec<u8>,
}

impl Digest {
    pub(super) fn new() -> Self {
        Self { hasher: SipHasher13::new(), bytes: Vec::new() }
    }

    /// Adds an event at virtual time `at`.
    pub(super) fn note(&mut self, at: u64, action: &AnyAction) {
        self.bytes.clear();
        self.word(at);
        match action {
            Action::Deliver(envelope, script) => {
                self.place(0, envelope.to, script);
                self.word(envelope.from.0);
                self.value(&envelope.message);
            }
            Action::Duplicate(envelope, script) => {
                self.place(1, envelope.to, script);
                self.word(envelope.from.0);
                self.value(&envelope.message);
            }
            Action::Drop(envelope) => {
                self.place(2, envelope.to, &[]);
                self.word(envelope.from.0);
                self.value(&envelope.message);
            }
            Action::Fire(node, timer, script) => {
                self.place(3, *node, script);
                self.value(timer);
            }
            Action::Request(node, request, script) => {
                self.place(4, *node, script);
                self.value(request);
            }
            Action::Flush(node) => self.place(5, *node, &[]),
            Action::Inbox(node, pick, script) => {
                self.place(6, *node, script);
                if *pick != InboxPick::NEXT {
                    self.word(pick.position as u64);
                    self.word(pick.reread.map_or(0, |at| at as u64 + 1));
                    self.word(pick.entries.unwrap_or(0) as u64);
                }
            }
            // A simulation never interrupts a step, so the cut describes the whole crash.
            Action::Crash(node, point, script) => {
                self.place(7, *node, script);
                self.word(point.cut().kept as u64);
                if let Some(position) = point.cut().lost_from {
                    self.word(position as u64);
                }
            }
            Action::WrongStart(node, mistake, script) => {
                self.place(9, *node, script);
                self.value(&AnyValue::new(*mistake));
            }
            Action::Tick(node, by) => {
                self.place(8, *node, &[]);
                self.bytes.extend(by.to_le_bytes());
            }
        }
        self.hasher.write(&self.bytes);
    }

    /// The hash of the run of `seed`, which ended with the violation of `property` or with none.
    pub(super) fn finish(mut self, seed: u64, property: Option<&str>) -> TraceHash {
        self.hasher.write(property.unwrap_or("").as_bytes());
        TraceHash::of(seed, self.hasher.finish128().as_u128())
    }

    /// Adds the kind of an event, its node and the choices made in it.
    fn place(&mut self, tag: u8, node: NodeId, script: &[u32]) {
        self.bytes.push(tag);
        self.word(node.0);
        self.word(script.len() as u64);
        script.iter().for_each(|choice| self.bytes.extend(choice.to_le_bytes()));
    }

    fn word(&mut self, word: u64) {
        self.bytes.extend(word.to_le_bytes());
    }

    fn value(&mut self, value: &AnyValue) {
        value.append_postcard(&mut self.bytes);
    }
}
