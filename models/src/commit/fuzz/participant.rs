//! Fuzzes one participant, among coordinators and peers that may send anything.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::participant::{Notice, Phase, Request};
use quorate::commit::{Config, Member, TxId, Vote};
use quorate::id::NodeId;
use quorate::internal::hidden::participant::Timer;
use quorate::machine::{Input, InputOf};

use super::{
    Bytes, Participant, TO_ANYBODY, TO_PARTICIPANT, any_message, any_tx, arbitrary_config,
    check_journal_length,
};
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// A participant with limits that are soon reached, and an application that recognises repetitions by transaction id
/// or by position.
#[derive(Clone, Debug)]
pub struct OneParticipant {
    member: Member,
    by_position: bool,
}

impl Subject for OneParticipant {
    type Machine = Participant;
    type RequestKey = ();

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let config = Arc::new(arbitrary_config(u)?);
        let me = *u.choose(&config.members)?;
        Ok(Self { member: Member { me, config }, by_position: u.arbitrary()? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(
        &self,
        machine: &Participant,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Participant>> {
        let members = &self.member.config.members;
        let known: Vec<TxId> = machine.transactions().map(|(tx, _)| tx).collect();
        let tx = arbitrary_transaction(u, &known, members, self.member.me)?;
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(Timer::Prepare),
            3 => Input::Timer(Timer::Inquiry),
            4..=7 => Input::Request(any_request(u, tx)?),
            kind => {
                let from = if u.ratio(1, 4)? { pick::known(u, members)? } else { tx.coordinator };
                let kinds = if kind == 8 { TO_ANYBODY } else { TO_PARTICIPANT };
                Input::Message { from, message: any_message(u, tx, members, kinds)? }
            }
        })
    }

    fn apply_notice(&self, notice: &Notice<Bytes>, applied: u64) -> Result<u64, String> {
        Ok(if self.by_position { applied_position(notice, applied) } else { applied })
    }

    fn check_invariants(&self, machine: &Participant) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Participant) -> Result<(), String> {
        check_limits(&self.member.config, machine)
    }

    fn role(&self, machine: &Participant) -> String {
        role(machine)
    }
}

/// A transaction that another node coordinates.
pub(super) fn arbitrary_transaction(
    u: &mut Unstructured<'_>,
    known: &[TxId],
    members: &[NodeId],
    me: NodeId,
) -> Drawn<TxId> {
    let others: Vec<NodeId> = members.iter().copied().filter(|node| *node != me).collect();
    let last = known.last().map_or(1, |tx| tx.number);
    any_tx(u, known, &others, last)
}

/// A request of an application or an operator.
pub(crate) fn any_request(u: &mut Unstructured<'_>, tx: TxId) -> Drawn<Request> {
    Ok(match u.int_in_range(0..=7)? {
        0..=2 => Request::Vote { tx, vote: u.arbitrary()? },
        3 => {
            if u.ratio(3, 4)? {
                Request::Vote { tx, vote: Vote::Yes }
            } else {
                Request::Fail { tx }
            }
        }
        4 | 5 => Request::Done { tx },
        6 => Request::Resolve { tx, outcome: u.arbitrary()? },
        _ if u.arbitrary()? => Request::Forget { tx },
        _ => Request::QueryOutcome { tx },
    })
}

/// The applied position of an application that carries out every instruction at once.
pub(crate) fn applied_position<W>(notice: &Notice<W>, applied: u64) -> u64 {
    match notice {
        Notice::Commit { position, .. } | Notice::Abort { position, .. } => applied.max(*position),
        _ => applied,
    }
}

/// Checks that a participant stays within its limits.
pub(crate) fn check_limits(config: &Config, machine: &Participant) -> Result<(), String> {
    at_most("transactions", machine.in_flight(), config.max_transactions)?;
    at_most("bytes of work", machine.held_bytes(), config.max_bytes.max(config.max_work_bytes))?;
    for coordinator in &config.members {
        let over = |(tx, phase): &(TxId, Phase)| tx.coordinator == *coordinator && is_finished(phase);
        let tombstones = machine.transactions().filter(over).count();
        // The same number of tombstones with damage is allowed on top.
        at_most("tombstones of a coordinator", tombstones, config.max_tombstones.saturating_mul(2))?;
    }
    let tombstones = config.max_tombstones.saturating_mul(config.members.len().saturating_add(1));
    check_journal_length(machine.journal_len(), config.max_transactions.saturating_add(tombstones), config)
}

const fn is_finished(phase: &Phase) -> bool {
    matches!(phase, Phase::Finished(_))
}

/// The phase of the last transaction that has not finished.
pub(crate) fn role<W: quorate::Payload>(machine: &quorate::commit::Participant<W>) -> String {
    let open = machine.transactions().map(|(_, phase)| phase).filter(|phase| !is_finished(phase));
    open.last().map(|phase| label(&phase)).unwrap_or_default()
}
