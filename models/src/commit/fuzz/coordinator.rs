//! Fuzzes one coordinator, among participants that may send anything.

use std::sync::Arc;

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::coordinator::{Notice, Request};
use quorate::commit::{Member, TxId};
use quorate::id::NodeId;
use quorate::internal::hidden::coordinator::Timer;
use quorate::machine::{Input, InputOf};

use super::{
    Coordinator, TO_ANYBODY, TO_COORDINATOR, any_message, any_tx, arbitrary_config, check_journal_length,
};
use quorate_check::answers_by_id;
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// A coordinator with limits that are soon reached.
#[derive(Clone, Debug)]
pub struct OneCoordinator {
    member: Member,
}

impl Subject for OneCoordinator {
    type Machine = Coordinator;
    answers_by_id!(Request::{Begin, BeginInOrder, Cancel, WriteOff, Query} => Notice::{Begun, Refused, Accepted, WrittenOff, Status});

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        let config = Arc::new(arbitrary_config(u)?);
        let me = *u.choose(&config.members)?;
        Ok(Self { member: Member { me, config } })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(
        &self,
        machine: &Coordinator,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Coordinator>> {
        let members = &self.member.config.members;
        let known: Vec<TxId> = machine.transactions().map(|(tx, _)| tx).collect();
        let last = machine.next_number().saturating_sub(1);
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(Timer::Votes),
            3 => Input::Timer(Timer::Resend),
            4 => {
                let (id, tx) = (pick::request(u)?, any_tx(u, &known, &[self.member.me], last)?);
                Input::Request(match u.int_in_range(0..=5)? {
                    0..=3 => Request::Cancel { id, tx },
                    4 => Request::Query { id, tx },
                    _ => Request::WriteOff { id, participant: pick::known(u, members)? },
                })
            }
            5..=7 => {
                let others: Vec<NodeId> =
                    members.iter().copied().filter(|node| *node != self.member.me).collect();
                let nodes = pick::some(u, &others)?.into_iter();
                let branches = nodes.map(|node| Ok((node, pick::payload(u)?))).collect::<Drawn<_>>()?;
                Input::Request(Request::Begin { id: pick::request(u)?, mode: u.arbitrary()?, branches })
            }
            kind => {
                let tx = any_tx(u, &known, &[self.member.me], last)?;
                let asked: Vec<NodeId> = machine.participants(tx).map(|(node, _)| node).collect();
                let from = pick::known(u, if kind == 8 || asked.is_empty() { members } else { &asked })?;
                let kinds = if kind == 8 { TO_ANYBODY } else { TO_COORDINATOR };
                Input::Message { from, message: any_message(u, tx, members, kinds)? }
            }
        })
    }

    fn check_invariants(&self, machine: &Coordinator) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Coordinator) -> Result<(), String> {
        let config = &self.member.config;
        at_most("transactions", machine.in_flight(), config.max_transactions)?;
        for (tx, _) in machine.transactions() {
            at_most("participants", machine.participants(tx).count(), config.max_participants)?;
        }
        check_journal_length(machine.journal_len(), config.max_transactions, config)
    }

    fn role(&self, machine: &Coordinator) -> String {
        machine.transactions().last().map(|(_, phase)| label(&phase)).unwrap_or_default()
    }
}
