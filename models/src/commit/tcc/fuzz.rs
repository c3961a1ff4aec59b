//! Fuzzing TCC (try, confirm, cancel): single machines as subjects of [`quorate_check::fuzz`], a whole cluster, and the
//! decoders of messages and traces. Stored records are those of two-phase commit, and fuzzed there.

// | file | concern |
// |---|---|
// | `coordinator.rs` | one coordinator that receives any message |
// | `service.rs` | one service that receives any message |
// | `world.rs` | a whole cluster |

mod coordinator;
mod service;
mod world;

use std::sync::Arc;
use std::time::Duration;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::tcc::{Config, Member};
use quorate::id::ClusterId;
use quorate::internal::hidden::tcc::Message;
use quorate::time::Delay;

use crate::commit::fuzz::{Bytes, arbitrary_config as common};
use quorate_check::fuzz::pick;
use quorate_check::fuzz_targets;

pub use coordinator::OneCoordinator;
pub use service::OneService;
pub use world::world;

type Coordinator = quorate::commit::tcc::Coordinator<Bytes>;
type Service = quorate::commit::tcc::Service<Bytes>;

fuzz_targets!("tcc": OneCoordinator, OneService; step, recovery, state, data, world);

/// A few members with low limits, and one of them.
fn arbitrary_member(u: &mut Unstructured<'_>) -> Drawn<Member> {
    let common = common(u)?;
    let mut config = Config::new(ClusterId(0), []);
    config.max_attempts = u.int_in_range(1..=3)?;
    config.reservation_timeout = u.arbitrary::<bool>()?.then(|| Delay::exactly(Duration::from_secs(60)));
    let me = *u.choose(&common.members)?;
    config.commit = common;
    Ok(Member { me, config: Arc::new(config) })
}

fn any_message(
    u: &mut Unstructured<'_>,
    tx: TxId,
    kinds: std::ops::RangeInclusive<u8>,
) -> Drawn<Message<Bytes>> {
    Ok(match u.int_in_range(kinds)? {
        0 | 1 => Message::Tried { tx, reserved: u.arbitrary()? },
        2 => Message::Done { tx, heuristic_outcome: u.arbitrary()? },
        3 => Message::Stuck { tx },
        4 | 5 => Message::Try { tx, work: pick::payload(u)? },
        6 => Message::Confirm { tx },
        _ => Message::Cancel { tx },
    })
}

/// The kinds of messages for a coordinator, for a service, and for both.
const TO_COORDINATOR: std::ops::RangeInclusive<u8> = 0..=3;
const TO_SERVICE: std::ops::RangeInclusive<u8> = 4..=7;
const TO_ANYBODY: std::ops::RangeInclusive<u8> = 0..=7;
