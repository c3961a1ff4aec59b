//! The safety properties of the breaker. They cover what its documentation promises, and bugs that other
//! breakers have had.

use std::mem::discriminant;
use std::time::Duration;

use quorate::ledger::Output;
use quorate::resilience::breaker::{
    Breaker, Change, Config, FinishError, Generation, Mode, Notice, Outcome, Refusal, Request, State, Token,
};
use quorate::time::{Delay, Time};

use super::coverage::{
    asked, asked_while_half_open, clock_went_back, finishes_twice, has_outstanding_token, opens,
    refuses_call, refuses_finish, round_ends, wait_ends,
};
use super::history::{History, Phase, Verdict};
use super::{BreakerSpec, Call};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

/// While half-open, at most [`Config::probes_in_flight`] tokens are outstanding.
pub const PROBE_CAP: &str = "never more probes in flight than the cap";
/// The breaker opens when the window holds enough outcomes and its failure rate reaches the threshold, and only
/// then.
pub const OPENS: &str = "the breaker opens exactly when the failure rate reaches the threshold";
/// A half-open round reopens or closes the breaker as soon as the remaining probes cannot change the result,
/// and no earlier.
pub const ROUND_OUTCOME: &str = "a half-open round ends exactly as the outcomes of its probes require";
/// Neither finishing a token that is not outstanding nor a refused call changes the breaker.
pub const WITHOUT_EFFECT: &str = "a refused request changes nothing";
/// No token is finished or expires twice, and no token that a caller knows is issued again.
pub const ENDS_ONCE: &str = "every token ends once";
/// The breaker's outstanding tokens are exactly those that callers hold.
pub const OUTSTANDING_TOKENS: &str = "the outstanding tokens are exactly those that callers hold";
/// A call is refused only if the reference model would refuse it, and for the same reason.
pub const REJECTION_REASON: &str = "a call is refused only for the reason that the state gives";
/// Whatever the callers do, a call is admitted once a lease and the longest open time have passed, unless an
/// operator has forced the breaker open.
pub const NEVER_STUCK: &str = "after a lease and the longest wait a call is admitted";
/// A clock reading below the last one causes no transition and expires no lease.
pub const CLOCK_BACK: &str = "a clock that goes back changes nothing";
/// An open time or a lease ends at the first clock reading at which its length has passed, measured from the
/// lowest reading since it began. A refusal reports exactly the remaining time.
pub const WAITS: &str = "open times and leases end when they are due";
/// Each request gets exactly one reply, which follows the notices about expired leases and open times.
pub const ANSWERED: &str = "every request is answered once";
/// [`Breaker::check`] finds no violated invariant.
pub const INVARIANTS: &str = "a node's own invariants";

/// All properties of a world.
pub(super) fn all(spec: &BreakerSpec) -> Vec<Property<BreakerSpec>> {
    let mut all = vec![
        Property::always(PROBE_CAP, probes_are_capped).with_premise(asked_while_half_open),
        Property::observed(OPENS).with_premise(opens),
        Property::observed(ROUND_OUTCOME).with_premise(round_ends),
        Property::observed(WITHOUT_EFFECT).with_premise(refuses_finish),
        Property::observed(ENDS_ONCE).with_premise(finishes_twice),
        Property::always(OUTSTANDING_TOKENS, no_permit_is_missing).with_premise(has_outstanding_token),
        Property::observed(REJECTION_REASON).with_premise(refuses_call),
        Property::always(NEVER_STUCK, is_not_stuck).with_premise(refuses_call),
        Property::observed(CLOCK_BACK).with_premise(clock_went_back),
        Property::observed(WAITS).with_premise(wait_ends),
        Property::observed(ANSWERED).with_premise(asked),
        Property::always(INVARIANTS, invariants_hold).with_premise(|_, _| true),
        Property::sometimes("the breaker opens", |world| is_in_state(world, State::Open)),
        Property::sometimes("the breaker half-opens", |world| is_in_state(world, State::HalfOpen)),
        Property::sometimes("a failed probe reopens the breaker", |world| {
            is_in_state(world, State::HalfOpen)
                && some_finish_causes(world, Outcome::Failed, |change| {
                    matches!(change, Change::Opened { .. })
                })
        }),
        Property::sometimes("a successful probe closes the breaker", |world| {
            some_finish_causes(world, Outcome::Succeeded, |change| change == Change::Closed)
        }),
        Property::sometimes("the probes in flight reach their limit", |world| {
            let cap = |breaker: &Breaker| breaker.config().probes_in_flight as usize;
            is_in_state(world, State::HalfOpen)
                && world.machines().any(|breaker| breaker.in_flight() == cap(breaker))
        }),
        Property::sometimes("a caller holds a token of an earlier generation", |world| {
            world.machines().any(|breaker| {
                world.history().calls.iter().any(|call| call.token.generation() != breaker.generation())
            })
        }),
        Property::sometimes("the clock goes back below the last reading", |world| {
            world.nodes().iter().any(|node| node.now < world.history().last_reading)
        }),
    ];
    let config = &spec.config;
    if (config.max_in_flight as usize) < spec.callers {
        all.push(Property::sometimes("the breaker is full", |world| {
            world.machines().any(|breaker| breaker.in_flight() == breaker.config().max_in_flight as usize)
        }));
    }
    // If one failed probe does not decide the round, the search must reach a round that continues after a
    // probe's lease has expired. Otherwise it only has to reach the expiry.
    if config.probes > 1 && !config.probe_threshold.is_reached_by(1, config.probes) {
        all.push(Property::sometimes("a half-open round continues after a lease expired", |world| {
            is_in_state(world, State::HalfOpen) && holds_lapsed(world)
        }));
    } else {
        all.push(Property::sometimes("the lease of a probe expires", |world| {
            is_in_state(world, State::HalfOpen)
                && world.history().outstanding().any(|(_, since)| {
                    world.nodes().iter().any(|node| node.now >= since.after(node.machine.config().lease))
                })
        }));
    }
    all
}

