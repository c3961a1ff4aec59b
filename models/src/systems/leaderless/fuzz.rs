//! Fuzzing leaderless replication: one member among peers that may send anything, its recovery, a whole world, and decoders.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{ClusterId, NodeId};
use quorate::internal::hidden::leaderless::{Body, Entry, Message, OperationId, StoreId, Tag, Timer};
use quorate::leaderless::{Config, Launch, Request, Status, Version};
use quorate::machine::{Input, InputOf};

use super::Access::{Delete, Get, Put};
use super::LeaderlessSpec;
use super::spec::Node;
use quorate_check::fuzz::{self, Outcome, Subject, Tally, Target, pick, world_from_bytes};
use quorate_check::simulate::Rng;
use quorate_check::world::Limits;

/// The fuzz targets of this module. A member's state has no encoding, so no target decodes it.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("leaderless_step", |bytes| step(bytes).map(u64::from)),
        ("leaderless_recovery", |bytes| recovery(bytes).map(u64::from)),
        ("leaderless_data", data),
        ("leaderless_world", world),
    ]
}

/// Feeds arbitrary inputs to one member.
///
/// # Errors
/// The violated property.
#[inline]
pub fn step(bytes: &[u8]) -> Result<Tally, String> {
    fuzz::steps::<OneMember>(bytes)
}

/// Recovers one member from an arbitrary disk.
///
/// # Errors
/// The violated property.
#[inline]
pub fn recovery(bytes: &[u8]) -> Result<Tally, String> {
    fuzz::recovery::<OneMember>(bytes)
}

/// Decodes messages, records and the data of traces.
///
/// # Errors
/// The violated property.
#[inline]
pub fn data(bytes: &[u8]) -> Outcome {
    fuzz::data::<OneMember>(bytes)
}

/// Walks through a world of members. The first bytes configure them; the others select actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits { wrong_starts: Some(2), ..Limits::default() }, |u| {
        let spec = LeaderlessSpec::sampled(&mut Rng::new(u.arbitrary::<u16>()?.into(), "leaderless"));
        let mut call =
            || Ok((*u.choose(&spec.config.quorums.members)?, *u.choose(&[Get, Get, Put, Delete])?));
        Ok(LeaderlessSpec { stages: vec![(0..8).map(|_| call()).collect::<Drawn<_>>()?], ..spec })
    })
}

/// A member with low limits.
#[derive(Clone, Debug)]
pub struct OneMember(Arc<Config>);

impl Subject for OneMember {
    type Machine = Node;
    // A timeout takes several expiries, so the simulation checks that operations end.
    type RequestKey = ();

    #[inline]
    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let mut config = Config::new(ClusterId(1), (0..u.int_in_range(1..=3)?).map(NodeId));
        pick::limits(u, [&mut config.max_operations, &mut config.max_keys])?;
        config.set_log_slack_bytes(*u.choose(&[0, 200])?);
        config.timeout = 2 * config.retry_interval;
        config.max_backlog_bytes = *u.choose(&[1000, 1 << 20])?;
        Ok(Self(Arc::new(config)))
    }

    #[inline]
    fn node(&self) -> (NodeId, Launch) {
        (NodeId(0), Launch::new(NodeId(0), Arc::clone(&self.0), 0))
    }

    #[inline]
    fn arbitrary_input(&self, node: &Node, u: &mut Unstructured<'_>) -> Drawn<InputOf<Node>> {
        let (from, key) = (NodeId(*u.choose(&[1, 2, 1, 2, 0, 3])?), u.int_in_range(0..=3)?);
        let id = OperationId { run: u.int_in_range(1..=2)?, sequence: u.int_in_range(0..=3)? };
        let tag = Tag {
            counter: pick::near(u, node.local(&key).map_or(0, |it| it.tag.counter))?,
            node: from,
            write: id,
        };
        let (version, quorums) =
            (Version { tag, value: u.arbitrary::<Option<u8>>()?.map(u64::from) }, self.0.quorums.clone());
        let (asker, some) = (StoreId(0), u.choose(&[Some(0), Some(0), Some(1), None])?.map(StoreId));
        // Most inputs of a store that does not count concern its registration.
        let last = if node.status() == Status::Counting { 15 } else { 7 };
        let body = match u.int_in_range(0..=last)? {
            0 => return u.arbitrary(),
            1 => return Ok(Input::Timer(Timer::Retry)),
            2 => return Ok(Input::Request(Request::Rebuild)),
            3 | 8 | 9 => {
                return Ok(Input::Request(u.choose(&[Get, Put, Delete])?.request(pick::request(u)?.0, key)));
            }
            4 => Body::Join { quorums, receiver: Some(asker), replaces: some },
            5 | 6 => Body::Known { quorums, asker, registered: some },
            7 => Body::Chunk {
                asker,
                after: None,
                entries: vec![Entry { key, version }],
                is_last: u.arbitrary()?,
            },
            10 => Body::Tag { id, tag },
            11 => Body::Value { id, key, version },
            12 => Body::Written { id },
            13 => Body::Write { id: Some(id), key, version },
            14 => Body::Read { id, key },
            _ => Body::Copy { after: u.arbitrary()? },
        };
        Ok(Input::Message { from, message: Message { store: StoreId(*u.choose(&[1, 1, 1, 1, 2])?), body } })
    }

    #[inline]
    fn check_invariants(&self, machine: &Node) -> Result<(), String> {
        Ok(machine.check()?)
    }
}
