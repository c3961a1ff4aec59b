//! Fuzzing of a replica: arbitrary inputs and disks, the decoders, and a cluster with clients.
//!
//! There is no target for the state in memory, which has no decoder. Arbitrary snapshots arrive in messages and on disks.

mod backup;
mod clients;
mod monitor;
mod service;

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf};
use quorate::raft;
use quorate::replicated::{CommandNumber, Config, Member, Message, Timer};

use super::counter::{id_of, write, write_plain};
use super::spec::Call;
use super::{Increment, Node, Notice, ReplicatedSpec, Request};
use quorate_check::fuzz::{self, Outcome, Subject, Target, world_from_bytes};
use quorate_check::world::Limits;

pub use backup::backup;
pub use clients::clients;
pub use service::cluster;

/// The fuzz targets of this module.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[
        ("node_cluster", cluster),
        ("replicated_backup", backup),
        ("replicated_clients", clients),
        ("replicated_data", fuzz::data::<OneReplica>),
        ("replicated_recovery", |bytes| fuzz::recovery::<OneReplica>(bytes).map(u64::from)),
        ("replicated_step", |bytes| fuzz::steps::<OneReplica>(bytes).map(u64::from)),
        ("replicated_world", world),
    ]
}

/// Walks through a world of replicas. The first bytes select the script of the clients; the others select actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::default(), |u| {
        let (nodes, compact_after_bytes) = (u.int_in_range(1..=3)?, u.int_in_range(0..=255)?);
        let mut script = vec![(0, Call::Open)];
        for _ in 0..8 {
            let call = match u.arbitrary()? {
                Call::Numbered { number, acknowledged } => {
                    Call::Numbered { number: number % 4, acknowledged: acknowledged % 3 }
                }
                Call::Transfer(to) => Call::Transfer(to % 3),
                call => call,
            };
            script.push((u.int_in_range(0..=nodes - 1)?, call));
        }
        let spec = ReplicatedSpec { script, prepared: 1, ..ReplicatedSpec::new(nodes) };
        Ok(spec.configured(|config| {
            config.compact_after_bytes = compact_after_bytes;
            (config.max_level, config.max_session_bytes, config.max_calls_per_step) =
                ((compact_after_bytes % 2 == 1).into(), 1, 2);
        }))
    })
}

/// One replica of a small cluster with small limits.
#[derive(Clone, Debug)]
pub struct OneReplica(Member);

impl Subject for OneReplica {
    type Machine = Node;
    type RequestKey = RequestId;

    fn request_key(&self, request: &Request) -> Option<RequestId> {
        id_of(request)
    }

    fn answered_request(&self, notice: &Notice) -> Option<RequestId> {
        notice.request()
    }

    fn is_request_timeout(&self, timer: Timer) -> bool {
        timer == Timer::Retry
    }

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let raft::Member { me, config } = raft::Member::arbitrary_small(u)?;
        let mut config = Config::new(Arc::unwrap_or_clone(config));
        config.raft.max_command_bytes += 4;
        config.request_timeout = config.retry_interval * 2;
        config.max_pending_requests = u.int_in_range(1..=4)?;
        config.compact_after_bytes = u.int_in_range(0..=255)?;
        config.sessions.max_responses = u.int_in_range(1..=3)?;
        (config.max_calls_per_step, config.max_session_bytes) = (config.max_pending_requests, 1);
        Ok(Self(Member { me, config: Arc::new(config) }))
    }

    fn node(&self) -> (NodeId, Member) {
        (self.0.me, self.0.clone())
    }

    fn arbitrary_input(&self, node: &Node, u: &mut Unstructured<'_>) -> Drawn<InputOf<Node>> {
        let id = RequestId(0);
        Ok(match u.int_in_range(0..=10)? {
            0 => u.arbitrary()?,
            1 => Input::Timer(*u.choose(&[
                Timer::Retry,
                Timer::Clock,
                Timer::Work,
                Timer::Deadline,
                Timer::Fetch,
            ])?),
            2 => Input::Request(Request::OpenSession { id }),
            3 => {
                let (number, acknowledged) = (u.int_in_range(0..=4)?, u.int_in_range(0..=2)?);
                let number =
                    node.sessions().last().map(|session| CommandNumber { session, number, acknowledged });
                Input::Request(write(id, number))
            }
            10 => Input::Request(match u.int_in_range(0..=2)? {
                0 => write_plain(id, Increment::Sealing(id)),
                1 => write_plain(id, Increment::Timing(id, 1)),
                _ => Request::ReadPage { id, page: u.int_in_range(0..=2)? },
            }),
            _ => match node.raft().arbitrary_input(u)? {
                Input::Start => Input::Start,
                Input::Message { from, message: message @ raft::Message::InstallSnapshot { .. } }
                    if u.ratio(1, 4)? =>
                {
                    Input::Message { from, message: Message::CoveringSnapshot { pages: 1, message } }
                }
                Input::Message { from, message } => Input::Message { from, message: Message::Raft(message) },
                Input::Timer(timer) => Input::Timer(Timer::Raft(timer)),
                Input::Loaded { log, from, entries } => Input::Loaded { log, from, entries },
                Input::Request(raft::Request::Propose { .. }) => Input::Request(write(id, None)),
                Input::Request(_) => Input::Request(Request::Read { id, query: () }),
            },
        })
    }

    fn check_invariants(&self, node: &Node) -> Result<(), String> {
        Ok(node.check()?)
    }
}
