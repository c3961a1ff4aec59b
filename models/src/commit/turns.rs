//! The properties of ordered prepares (`BeginInOrder`). In these worlds, participants are asked in descending
//! order of id.

use quorate::commit::Vote;
use quorate::internal::commit_participant::has_announcement;
use quorate::ledger::Output;

use super::{CommitSpec, History, Message};
use quorate_check::spec::{Event, Observation, Property, ensure};

/// A participant is sent its prepare only after all earlier ones have voted yes or read-only. So a
/// transaction holds locks only at a prefix of its participants, which rules out a deadlock across them.
pub const IN_ORDER: &str = "a participant is asked only after all earlier ones voted yes";
/// A participant that was sent an `Announce` still accepts the prepare, even if later transactions have
/// finished there and raised its low watermark in the meantime.
pub const NOT_OVERTAKEN: &str = "the low watermark does not pass an announced transaction";

pub(super) fn properties(spec: &CommitSpec) -> Vec<Property<CommitSpec>> {
    let asks = |seen: &Observation<'_, CommitSpec>, _: &History| {
        seen.outputs
            .iter()
            .any(|output| matches!(output, Output::Send { message: Message::Prepare { .. }, .. }))
    };
    let is_announced = |seen: &Observation<'_, CommitSpec>, _: &History| {
        matches!(seen.event, Event::Received { message: Message::Announce { .. }, .. })
    };
    if !spec.is_in_order() {
        return Vec::new();
    }
    vec![
        Property::observed(IN_ORDER).with_premise(asks),
        Property::observed(NOT_OVERTAKEN).with_premise(is_announced),
    ]
}

pub(super) fn observe(
    spec: &CommitSpec,
    seen: &Observation<'_, CommitSpec>,
    history: &History,
) -> Result<(), &'static str> {
    for output in seen.outputs.iter().filter(|_| spec.is_in_order()) {
        let Output::Send { to, message: Message::Prepare { tx, .. } } = output else { continue };
        let Some(transaction) = history.transaction(*tx) else { continue };
        let mut earlier = transaction.participants.iter().filter(|part| part.node > *to);
        ensure(earlier.all(|part| matches!(part.vote, Some(Vote::Yes | Vote::ReadOnly))), IN_ORDER)?;
    }
    check_announced(seen, history)
}

/// Checks `NOT_OVERTAKEN`: an announced transaction keeps its exemption from the low watermark until the
/// participant crashes or receives another message about that transaction.
fn check_announced(seen: &Observation<'_, CommitSpec>, history: &History) -> Result<(), &'static str> {
    let (Some(before), Some(after)) = (seen.before.right(), seen.after.right()) else { return Ok(()) };
    let received = match seen.event {
        Event::Crashed | Event::Recovered => return Ok(()),
        Event::Received { message, .. } => Some(message),
        _ => None,
    };
    for tx in history.transactions.iter().map(|transaction| transaction.tx) {
        let own_message = received.filter(|message| message.tx() == tx);
        if !has_announcement(before, tx) && !matches!(own_message, Some(Message::Announce { .. })) {
            continue;
        }
        let is_unknown = after.phase(tx).is_none();
        let is_right = if is_unknown { has_announcement(after, tx) } else { own_message.is_some() };
        ensure(is_right, NOT_OVERTAKEN)?;
    }
    Ok(())
}
