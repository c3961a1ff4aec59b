//! Checks that a leader's answer to a proposal matches what happened to it, even if several proposals were
//! appended as one batch.

use quorate::id::RequestId;
use quorate::ledger::Output;
use quorate::raft::Notice;

use super::properties::known_entry;
use super::simulation::PROBE;
use super::{Application, Command, RaftSpec, reads};
use quorate_check::spec::{Observation, Property, ensure};

/// An accepted command is at the index and in the term that the answer names. A refused one is not in the node's log.
pub const ANSWERS_ARE_TRUE: &str = "an answer says what happened to the proposal";

/// The first request id of the `PROBE` proposals, with which a simulation tests for recovery at its end.
const PROBES: u64 = 1 << 32;

/// The command of the proposal `id`, in worlds without an application.
pub(super) fn command_of(id: RequestId) -> Option<Command> {
    match id.0 {
        0..PROBES => Command::try_from(id.0 % u64::from(PROBE)).ok(),
        _ if id.0 < reads::IDS.start => Some(PROBE),
        _ => None,
    }
}

/// The id of a proposal of [`PROBE`].
pub(super) const fn probe_id(serial: u64) -> RequestId {
    RequestId(PROBES + serial)
}

pub(super) fn property<A: Application>() -> Property<RaftSpec<A>> {
    Property::observed(ANSWERS_ARE_TRUE).with_premise(|seen, _| {
        let is_answer = |output: &Output<_, _>| {
            matches!(output, Output::Notify(Notice::Accepted { .. } | Notice::Refused { .. }))
        };
        seen.outputs.iter().any(is_answer)
    })
}

pub(super) fn observe<A: Application>(
    application: &A,
    seen: &Observation<'_, RaftSpec<A>>,
) -> Result<(), &'static str> {
    let is_true = |output: &Output<_, Notice<A::Command>>| match output {
        Output::Notify(Notice::Accepted { id, index, term }) => {
            // Check the entry only if it still has the accepted term, because another leader may have
            // overwritten it since.
            let entry = known_entry(seen, *index).filter(|entry| entry.term == *term);
            let requested = application.requested(*id);
            entry.zip(requested).is_none_or(|(entry, command)| entry.command() == Some(&command))
        }
        Output::Notify(Notice::Refused { id, .. }) => application
            .requested(*id)
            .is_none_or(|command| seen.after.cached().all(|(_, entry)| entry.command() != Some(&command))),
        _ => true,
    };
    ensure(seen.outputs.iter().all(is_true), ANSWERS_ARE_TRUE)
}
