//! Fuzzing request-response: one node among peers that may send anything, a whole world, and decoders.

use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::id::NodeId;
use quorate::internal::hidden::rpc::{Message, RunId, SessionId};
use quorate::machine::{Input, InputOf};
use quorate::rpc::{CallId, Config, Incarnation, Request, RpcNode};
use quorate::time::Time;

use super::RpcSpec;
use quorate_check::fuzz::{Outcome, Subject, pick, world_from_bytes};
use quorate_check::fuzz_targets;
use quorate_check::simulate::Rng;
use quorate_check::world::Limits;

type Node = RpcNode<Vec<u8>>;

fuzz_targets!("rpc": OneNode; step, state, data, world);

/// Walks through a world of nodes. The first bytes configure them; the others select actions.
///
/// # Errors
/// The violated property, with a short trace.
#[inline]
pub fn world(bytes: &[u8]) -> Outcome {
    world_from_bytes(bytes, Limits::default(), |u| {
        Ok(RpcSpec {
            has_clocks: u.arbitrary()?,
            ..RpcSpec::sampled(&mut Rng::new(u.arbitrary::<u16>()?.into(), "rpc"))
        })
    })
}

/// A node with low limits.
#[derive(Clone, Debug)]
pub struct OneNode(Arc<Config>);

impl Subject for OneNode {
    type Machine = Node;
    // The harness does not advance the clock to each deadline, so `world` checks that calls end.
    type RequestKey = ();

    #[inline]
    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let mut config = Config::default();
        pick::limits(
            u,
            [
                &mut config.max_calls,
                &mut config.max_running,
                &mut config.max_peers,
                &mut config.max_payload_bytes,
            ],
        )?;
        config.session_timeout = config.retry_interval * u.int_in_range(2..=4)?;
        Ok(Self(Arc::new(config)))
    }

    #[inline]
    fn node(&self) -> (NodeId, Incarnation) {
        (NodeId(0), Incarnation::new(Arc::clone(&self.0), 0))
    }

    #[inline]
    fn arbitrary_input(&self, _: &Node, u: &mut Unstructured<'_>) -> Drawn<InputOf<Node>> {
        let (from, run) = (NodeId(*u.choose(&[1, 1, 1, 0, 2])?), RunId(*u.choose(&[1, 1, 1, 2, 3])?));
        let call = CallId { run, sequence: u.int_in_range(0..=7)? };
        let session = SessionId { run, number: pick::near(u, 0)? };
        let message = match u.int_in_range(0..=15)? {
            0 => return u.arbitrary(),
            1 | 2 => return Ok(Input::Timer(u.arbitrary()?)),
            3 | 4 => {
                let (id, deadline, request) =
                    (pick::request(u)?, Time(u.int_in_range(0..=255)?), pick::payload(u)?);
                return Ok(Input::Request(Request::Call { id, to: from, deadline, request }));
            }
            5 => return Ok(Input::Request(Request::Cancel { id: pick::request(u)? })),
            6 => return Ok(Input::Request(Request::Reply { to: from, call, result: Ok(pick::payload(u)?) })),
            7 => Message::Open { nonce: call },
            8 => Message::Opened {
                nonce: CallId { sequence: pick::near(u, 0)?, run },
                session: u.ratio(7, 8)?.then_some(session),
            },
            9 | 10 => Message::Call {
                session,
                call,
                time_left: Duration::from_nanos(pick::near(u, 20)?),
                request: pick::payload(u)?,
            },
            11 => Message::Answer { call, result: Ok(pick::payload(u)?) },
            12 | 13 => {
                let open = pick::some(u, &Vec::from_iter(0..call.sequence))?;
                Message::Progress { session, next: call, open, is_probe: u.arbitrary()? }
            }
            14 => Message::Resend { session, calls: pick::some(u, &[0, 1, 2])? },
            _ => Message::SessionLost { session },
        };
        Ok(Input::Message { from, message })
    }

    #[inline]
    fn check_invariants(&self, machine: &Node) -> Result<(), String> {
        Ok(machine.check()?)
    }
}
