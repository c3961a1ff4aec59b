//! Fuzzing one coordinator, which receives any message from its services.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::tcc::Member;
use quorate::commit::tcc::coordinator::{Notice, Request};
use quorate::id::NodeId;
use quorate::internal::hidden::coordinator::Timer;
use quorate::machine::{Input, InputOf};

use super::{Coordinator, TO_ANYBODY, TO_COORDINATOR, any_message, arbitrary_member};
use crate::commit::fuzz::{any_tx, check_journal_length};
use quorate_check::answers_by_id;
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// A coordinator with low limits.
#[derive(Clone, Debug)]
pub struct OneCoordinator {
    member: Member,
}

impl Subject for OneCoordinator {
    type Machine = Coordinator;
    answers_by_id!(Request::{Begin, Cancel, AbandonService, WriteOff} => Notice::{Begun, Refused, Accepted, WrittenOff});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: arbitrary_member(u)? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(
        &self,
        machine: &Coordinator,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Coordinator>> {
        let (me, members) = (self.member.me, &self.member.config.commit.members);
        let others: Vec<NodeId> = members.iter().copied().filter(|node| *node != me).collect();
        let known: Vec<TxId> = machine.transactions().map(|(tx, _)| tx).collect();
        let tx = any_tx(u, &known, &[me], machine.next_number().saturating_sub(1))?;
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(Timer::Votes),
            3 => Input::Timer(Timer::Resend),
            4 => Input::Request(Request::Cancel { id: pick::request(u)?, tx }),
            5 => {
                let service = pick::known(u, &others)?;
                Input::Request(Request::AbandonService { id: pick::request(u)?, tx, service })
            }
            6 | 7 => {
                let nodes = pick::some(u, &others)?.into_iter();
                let branches = nodes.map(|node| Ok((node, pick::payload(u)?))).collect::<Drawn<_>>()?;
                Input::Request(Request::Begin { id: pick::request(u)?, branches })
            }
            kind => {
                let kinds = if kind == 8 { TO_ANYBODY } else { TO_COORDINATOR };
                Input::Message { from: pick::known(u, &others)?, message: any_message(u, tx, kinds)? }
            }
        })
    }

    fn check_invariants(&self, machine: &Coordinator) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Coordinator) -> Result<(), String> {
        let config = &self.member.config.commit;
        at_most("transactions", machine.in_flight(), config.max_transactions)?;
        check_journal_length(machine.journal_len(), config.max_transactions, config)
    }

    fn role(&self, machine: &Coordinator) -> String {
        machine.transactions().last().map(|(_, phase)| label(&phase)).unwrap_or_default()
    }
}
