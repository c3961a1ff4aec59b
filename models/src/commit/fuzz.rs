//! Fuzz targets of two-phase commit and Paxos Commit: single machines that receive arbitrary inputs, whole worlds
//! driven by bytes, and the decoders of messages, records and traces. See [`quorate_check::fuzz`].

// | file | concern |
// |---|---|
// | `coordinator.rs`, `participant.rs` | one machine of two-phase commit, among peers that may send anything |
// | `world.rs` | a whole world, driven by bytes |
// | `paxos.rs` | the nodes of Paxos Commit, and its decoders |
// | `paxos/` | one leader, one acceptor, one resource manager |

mod coordinator;
mod participant;
pub mod paxos;
mod world;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::{Config, Message, Mode, Nodes, TxId};
use quorate::id::{ClusterId, NodeId};

use quorate_check::fuzz::pick;
use quorate_check::fuzz::subject::at_most;
use quorate_check::fuzz_targets;

pub use super::resources::fuzz::world as resources;
pub use coordinator::OneCoordinator;
pub use participant::OneParticipant;
pub use world::world;

/// Work of any size.
pub type Bytes = Vec<u8>;
type Coordinator = quorate::commit::Coordinator<Bytes>;
type Participant = quorate::commit::Participant<Bytes>;

/// The most journal entries for each needed one, beyond the slack.
const ENTRIES_PER_NEEDED: usize = 5;
/// The most journal entries that one step adds.
const ENTRIES_PER_STEP: usize = 8;

fuzz_targets!("commit": OneCoordinator, OneParticipant; step, recovery, state, data, world, resources);

/// A few members, with small limits.
pub(crate) fn arbitrary_config(u: &mut Unstructured<'_>) -> Drawn<Config> {
    let members = u.int_in_range(2..=4)?;
    let mut config = Config::new(ClusterId(u.int_in_range(0..=1)?), (1..=members).map(NodeId));
    set_small_limits(u, &mut config)?;
    Ok(config)
}

/// Sets the limits so low that they are soon reached.
pub(crate) fn set_small_limits(u: &mut Unstructured<'_>, config: &mut Config) -> Drawn<()> {
    config.set_numbers_reserved(u.int_in_range(1..=3)?);
    let mut journal_slack = config.journal_slack();
    pick::limits(
        u,
        [
            &mut config.max_transactions,
            &mut config.max_participants,
            &mut config.max_work_bytes,
            &mut config.max_bytes,
            &mut config.max_tombstones,
            &mut journal_slack,
        ],
    )?;
    config.set_journal_slack(journal_slack);
    Ok(())
}

/// Mostly one of the known transactions; otherwise one with a number near a coordinator's last.
pub(crate) fn any_tx(
    u: &mut Unstructured<'_>,
    known: &[TxId],
    coordinators: &[NodeId],
    last: u64,
) -> Drawn<TxId> {
    if !known.is_empty() && !u.ratio(1, 4)? {
        return u.choose(known).copied();
    }
    let coordinator = pick::known(u, coordinators)?;
    Ok(TxId { coordinator, number: pick::near(u, last)? })
}

/// A message about `tx` of one of these kinds, with mostly plausible fields.
pub(crate) fn any_message(
    u: &mut Unstructured<'_>,
    tx: TxId,
    members: &[NodeId],
    kinds: std::ops::RangeInclusive<u8>,
) -> Drawn<Message<Bytes>> {
    let mode: Mode = u.arbitrary()?;
    Ok(match u.int_in_range(kinds)? {
        0 | 1 => Message::Vote { tx, vote: u.arbitrary()? },
        2 => Message::Acknowledge { tx, heuristic_outcome: u.arbitrary()? },
        3 => Message::Inquire { tx, mode },
        4 => Message::Answer { tx, outcome: u.arbitrary()? },
        5 | 6 => {
            let peers: Nodes = pick::some(u, members)?.into_iter().collect();
            Message::Prepare { tx, mode, peers, work: pick::payload(u)? }
        }
        7 => Message::OnePhase { tx, work: pick::payload(u)? },
        8 => Message::Decision { tx, mode, outcome: u.arbitrary()? },
        _ if mode == Mode::PresumedNothing => Message::WrittenOff { tx },
        _ => Message::InquirePeer { tx },
    })
}

/// Kinds of [`any_message`] that a coordinator receives, and that a participant receives.
pub(crate) const TO_COORDINATOR: std::ops::RangeInclusive<u8> = 0..=4;
pub(crate) const TO_PARTICIPANT: std::ops::RangeInclusive<u8> = 4..=9;
pub(crate) const TO_ANYBODY: std::ops::RangeInclusive<u8> = 0..=9;

/// Checks that a journal with this many needed entries was compacted.
pub(crate) fn check_journal_length(long: u64, needed: usize, config: &Config) -> Result<(), String> {
    let kept = ENTRIES_PER_NEEDED.saturating_mul(needed);
    let most = kept.saturating_add(config.journal_slack()).saturating_add(ENTRIES_PER_STEP);
    at_most("journal entries", long, most as u64)
}