fn is_in_state(world: &World<BreakerSpec>, state: State) -> bool {
    world.machines().any(|breaker| breaker.state() == state)
}

/// Whether a caller holds a token of the current generation whose lease has expired.
fn holds_lapsed(world: &World<BreakerSpec>) -> bool {
    world.machines().any(|breaker| {
        let present = |token: &Token| token.generation() == breaker.generation();
        world.history().calls.iter().any(|call| call.since.is_none() && present(&call.token))
    })
}

/// Whether finishing some outstanding token with `outcome` would cause a transition that satisfies `leads`.
fn some_finish_causes(world: &World<BreakerSpec>, outcome: Outcome, leads: fn(Change) -> bool) -> bool {
    let now = world.history().last_reading;
    world.machines().any(|breaker| {
        world.history().outstanding().any(|(token, _)| {
            let change = breaker.clone().finish(token.clone(), outcome, now, |_| 0);
            change.is_ok_and(|change| change.is_some_and(leads))
        })
    })
}

fn invariants_hold(world: &World<BreakerSpec>) -> bool {
    world.machines().all(|breaker| breaker.check().is_ok())
}

fn probes_are_capped(world: &World<BreakerSpec>) -> bool {
    world.machines().all(|breaker| {
        breaker.state() != State::HalfOpen
            || world.history().outstanding().count() <= breaker.config().probes_in_flight as usize
    })
}

fn no_permit_is_missing(world: &World<BreakerSpec>) -> bool {
    let mut held: Vec<&Token> = world.history().outstanding().map(|(token, _)| token).collect();
    held.sort_unstable();
    world.machines().all(|breaker| {
        let mut outstanding: Vec<Token> = breaker.outstanding().collect();
        outstanding.sort_unstable();
        outstanding.iter().eq(held.iter().copied())
    })
}

/// Checks `NEVER_STUCK` on a copy of the breaker, in the worst case: no held token is ever finished, one more
/// caller arrives and never finishes either, and the jitter picks the longest open time. After a lease and
/// that open time, a call must be admitted.
fn is_not_stuck(world: &World<BreakerSpec>) -> bool {
    world.nodes().iter().all(|node| {
        let (mut breaker, config) = (node.machine.clone(), *node.machine.config());
        let longest = |upto: u32| upto.saturating_sub(1);
        let _never_back = breaker.acquire(node.now, longest);
        let later = node.now.after(config.lease).after(BreakerSpec::longest_wait(&config));
        breaker.acquire(later, longest).is_ok() != (breaker.mode() == Mode::ForcedOpen)
    })
}

/// Checks one step of the breaker: follows its notices in the reference model, and returns the name of the
/// first property that they violate.
pub(super) fn observe(
    spec: &BreakerSpec,
    seen: &Observation<'_, BreakerSpec>,
    history: &mut History,
) -> Result<(), &'static str> {
    let Event::Requested(request) = seen.event else { return Ok(()) };
    let now = seen.node_after.now;
    let clock_went_back = now < history.last_reading;
    history.on_call(now);
    let mut told = NoticeCheck {
        config: &spec.config,
        now,
        clock_went_back,
        history,
        verdict: None,
        wait: None,
        answered: false,
        generation: seen.before.generation(),
    };
    for output in seen.outputs {
        if let Output::Notify(notice) = output {
            told.on_notice(notice, request)?;
        }
    }
    told.check_complete()?;
    let NoticeCheck { wait, history, .. } = told;
    if seen.outputs.iter().any(is_refusal) {
        ensure(*seen.after == after_poll(seen.before, now, wait), WITHOUT_EFFECT)?;
    }
    history.expire(&spec.config, now);
    check_state(history, seen.after)?;
    check_next_token(history, seen.after, now)?;
    ensure(!history.is_overdue(&spec.config), WAITS)?;
    check_reasons(seen, history)
}

