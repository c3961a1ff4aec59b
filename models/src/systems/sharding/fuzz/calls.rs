//! The calls between the nodes of a sharded service: the attempts of a call to the map, and the decoding of a note.

use std::collections::BTreeSet;

use quorate::id::NodeId;
use quorate::internal::sharding::{
    Contacts, Error, Failure, MapAttempts, MapCall, MapStep, Note, Standing, Timing,
};
use quorate::replicated::{self, Cause};
use quorate::sharding::{Change, Layout, NodeInfo};
use quorate::time::Time;
use quorate::wire;
use quorate_check::fuzz::Outcome;
use quorate_check::spec::ensure;

const ONCE_A_ROUND: &str = "a round asks each node at most once, and no removed node";
const IN_TIME: &str = "a call to the map ends within the request timeout";
const IN_DOUBT: &str = "a call to the map reports not applied only if no attempt may have run";
const READS_BACK: &str = "a note reads back, or is refused as too large";

const ME: NodeId = NodeId(1);
const REMOVED: NodeId = NodeId(4);

/// Each byte chooses how an attempt ends. After its verdict, the next call begins with the same contacts.
#[inline]
pub(super) fn map_calls(bytes: &[u8]) -> Outcome {
    let mut layout = Layout::default();
    let added = (1..=5).map(|id| Change::AddNode { id: NodeId(id), node: NodeInfo::new("") });
    for change in added.chain([Change::RemoveNode(REMOVED), Change::SetVoters(vec![NodeId(2)])]) {
        layout.apply(&change).map_err(|error| error.to_string())?;
    }
    let mut contacts = Contacts::new(ME, [NodeId(3), REMOVED]);
    let mut rest = bytes.iter().copied();
    while let Some(byte) = rest.next() {
        let heartbeat = MapCall::Follow { epoch: layout.epoch(), disk: 1, joining: None, halted: Vec::new() };
        let call = if byte % 2 == 0 { heartbeat } else { MapCall::Progress };
        run_call(&call, &layout, &mut contacts, &mut rest)?;
    }
    Ok(bytes.len() as u64)
}

fn run_call(
    call: &MapCall,
    layout: &Layout,
    contacts: &mut Contacts,
    bytes: &mut impl Iterator<Item = u8>,
) -> Result<(), &'static str> {
    let timing = Timing::default();
    let mut now = Time::ZERO;
    let mut attempts = MapAttempts::new(call, &timing, now);
    let mut asked = BTreeSet::new();
    let mut may_have_run = false;
    let verdict = loop {
        ensure(now.since(Time::ZERO) <= timing.request_timeout, IN_TIME)?;
        let (node, timeout) = match attempts.next(contacts, layout, &timing, now) {
            Ok(MapStep::Ask { node, timeout }) => (node, timeout),
            Ok(MapStep::Pause(pause)) => {
                now = now.after(pause);
                asked.clear();
                continue;
            }
            Err(verdict) => break verdict,
        };
        ensure(asked.insert(node) && node != REMOVED, ONCE_A_ROUND)?;
        let Some(byte) = bytes.next() else { break attempts.give_up(Cause::Stopped) };
        let is_timeout = byte % 4 == 0;
        let (failure, is_unknown) =
            if is_timeout { (Failure::SILENCE, true) } else { answer(byte / 4, layout) };
        if is_timeout {
            now = now.after(timeout);
        }
        may_have_run |= is_unknown;
        contacts.on_call(node, !is_timeout);
        if let Failure::NotLeader(Some((leader, _))) = &failure {
            contacts.on_leader(*leader);
        }
        if let Err(verdict) = attempts.on_failure(&failure) {
            break verdict;
        }
    };
    ensure(!(may_have_run && matches!(verdict, Error::NotApplied(_))), IN_DOUBT)
}

/// A failure as the callee forms it and the caller screens it, and whether the call may have run.
fn answer(number: u8, layout: &Layout) -> (Failure, bool) {
    use replicated::Error::{NotApplied, Unknown};
    let (failure, may_have_run) = match number % 8 {
        0 => (Failure::ABSENT, false),
        1 => (Failure::of_leader(NotApplied(Cause::LeadershipEnded)), false),
        2 => (Failure::of_leader(Unknown(Cause::LeadershipEnded)), true),
        3 => (Failure::of_leader(NotApplied(Cause::Full)).after_changes(0), false),
        4 => (Failure::of_leader(NotApplied(Cause::Full)).after_changes(1), true),
        5 => (Failure::AnswerNotSent, true),
        _ => (Failure::not_leader(Some(NodeId(u64::from(number / 8))), layout), false),
    };
    let standing = if number >= 56 { Standing::Unproven } else { Standing::Member };
    let screened = Failure::screen::<()>(standing, Err(failure));
    (screened.err().unwrap_or(Failure::SILENCE), may_have_run)
}

/// The first byte limits the size of a message. The others are a note, as a peer may send it.
#[inline]
pub(super) fn note(bytes: &[u8]) -> Outcome {
    let Some((limit, rest)) = bytes.split_first() else { return Ok(0) };
    let Ok(note) = postcard::from_bytes::<Note>(rest) else { return Ok(0) };
    let whole = note.encode(u32::MAX).map_err(|_| READS_BACK)?;
    let copy = wire::decode::<Note>(&whole).map_err(|_| READS_BACK)?;
    ensure(format!("{copy:?}") == format!("{note:?}"), READS_BACK)?;
    if let Ok(limited) = note.encode(u32::from(*limit)) {
        ensure(limited == whole && limited.len() <= usize::from(*limit), READS_BACK)?;
    }
    Ok(1)
}
