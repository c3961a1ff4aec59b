//! Drives one contender: sends its calls, polls its watches, and rings its alarm.

use quorate::coordination::RecipeError;
use quorate::coordination::keyspace::{Answer, Command, Keyspace, LeaseId, Outcome, Query, Revision};
use quorate::coordination::locks::{Claim, Contender, Move, Standing};
use quorate::replicated::{Cause, Error};
use quorate::time::Time;
use quorate_check::state_machine::{Client, Reply};

use super::model::{Recipes, Tag};
use super::properties::STOPS_RENEWING;

const UNKNOWN: RecipeError = RecipeError::Unavailable(Error::Unknown(Cause::TimedOut));

#[derive(Clone, Debug, Hash)]
pub(super) struct Party {
    pub contender: Contender,
    /// The lease of the current attempt.
    pub lease: Option<LeaseId>,
    pub alarm: Option<Time>,
    pub is_polling: bool,
    pub is_released: bool,
    pub has_waited: bool,
    /// The token of the latest hold.
    pub held: Option<Revision>,
    /// The result of the release.
    pub done: Option<bool>,
}

#[derive(Clone, Debug, Hash)]
pub(super) enum Call {
    Write,
    Read,
    Renew(LeaseId, Time),
    Poll,
}

impl Party {
    pub(super) fn new(claim: Claim) -> Self {
        Self {
            lease: claim.lease,
            contender: Contender::new(claim).expect("a valid claim"),
            alarm: None,
            is_polling: false,
            is_released: false,
            has_waited: false,
            held: None,
            done: None,
        }
    }

    /// What the application would learn from a check at `now`.
    pub(super) fn standing(&self, now: Time) -> Standing {
        self.contender.clone().standing(now).clone()
    }

    pub(super) fn run(&mut self, cx: &mut Client<'_, Recipes>) {
        self.alarm = loop {
            match self.contender.poll(cx.now()) {
                Move::Write(command) => cx.write(Tag::Party(Call::Write), command),
                Move::Read(get) => cx.read_local(Tag::Party(Call::Read), Query::Get(get)),
                Move::Renew(lease) => {
                    cx.ensure(!self.is_released, STOPS_RENEWING);
                    cx.write(Tag::Party(Call::Renew(lease, cx.now())), Command::Renew(vec![lease]));
                }
                Move::Wait(until) => break until,
                Move::Done(result) => {
                    self.done = Some(result.is_ok());
                    break None;
                }
            }
        };
    }

    /// Asks for the events of one watched key.
    pub(super) fn poll(&mut self, key: usize, cx: &mut Client<'_, Recipes>) {
        let Some((keys, from)) = self.contender.watched() else { return };
        self.is_polling = true;
        cx.read_local(Tag::Party(Call::Poll), Query::Events { keys: keys[key].clone(), from });
    }

    pub(super) fn reply(&mut self, call: &Call, reply: Reply<Keyspace>, now: Time) {
        match (call, reply) {
            (Call::Write, Reply::Written(result)) => {
                if let Ok(Outcome::Granted(granted)) = &result {
                    self.lease = Some(granted.id);
                }
                self.contender.written(result.map_err(RecipeError::Refused), now);
            }
            (Call::Write, _) => self.contender.written(Err(UNKNOWN), now),
            (Call::Read, Reply::Read(Ok(Answer::Found(found)))) => {
                self.has_waited |= found.entries.len() > 1;
                self.contender.read(Ok(found), now);
            }
            (Call::Read, _) => self.contender.read(Err(UNKNOWN), now),
            (Call::Renew(lease, sent), Reply::Written(Ok(Outcome::Renewed(renewed)))) => {
                self.contender.renewed(*lease, *sent, renewed.ttls[0].is_some(), now);
            }
            (Call::Renew(..), _) => {}
            (Call::Poll, reply) => {
                self.is_polling = false;
                if !matches!(reply, Reply::Read(Ok(Answer::Events(page))) if page.events.is_empty()) {
                    self.contender.changed();
                }
            }
        }
    }
}
