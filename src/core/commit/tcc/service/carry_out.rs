//! Carrying out confirmations and cancellations: failures, retries, stuck transactions, and operator actions.

use alloc::vec::Vec;

use super::{Notice, Phase, Refusal, Service, Timer, inner_context};
use crate::Payload;
use crate::commit::ids::TxId;
use crate::commit::participant as inner;
use crate::commit::tcc::message::Message;
use crate::machine::{Context, Input};

/// The retry state of a confirm or cancel that the application has failed to carry out. It is not persisted:
/// after a crash, recovery delivers the instruction again and the count of attempts starts over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct FailingTransaction {
    pub(super) tx: TxId,
    /// The number of failures since the last restart.
    attempts: u16,
    wait: Wait,
}

/// What a failing transaction waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
enum Wait {
    /// We have told the application to try again, and wait for its answer.
    Application,
    /// We wait for the retry timer. Transactions share that timer, so it must fire twice for a full period to
    /// pass.
    Timer { expired: bool },
    /// The transaction is stuck: it has failed `max_attempts` times, and an operator must step in.
    Operator,
}

impl FailingTransaction {
    pub(super) const fn is_stuck(&self) -> bool {
        matches!(self.wait, Wait::Operator)
    }

    /// Checks that `attempts` is consistent with `wait`. `most` is `Config::max_attempts`.
    pub(super) const fn check(&self, most: u16) -> Result<(), &'static str> {
        let stands = match self.wait {
            Wait::Application => self.attempts < most,
            Wait::Timer { .. } => self.attempts > 0 && self.attempts < most,
            Wait::Operator => self.attempts == most,
        };
        if stands {
            Ok(())
        } else {
            Err("the number of attempts does not match what the transaction waits for")
        }
    }
}

impl<W: Payload> Service<W> {
    /// Tells the coordinator that the confirm or cancel is done, or that it is stuck. While it is still in
    /// progress we send nothing, and the coordinator keeps retransmitting its decision.
    pub(super) fn send_status(&self, tx: TxId, cx: &mut impl Context<Self>) {
        if !self.inner.has_unapplied_outcome(tx) {
            cx.send(
                tx.coordinator,
                Message::Done { tx, heuristic_outcome: self.inner.heuristic_outcome(tx) },
            );
        } else if self.is_stuck(tx) {
            cx.send(tx.coordinator, Message::Stuck { tx });
        }
    }

    /// Handles `Request::Done`: the application, or an operator by hand, has durably carried out the confirm
    /// or cancel.
    pub(super) fn done(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let was_owed = self.inner.has_unapplied_outcome(tx);
        self.step_inner(Input::Request(inner::Request::Done { tx }), cx);
        // Report only if the transaction has now finished. If the application released an expired
        // reservation, the decision is still unknown, and we report when it arrives.
        if was_owed && matches!(self.inner.phase(tx), Some(Phase::Finished(_) | Phase::Forgotten)) {
            self.send_status(tx, cx);
        }
    }

    /// The application failed to carry out the instruction. Retries later; after `max_attempts` failures waits for an
    /// operator.
    pub(super) fn failed(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        if !self.inner.has_unapplied_outcome(tx) {
            return refuse(tx, cx);
        }
        let place = self.failing.binary_search_by_key(&tx, |failing| failing.tx);
        let at = match place {
            Ok(at) => at,
            Err(at) => {
                self.failing.insert(at, FailingTransaction { tx, attempts: 0, wait: Wait::Application });
                at
            }
        };
        let is_first = !self.awaits_retry();
        let most = self.config.max_attempts;
        let Some(failing) = self.failing.get_mut(at) else { return };
        if failing.wait != Wait::Application {
            return refuse(tx, cx);
        }
        failing.attempts = failing.attempts.saturating_add(1);
        if failing.attempts < most {
            failing.wait = Wait::Timer { expired: false };
            if is_first {
                cx.set_timer(Timer::Retry, self.config.retry_interval);
            }
        } else {
            failing.wait = Wait::Operator;
            let attempts = failing.attempts;
            cx.notify(Notice::Stuck { tx, attempts });
            self.send_status(tx, cx);
        }
    }

    /// Tells the application to retry each failed confirm or cancel that has waited for a full timer period.
    pub(super) fn on_retry(&mut self, cx: &mut impl Context<Self>) {
        let mut due = Vec::new();
        for failing in &mut self.failing {
            if let Wait::Timer { expired } = &mut failing.wait
                && core::mem::replace(expired, true)
            {
                failing.wait = Wait::Application;
                due.push(failing.tx);
            }
        }
        for tx in due {
            self.notify_outcome(tx, cx);
        }
        if self.awaits_retry() {
            cx.set_timer(Timer::Retry, self.config.retry_interval);
        }
    }

    pub(super) fn retry(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let Some(failing) = self.failing.iter_mut().find(|failing| failing.tx == tx && failing.is_stuck())
        else {
            return refuse(tx, cx);
        };
        failing.attempts = 0;
        failing.wait = Wait::Application;
        self.notify_outcome(tx, cx);
    }

    pub(super) fn give_up(&mut self, tx: TxId, cx: &mut impl Context<Self>) {
        let given_up =
            self.is_stuck(tx) && self.inner.give_up(tx, &mut inner_context(cx, &mut Vec::new())).is_ok();
        self.inner.compact(&mut inner_context(cx, &mut Vec::new()));
        if !given_up {
            return refuse(tx, cx);
        }
        self.failing.retain(|failing| failing.tx != tx);
        self.send_status(tx, cx);
    }

    fn notify_outcome(&self, tx: TxId, cx: &mut impl Context<Self>) {
        self.inner.notify_outcome(tx, &mut inner_context(cx, &mut Vec::new()));
    }

    /// Whether any transaction waits for the retry timer. Invariant: the timer is set then.
    fn awaits_retry(&self) -> bool {
        self.failing.iter().any(|failing| matches!(failing.wait, Wait::Timer { .. }))
    }
}

fn refuse<W: Payload>(tx: TxId, cx: &mut impl Context<Service<W>>) {
    // Wait for the fsync, because the refusal may reveal a state change that is not durable yet.
    cx.notify(Notice::Refused { tx, reason: Refusal::NotDecided });
}