/// Checks that the next token would not be one that a caller already knows. We must try that now, on a copy:
/// the canonical form resets the next serial to one above all known tokens, which would hide such a bug.
fn check_next_token(history: &History, breaker: &Breaker, now: Time) -> Result<(), &'static str> {
    let next = breaker.clone().acquire(now, |_| 0);
    ensure(!next.is_ok_and(|token| history.knows(&token)), ENDS_ONCE)
}

/// Checks the notices of one step against the reference model, in the order in which they were emitted.
struct NoticeCheck<'a> {
    config: &'a Config,
    now: Time,
    /// Whether the clock reads less than in the last call.
    clock_went_back: bool,
    history: &'a mut History,
    /// The transition that the reference model expects, which the very next notice must report.
    verdict: Option<Verdict>,
    /// If the breaker opened in this step, the open time that it picked and the permitted range.
    wait: Option<(Duration, Delay)>,
    answered: bool,
    /// The current generation.
    generation: Generation,
}

impl NoticeCheck<'_> {
    fn on_notice(&mut self, notice: &Notice, request: &Request) -> Result<(), &'static str> {
        if let Notice::Changed { change, generation } = notice {
            self.generation = *generation;
            return self.on_changed(*change);
        }
        ensure(self.verdict.is_none(), self.exit_property())?;
        ensure(!self.answered, ANSWERED)?;
        match (notice, request) {
            (Notice::LeaseExpired { token }, _) => return self.on_lapsed(token),
            (Notice::Admitted { id, token }, Request::Acquire { id: asked }) if id == asked => {
                ensure(!self.history.knows(token), ENDS_ONCE)?;
                let is_full = self.history.outstanding().count() == self.config.max_in_flight as usize;
                if is_full && self.history.mode != Mode::Normal {
                    let oldest = self.history.outstanding().map(|(token, _)| token.clone()).min();
                    self.history.on_lapsed(&oldest.ok_or(OUTSTANDING_TOKENS)?);
                }
                let since = Some(self.now);
                self.history.calls.push(Call { token: token.clone(), since });
            }
            (Notice::Refused { id, .. }, Request::Acquire { id: asked }) if id == asked => {}
            (Notice::Finished { token, outcome }, Request::Finish { token: asked, outcome: end })
                if token == asked && outcome == end =>
            {
                // If the breaker accepts a token that is not outstanding, decide which property that
                // violates. A token of the current generation has now been finished twice. One from an
                // earlier generation is late, and should have had no effect.
                let present = token.generation() == self.generation;
                let since = self.history.on_finished(token).ok_or(if present {
                    ENDS_ONCE
                } else {
                    WITHOUT_EFFECT
                })?;
                self.verdict = self.history.count_outcome(self.config, *outcome, since, self.now);
            }
            // Whether the token was outstanding, and the reason, are checked in `check_reasons`.
            (Notice::FinishRefused { token, .. }, Request::Finish { token: asked, .. }) if token == asked => {
            }
            (Notice::ModeSet(mode), Request::SetMode(asked)) if mode == asked => {
                if std::mem::replace(&mut self.history.mode, *mode) != *mode {
                    self.history.enter(Phase::Closed(Default::default()));
                }
            }
            _ => return Err(ANSWERED),
        }
        self.answered = true;
        Ok(())
    }

    fn on_lapsed(&mut self, token: &Token) -> Result<(), &'static str> {
        ensure(!self.clock_went_back, CLOCK_BACK)?;
        let oldest = self.history.outstanding().map(|(_, since)| since).min();
        let since = self.history.on_lapsed(token).ok_or(ENDS_ONCE)?;
        let due = since.after(self.config.lease);
        ensure(due <= self.now && oldest == Some(since), WAITS)?;
        self.verdict = self.history.count_outcome(self.config, Outcome::Failed, since, due);
        Ok(())
    }

    fn on_changed(&mut self, change: Change) -> Result<(), &'static str> {
        match (change, self.verdict.take()) {
            (Change::Opened { wait }, Some(Verdict::Opens(since))) => {
                let range = self.history.on_opened(self.config);
                ensure((range.min..=range.max.max(range.min)).contains(&wait), WAITS)?;
                self.wait = Some((wait, range));
                self.history.enter(Phase::Open { since, wait });
            }
            (Change::Closed, Some(Verdict::Closes)) => {
                self.history.enter(Phase::Closed(Default::default()));
            }
            (Change::HalfOpened, None) => {
                ensure(!self.clock_went_back, CLOCK_BACK)?;
                ensure(!self.answered, ANSWERED)?;
                let Phase::Open { since, wait } = self.history.phase else {
                    return Err(self.exit_property());
                };
                ensure(self.now >= since.after(wait), WAITS)?;
                self.history.enter(Phase::HalfOpen { successes: 0, failures: 0, slow: 0 });
            }
            // The breaker opened or closed although no outcome called for it. If it has not answered the
            // request yet, it has only read the clock, so blame the clock going back.
            (_, None) if self.clock_went_back && !self.answered => return Err(CLOCK_BACK),
            _ => return Err(self.exit_property()),
        }
        Ok(())
    }

    /// The property to blame if the breaker leaves its current state at the wrong time.
    const fn exit_property(&self) -> &'static str {
        match self.history.phase {
            Phase::HalfOpen { .. } => ROUND_OUTCOME,
            Phase::Closed(_) => OPENS,
            Phase::Open { .. } => WAITS,
        }
    }

    fn check_complete(&self) -> Result<(), &'static str> {
        ensure(self.verdict.is_none(), self.exit_property())?;
        ensure(self.answered, ANSWERED)
    }
}

