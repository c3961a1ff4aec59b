//! Fuzzes one resource manager, among leaders that may send anything.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::participant::Notice;
use quorate::commit::paxos::{Ballot, Member};
use quorate::id::NodeId;
use quorate::internal::hidden::participant::Timer;
use quorate::machine::{Input, InputOf};

use super::{Bytes, Manager, MessageContext, TO_ANYBODY, TO_MANAGER, arbitrary_member, managers};
use crate::commit::fuzz::any_tx;
use crate::commit::fuzz::participant::{any_request, applied_position, check_limits, role};
use quorate_check::fuzz::{Subject, pick};

/// A resource manager with limits that are soon reached, and an application that recognises repetitions by
/// transaction id or by position.
#[derive(Clone, Debug)]
pub struct OneManager {
    member: Member,
    by_position: bool,
}

impl Subject for OneManager {
    type Machine = Manager;
    type RequestKey = ();

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: arbitrary_member(u, managers)?, by_position: u.arbitrary()? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(&self, machine: &Manager, u: &mut Unstructured<'_>) -> Drawn<InputOf<Manager>> {
        let config = &self.member.config;
        let known: Vec<TxId> = machine.participant().transactions().map(|(tx, _)| tx).collect();
        let last = known.last().map_or(1, |tx| tx.number);
        let tx = any_tx(u, &known, &config.leaders, last)?;
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(Timer::Prepare),
            3 => Input::Timer(Timer::Inquiry),
            4..=7 => Input::Request(any_request(u, tx)?),
            kind => {
                let managers = managers(config);
                let said = MessageContext { tx, at: Ballot::ZERO, rank: 0, managers: &managers };
                let kinds = if kind == 8 { TO_ANYBODY } else { TO_MANAGER };
                let from = pick::known(u, if kind == 9 { &config.commit.members } else { &config.leaders })?;
                Input::Message { from, message: said.message(u, kinds)? }
            }
        })
    }

    fn apply_notice(&self, notice: &Notice<Bytes>, applied: u64) -> Result<u64, String> {
        Ok(if self.by_position { applied_position(notice, applied) } else { applied })
    }

    fn check_invariants(&self, machine: &Manager) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Manager) -> Result<(), String> {
        check_limits(&self.member.config.commit, machine.participant())
    }

    fn role(&self, machine: &Manager) -> String {
        role(machine.participant())
    }
}
