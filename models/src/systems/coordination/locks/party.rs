//! Drives one ownership: sends its calls, polls its watches, and rings its alarm.

use quorate::coordination::keyspace::{
    Answer, Command, KeyRange, Keyspace, LeaseId, Outcome, Query, Revision,
};
use quorate::coordination::locks::{Claim, Move, Standing};
use quorate::coordination::{CoordinationError, RecipeError};
use quorate::internal::coordination::{Ownership, RenewalBatch, RenewalQueue, Report, renewal_result};
use quorate::replicated::{Cause, Error};
use quorate::time::Time;
use quorate_check::state_machine::{Client, Reply};

use super::model::{Recipes, Tag};
use super::properties::STOPS_RENEWING;

const UNKNOWN: Error = Error::Unknown(Cause::TimedOut);

#[derive(Clone, Debug, Hash)]
pub(super) struct Party {
    pub ownership: Ownership,
    /// The lease of the current attempt.
    pub lease: Option<LeaseId>,
    pub alarm: Option<Time>,
    pub stays_until: Time,
    pub is_polling: bool,
    pub is_released: bool,
    pub has_waited: bool,
    /// The token of the latest hold.
    pub held: Option<Revision>,
    /// The latest lease that it has revoked after a hold, and without a release.
    pub given_up: Option<LeaseId>,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Call {
    Write,
    Read,
    Renew(RenewalBatch<LeaseId>, Time),
    Poll(KeyRange, Revision),
}

impl Party {
    pub(super) fn new(claim: Claim, stays_until: Time) -> Self {
        Self {
            lease: claim.lease,
            ownership: Ownership::new(claim).expect("a valid claim"),
            alarm: None,
            stays_until,
            is_polling: false,
            is_released: false,
            has_waited: false,
            held: None,
            given_up: None,
        }
    }

    /// What the application would learn from a check at `now`.
    pub(super) fn standing(&self, now: Time) -> Standing {
        self.ownership.contender.clone().standing(now).clone()
    }

    /// What the application's guard would answer at `now`.
    pub(super) fn is_valid(&self, now: Time) -> bool {
        self.ownership.clone().is_valid(now)
    }

    /// Whether it has failed for its number of permits.
    pub(super) fn is_refused(&self) -> bool {
        matches!(self.standing(Time::ZERO), Standing::Ended(RecipeError::PermitsDiffer { .. }))
    }

    pub(super) fn is_done(&self) -> bool {
        self.ownership.released().is_some()
    }

    pub(super) fn run(&mut self, cx: &mut Client<'_, Recipes>) {
        self.alarm = loop {
            match self.ownership.poll(cx.now()) {
                Move::Write(command) => {
                    if matches!(command, Command::Revoke(_)) && self.held.is_some() && !self.is_released {
                        self.given_up = self.lease;
                    }
                    cx.write(Tag::Party(Call::Write), command);
                }
                Move::Read(get) => cx.read_local(Tag::Party(Call::Read), Query::Get(get)),
                Move::Renew(lease) => {
                    cx.ensure(!self.is_released, STOPS_RENEWING);
                    let mut queue = RenewalQueue::default();
                    queue.push(lease, lease).expect("an empty queue has room");
                    let (command, batch) = queue.take_batch().expect("a renewal waits");
                    cx.write(Tag::Party(Call::Renew(batch, cx.now())), command);
                }
                Move::Wait(until) => break until,
                Move::Done(_) => break None,
            }
        };
    }

    /// Asks for the events of one watched key.
    pub(super) fn poll(&mut self, key: usize, cx: &mut Client<'_, Recipes>) {
        let Some((keys, from)) = self.ownership.contender.watched() else { return };
        self.is_polling = true;
        let keys = keys[key].clone();
        cx.read_local(Tag::Party(Call::Poll(keys.clone(), from)), Query::Events { keys, from });
    }

    pub(super) fn reply(&mut self, call: Call, reply: Reply<Keyspace>, now: Time) {
        let report = match (call, reply) {
            (Call::Write, Reply::Written(result)) => {
                if let Ok(Outcome::Granted(granted)) = &result {
                    self.lease = Some(granted.id);
                }
                Report::Written(result.map_err(CoordinationError::Refused))
            }
            (Call::Write, _) => Report::Written(Err(UNKNOWN.into())),
            (Call::Read, Reply::Read(Ok(Answer::Found(found)))) => {
                self.has_waited |= found.entries.len() > 1;
                Report::Read(Ok(found))
            }
            (Call::Read, _) => Report::Read(Err(UNKNOWN.into())),
            (Call::Renew(mut batch, sent), reply) => {
                let response = if let Reply::Written(response) = reply { Ok(response) } else { Err(UNKNOWN) };
                return batch.answer(&response, |lease, answer| {
                    self.ownership.report(Report::Renewed(lease, sent, renewal_result(lease, answer)), now);
                });
            }
            (Call::Poll(keys, from), reply) => {
                self.is_polling = false;
                match reply {
                    Reply::Read(Ok(Answer::Events(page))) if page.events.is_empty() => return,
                    Reply::Read(Ok(Answer::Events(page))) => Report::Events(keys, from, page),
                    _ => Report::Changed,
                }
            }
        };
        self.ownership.report(report, now);
    }
}
