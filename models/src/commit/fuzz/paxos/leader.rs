//! Fuzzes one leader, among acceptors, resource managers and other leaders that may send anything.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::paxos::leader::{Notice, Phase, Request};
use quorate::commit::paxos::{Ballot, Member};
use quorate::id::NodeId;
use quorate::internal::hidden::leader::Timer;
use quorate::machine::{Input, InputOf};

use super::{Leader, MessageContext, TO_ANYBODY, TO_LEADER, arbitrary_member, managers};
use crate::commit::fuzz::any_tx;
use quorate_check::answers_by_id;
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// A leader with limits that are soon reached.
#[derive(Clone, Debug)]
pub struct OneLeader {
    member: Member,
}

impl OneLeader {
    fn any_message(&self, machine: &Leader, tx: TxId, u: &mut Unstructured<'_>) -> Drawn<InputOf<Leader>> {
        let config = &self.member.config;
        let at = match machine.phase(tx) {
            Some(Phase::Promising { ballot, .. } | Phase::Proposing { ballot, .. }) => ballot,
            Some(Phase::Preempted { by }) => by,
            _ => Ballot::ZERO,
        };
        let known = managers(config);
        let rank = u.int_in_range(0..=config.leaders.len().saturating_sub(1))?;
        let said = MessageContext { tx, at, rank: u8::try_from(rank).unwrap_or(0), managers: &known };
        let kinds = if u.ratio(1, 16)? { TO_ANYBODY } else { TO_LEADER };
        let message = said.message(u, kinds)?;
        let from = match u.int_in_range(0..=7)? {
            0 => pick::known(u, &config.commit.members)?,
            1 => pick::known(u, &config.leaders)?,
            2 | 3 => pick::known(u, &known)?,
            _ => pick::known(u, &config.acceptors)?,
        };
        Ok(Input::Message { from, message })
    }
}

impl Subject for OneLeader {
    type Machine = Leader;
    answers_by_id!(Request::{Begin, Cancel} => Notice::{Begun, Refused, Accepted});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: arbitrary_member(u, |config| config.leaders.clone())? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(&self, machine: &Leader, u: &mut Unstructured<'_>) -> Drawn<InputOf<Leader>> {
        let known: Vec<TxId> = machine.transactions().map(|(tx, _)| tx).collect();
        let last = machine.next_number().saturating_sub(1);
        let tx = any_tx(u, &known, &self.member.config.leaders, last)?;
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(Timer::Votes),
            3 => Input::Timer(Timer::Ballot),
            4 => Input::Timer(Timer::Resend),
            5 => Input::Request(Request::Cancel { id: pick::request(u)?, tx }),
            6 | 7 => {
                let nodes = pick::some(u, &managers(&self.member.config))?.into_iter();
                let branches = nodes.map(|node| Ok((node, pick::payload(u)?))).collect::<Drawn<_>>()?;
                Input::Request(Request::Begin { id: pick::request(u)?, branches })
            }
            _ => self.any_message(machine, tx, u)?,
        })
    }

    fn check_invariants(&self, machine: &Leader) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Leader) -> Result<(), String> {
        let common = &self.member.config.commit;
        // The leader's own transactions, and as many that it took over.
        at_most("transactions", machine.in_flight(), common.max_transactions.saturating_mul(2))?;
        let most = common.max_bytes.max(common.max_participants.saturating_mul(common.max_work_bytes));
        at_most("bytes of work", machine.held_bytes(), most)
    }

    fn role(&self, machine: &Leader) -> String {
        machine.transactions().last().map(|(_, phase)| label(&phase)).unwrap_or_default()
    }
}