fn is_refusal(output: &Output<quorate::machine::Never, Notice>) -> bool {
    matches!(output, Output::Notify(Notice::FinishRefused { .. } | Notice::Refused { .. }))
}

/// What the breaker should look like if it has only processed the passing of time. If it opened in this step,
/// `wait` is the open time that it picked, with its range.
fn after_poll(before: &Breaker, now: Time, wait: Option<(Duration, Delay)>) -> Breaker {
    let mut breaker = before.clone();
    let (wait, range) = wait.unwrap_or_default();
    let drawn = wait.saturating_sub(range.min).as_nanos();
    let span = range.max.saturating_sub(range.min).as_nanos().max(1);
    // Work out which random choice makes the copy pick the same open time as the real breaker.
    let step = |steps: u32| (drawn * u128::from(steps.saturating_sub(1))).div_ceil(span);
    while breaker.poll(now, |steps| u32::try_from(step(steps)).unwrap_or(u32::MAX)).is_some() {}
    breaker
}

/// Whether the state and the counters of the breaker equal those of the reference model.
fn check_state(history: &History, after: &Breaker) -> Result<(), &'static str> {
    let (state, counts) = history.expected();
    let decides = if state == State::HalfOpen { ROUND_OUTCOME } else { OPENS };
    ensure(after.state() == state, decides)?;
    ensure([after.calls(), after.failures(), after.slow_calls()] == counts, decides)
}

/// Whether every rejected or ignored request has the right reason.
fn check_reasons(seen: &Observation<'_, BreakerSpec>, history: &mut History) -> Result<(), &'static str> {
    for output in seen.outputs {
        match output {
            Output::Notify(Notice::Refused { reason, .. }) => {
                let expected = expected_rejection(history, seen.after.config()).ok_or(REJECTION_REASON)?;
                ensure(discriminant(reason) == discriminant(&expected), REJECTION_REASON)?;
                ensure(*reason == expected, WAITS)?;
            }
            Output::Notify(Notice::FinishRefused { token, reason }) => {
                let known = history.knows(token);
                let live = history.outstanding().any(|(held, _)| held == token);
                ensure(!live, OUTSTANDING_TOKENS)?;
                let expected = match token.generation() == seen.after.generation() {
                    _ if !known => FinishError::Unknown,
                    true => FinishError::Ended,
                    false => FinishError::Late,
                };
                ensure(*reason == expected, WITHOUT_EFFECT)?;
                // The caller has tried to finish its stale token, so it holds no token now and may call
                // again.
                history.on_finished(token);
            }
            _ => {}
        }
    }
    Ok(())
}

/// The refusal that the reference model expects for a call now, or `None` if the call should be admitted.
fn expected_rejection(history: &History, config: &Config) -> Option<Refusal> {
    let oldest = history.outstanding().map(|(_, since)| since).min();
    let age = oldest.map_or(Duration::ZERO, |oldest| history.last_reading.since(oldest));
    let retry_after = config.lease.saturating_sub(age);
    let in_flight = history.outstanding().count();
    match history.phase {
        _ if history.mode != Mode::Normal => {
            (history.mode == Mode::ForcedOpen).then_some(Refusal::ForcedOpen)
        }
        Phase::Open { since, wait } => {
            Some(Refusal::Open { retry_after: wait.saturating_sub(history.last_reading.since(since)) })
        }
        Phase::HalfOpen { successes, failures, .. } => {
            let missing = config.probes.saturating_sub(successes + failures);
            let places = config.probes_in_flight.min(missing) as usize;
            (in_flight >= places).then_some(Refusal::Probing { retry_after })
        }
        Phase::Closed(_) => {
            (in_flight >= config.max_in_flight as usize).then_some(Refusal::Full { retry_after })
        }
    }
}
