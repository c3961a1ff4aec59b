//! Fuzzing one service, which receives any message from coordinators.

use arbitrary::{Result as Drawn, Unstructured};
use quorate::commit::TxId;
use quorate::commit::tcc::Member;
use quorate::commit::tcc::service::{Notice, Phase, Request};
use quorate::id::NodeId;
use quorate::internal::hidden::tcc_service::Timer;
use quorate::machine::{Input, InputOf};

use super::{Bytes, Service, TO_ANYBODY, TO_SERVICE, any_message, arbitrary_member};
use crate::commit::fuzz::{any_tx, check_journal_length};
use quorate_check::fuzz::subject::{at_most, label};
use quorate_check::fuzz::{Subject, pick};

/// A service with low limits. Its application identifies transactions by id or by position.
#[derive(Clone, Debug)]
pub struct OneService {
    member: Member,
    by_position: bool,
}

impl Subject for OneService {
    type Machine = Service;
    type RequestKey = ();

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { member: arbitrary_member(u)?, by_position: u.arbitrary()? })
    }

    fn node(&self) -> (NodeId, Member) {
        (self.member.me, self.member.clone())
    }

    fn arbitrary_input(&self, machine: &Service, u: &mut Unstructured<'_>) -> Drawn<InputOf<Service>> {
        let (me, members) = (self.member.me, &self.member.config.commit.members);
        let others: Vec<NodeId> = members.iter().copied().filter(|node| *node != me).collect();
        let known: Vec<TxId> = machine.transactions().map(|(tx, _)| tx).collect();
        let tx = any_tx(u, &known, &others, known.last().map_or(1, |tx| tx.number))?;
        Ok(match u.int_in_range(0..=15)? {
            0 => u.arbitrary()?,
            1 => Input::Start,
            2 => Input::Timer(*u.choose(&[Timer::Try, Timer::Retry, Timer::Expiry])?),
            3..=8 => Input::Request(any_request(u, tx)?),
            kind => {
                let from = if u.ratio(1, 8)? { pick::known(u, members)? } else { tx.coordinator };
                let kinds = if kind == 9 { TO_ANYBODY } else { TO_SERVICE };
                Input::Message { from, message: any_message(u, tx, kinds)? }
            }
        })
    }

    fn apply_notice(&self, notice: &Notice<Bytes>, applied: u64) -> Result<u64, String> {
        Ok(match notice {
            Notice::Confirm { position, .. } | Notice::Cancel { position, .. } if self.by_position => {
                applied.max(*position)
            }
            _ => applied,
        })
    }

    fn check_invariants(&self, machine: &Service) -> Result<(), String> {
        Ok(machine.check()?)
    }

    fn check_limits(&self, machine: &Service) -> Result<(), String> {
        let config = &self.member.config.commit;
        at_most("transactions", machine.in_flight(), config.max_transactions)?;
        at_most("bytes of work", machine.held_bytes(), config.max_bytes.max(config.max_work_bytes))?;
        let tombstones = config.max_tombstones.saturating_mul(config.members.len().saturating_add(1));
        check_journal_length(
            machine.journal_len(),
            config.max_transactions.saturating_add(tombstones),
            config,
        )
    }

    fn role(&self, machine: &Service) -> String {
        let over = |phase: &Phase| matches!(phase, Phase::Finished(_) | Phase::Forgotten);
        let last = machine.transactions().filter(|(_, phase)| !over(phase)).last();
        last.map(|(tx, phase)| if machine.is_stuck(tx) { "Stuck".to_owned() } else { label(&phase) })
            .unwrap_or_default()
    }
}

fn any_request(u: &mut Unstructured<'_>, tx: TxId) -> Drawn<Request> {
    Ok(match u.int_in_range(0..=11)? {
        0..=2 => Request::Reserved { tx },
        3 => Request::NotReserved { tx },
        4 | 5 => Request::Done { tx },
        6 | 7 => Request::Failed { tx },
        8 => Request::Retry { tx },
        9 => Request::Abandon { tx },
        10 => Request::Release { tx },
        _ if u.arbitrary()? => Request::Forget { tx },
        _ => Request::QueryOutcome { tx },
    })
}
