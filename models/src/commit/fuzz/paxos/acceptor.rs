//! Fuzzes one acceptor, among leaders and resource managers that may send anything.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::paxos::acceptor::Phase;
use quorate::commit::paxos::{Ballot, Member};
use quorate::id::NodeId;
use quorate::internal::hidden::acceptor::Timer;
use quorate::machine::{Input, InputOf};

use super::{Acceptor, MessageContext, TO_ACCEPTOR, TO_ANYBODY, arbitrary_member, managers};
use crate::commit::fuzz::{any_tx, check_journal_length};
use quorate_check::fuzz::subject::at_most;
use quorate_check::fuzz::{Subject, pick};

/// An acceptor with limits that are soon reached.
#[derive(Clone, Debug)]
pub struct OneAcceptor {
    member: Member,
}

impl Subject for OneAcceptor {
    type Machine = Acceptor;
    type RequestKey = ();

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: arbitrary_member(u, |config| config.acceptors.clone())? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(&self, machine: &Acceptor, u: &mut Unstructured<'_>) -> Drawn<InputOf<Acceptor>> {
        match u.int_in_range(0..=15)? {
            0 => return u.arbitrary(),
            1 => return Ok(Input::Start),
            2 => return Ok(Input::Timer(Timer::Idle)),
            _ => {}
        }
        let config = &self.member.config;
        let known: Vec<TxId> = machine.transactions().collect();
        let number =
            if u.ratio(1, 4)? { known.last().map_or(1, |tx| tx.number) } else { u.int_in_range(1..=9)? };
        let tx = any_tx(u, &known, &config.leaders, number)?;
        let at = match machine.phase(tx) {
            Some(Phase::Live { promised, .. }) => promised,
            _ => Ballot { round: 1, rank: 0 },
        };
        let rank = u.int_in_range(0..=config.leaders.len().saturating_sub(1))?;
        let managers = managers(config);
        let said = MessageContext { tx, at, rank: u8::try_from(rank).unwrap_or(0), managers: &managers };
        let kinds = if u.ratio(1, 16)? { TO_ANYBODY } else { TO_ACCEPTOR };
        let from = match u.int_in_range(0..=7)? {
            0 => pick::known(u, &config.commit.members)?,
            1..=3 => pick::known(u, &managers)?,
            _ => config.leaders.get(rank).copied().unwrap_or_default(),
        };
        Ok(Input::Message { from, message: said.message(u, kinds)? })
    }

    fn check_invariants(&self, machine: &Acceptor) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Acceptor) -> Result<(), String> {
        let config = &self.member.config;
        at_most("transactions", machine.in_flight(), config.max_open_transactions())?;
        // One more, for the set of finished transactions.
        let needed = config.max_open_transactions().saturating_add(1);
        check_journal_length(machine.journal_len(), needed, &config.commit)
    }

    fn role(&self, machine: &Acceptor) -> String {
        let role = match machine.transactions().last().and_then(|tx| machine.phase(tx)) {
            Some(Phase::Live { promised: Ballot::ZERO, .. }) => "in ballot 0",
            Some(Phase::Live { .. }) => "in a ballot",
            _ => "idle",
        };
        role.to_owned()
    }
}
