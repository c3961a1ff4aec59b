//! Checks the retries, hedges and deadline of one call. At any time, each attempt may be refused, or finish
//! with any class of result.

use std::time::Duration;

use quorate::durable::{Image, RecoverError};
use quorate::id::NodeId;
use quorate::ledger::Output;
use quorate::machine::Never;
use quorate::resilience::Backoff;
use quorate::resilience::retry::{Call, Class, Config, End, Next, Report};
use quorate::time::Time;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::World;

use super::TICK;
use crate::support::waivers;

/// Unless the call is idempotent, an attempt begins only if no other is in flight and no earlier one can have
/// taken effect.
const ONCE: &str = "a call that is not idempotent takes effect at most once";
/// Retries and hedges together stay within `max_retries`. Attempts that were refused admission do not count.
const ATTEMPTS: &str = "a call has at most max_retries further attempts";
/// No attempt begins after the deadline. Until the call is over, its timer is set to fire by the deadline,
/// and afterwards it emits nothing.
const DEADLINE: &str = "a call ends by its deadline, and no attempt begins after it";
/// After an `Overloaded` result, no attempt begins until its `retry_after` has passed.
const PAUSE: &str = "no attempt begins during the pause that the service asked for";
/// A call finishes with `Answered` exactly when an attempt gets an answer. It gives up only if no attempt is
/// in flight, or at the deadline.
const PATIENT: &str = "a call does not give up while an attempt may succeed";

/// The pause that an overloaded service asks for.
const RETRY_AFTER: Duration = TICK.saturating_mul(2);

#[derive(Clone, Debug)]
pub(super) struct CallSpec(Config);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Attempts {
    /// Attempts that wait for admission.
    asking: u32,
    running: u32,
    /// Attempts that were admitted.
    made: u32,
    may_have_effect: bool,
    /// When the current pause began, moved back if the clock goes back.
    paused: Option<Time>,
    end: Option<End>,
}

impl CallSpec {
    pub(super) fn new(idempotent: bool, max_retries: u32, timeout_ticks: u32) -> Self {
        let mut config = Config::default();
        (config.idempotent, config.max_retries) = (idempotent, max_retries);
        (config.timeout, config.hedge_after) = (TICK * timeout_ticks, Some(TICK));
        [config.not_sent, config.failed, config.overloaded] = [Some(Backoff::full_jitter(TICK, 2 * TICK)); 3];
        Self(config)
    }
}

impl Spec for CallSpec {
    type Machine = Call;
    type History = Attempts;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &Image<Never, Never>, _: u64) -> Result<Call, RecoverError> {
        Ok(Call::new(self.0))
    }

    fn check_durable_state(&self, _: &Call, _: &Image<Never, Never>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Report>) {
        if world.history().asking > 0 {
            requests.extend([Report::Admitted, Report::Refused]);
        }
        if world.history().running > 0 {
            let overloaded = Class::Overloaded { retry_after: RETRY_AFTER };
            requests.extend(
                [Class::Succeeded, Class::Permanent, Class::NotSent, Class::Failed, overloaded]
                    .map(Report::Ended),
            );
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, past: &mut Attempts) -> Result<(), &'static str> {
        let now = seen.node_after.now;
        let left = Time::ZERO.after(self.0.timeout).since(now);
        past.paused = past.paused.map(|since| since.min(now)).filter(|since| now.since(*since) < RETRY_AFTER);
        let mut answered = false;
        match seen.event {
            _ if past.end.is_some() => return ensure(seen.outputs.is_empty(), DEADLINE),
            Event::Requested(Report::Admitted) => {
                (past.asking, past.running, past.made) = (past.asking - 1, past.running + 1, past.made + 1);
            }
            Event::Requested(Report::Refused) => past.asking -= 1,
            Event::Requested(Report::Ended(class)) => {
                past.running -= 1;
                answered = matches!(class, Class::Succeeded | Class::Permanent);
                past.may_have_effect |= answered || *class == Class::Failed;
                past.paused = matches!(class, Class::Overloaded { .. }).then_some(now).or(past.paused);
            }
            _ => {}
        }
        for output in seen.outputs {
            let alone = past.asking + past.running == 0;
            if let Output::Notify(Next::End(end)) = output {
                past.end = Some(*end);
                ensure(
                    answered == (*end == End::Answered) && (answered || alone || left.is_zero()),
                    PATIENT,
                )?;
            } else {
                ensure(self.0.idempotent || alone && !past.may_have_effect, ONCE)?;
                ensure(past.made + past.asking <= self.0.max_retries, ATTEMPTS)?;
                ensure(!left.is_zero(), DEADLINE)?;
                ensure(past.paused.is_none(), PAUSE)?;
                past.asking += 1;
            }
        }
        let wakes = seen.timers_set.iter().any(|(_, delay)| !delay.max.is_zero() && delay.max <= left);
        ensure(past.end.is_some() || wakes && !answered, DEADLINE)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let repeated = |_: &Observation<'_, Self>, past: &Attempts| past.made > 1;
        let mut all = Vec::from(
            [ONCE, ATTEMPTS, DEADLINE, PAUSE, PATIENT]
                .map(|it| Property::<Self>::observed(it).with_premise(repeated)),
        );
        all.push(Property::<Self>::sometimes("all retries are used", |world| {
            world.history().end == Some(End::Exhausted)
        }));
        if self.0.idempotent {
            all.push(Property::<Self>::sometimes("two hedges run", |world| world.history().running == 3));
        }
        all
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn makes_choices(&self) -> bool {
        true
    }

    fn ticks(&self) -> &[i64] {
        &[1, -1]
    }
}

waivers::without_symmetry!(Attempts);
