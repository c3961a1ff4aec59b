//! The safety properties of a policy, and their ghost state: the tokens that callers hold, and a simple
//! reference model of each part (breaker, retry budget, queue and rate limit).

use std::time::Duration;

use quorate::id::RequestId;
use quorate::ledger::Output;
use quorate::machine::{Input, Machine, Recorder};
use quorate::resilience::breaker::{self, Breaker, Change, Mode};
use quorate::resilience::policy::{Config, Notice, Policy, Refusal, Request};
use quorate::resilience::rate_limit::Quota;
use quorate::resilience::retry::Attempt;
use quorate::resilience::{Outcome, Token};
use quorate::time::Time;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;
use smallvec::SmallVec;

use super::shedding::sheds;
use super::{PolicySpec, TICK};

/// At most `max_calls` calls run, and at most `max_waiting` wait.
const LIMITS: &str = "never more calls run or wait than the limits";
/// No slot leaks or vanishes: the policy's running and waiting calls are exactly the ones whose tokens
/// callers hold.
const PERMITS: &str = "the outstanding tokens are exactly those that callers hold";
/// The policy never finishes, starts or dismisses a call whose token is no longer outstanding.
const ENDS_ONCE: &str = "every token ends once";
/// The queue is first come, first served, and a new call never overtakes a waiting one.
const ORDER: &str = "calls start in the order of their arrival";
/// A call is queued only if the rate limit can serve it in time. It times out exactly at its `max_wait`, and
/// the timer is set early enough that it never waits longer than necessary.
const WAITS: &str = "a wait ends when it is due or no longer needed";
/// A waiting call is shed if and only if the shedding rule selects it, and only when it is about to start.
const SHED: &str = "exactly the calls that the rule selects are shed, in their turn";
/// The policy's breaker equals a reference breaker that sees exactly the calls that run, and each of its
/// transitions is reported.
const BREAKER: &str = "the breaker admits and counts exactly the calls that run";
/// A retry starts only if first attempts and the burst have paid for it.
const BUDGET: &str = "retries stay within the budget";
/// A call starts only if the rate limit has capacity for it.
const RATE: &str = "calls stay within the quota";
/// No call starts while a pause that the service asked for is in effect.
const PAUSE: &str = "no call starts during a shared pause";
/// A lease that was extended expires at its new time, and other leases still expire at their own.
const LEASE: &str = "an extended lease ends on time, and delays no other";
/// Each refusal names the first part that really refuses the call in the reference model.
const REASON: &str = "a call is refused only for a true reason";
/// Each request gets exactly one reply, of the matching kind.
const ANSWERED: &str = "every request is answered once";
/// `Policy::check` finds no violated invariant.
const INVARIANTS: &str = "a node's own invariants";
/// The policy cannot get stuck: from any state, if all calls are cancelled, the mode is normal and enough
/// time passes, a new call is admitted.
const RECOVERS: &str = "after all calls have ended, a later call is admitted";

type Seen<'a> = Observation<'a, PolicySpec>;
type Verdict = Result<(), &'static str>;

pub(super) fn properties(spec: &PolicySpec) -> Vec<Property<PolicySpec>> {
    let starts = |seen: &Seen<'_>, _: &History| notices(seen).any(|it| matches!(it, Notice::Started { .. }));
    let refuses = |seen: &Seen<'_>, _: &History| notices(seen).any(|it| matches!(it, Notice::Refused { .. }));
    let mut all = Vec::from(
        [LIMITS, PERMITS, ORDER, WAITS, ANSWERED].map(|it| Property::observed(it).with_premise(starts)),
    );
    all.extend([
        Property::<PolicySpec>::observed(ENDS_ONCE)
            .with_premise(|seen, _| notices(seen).any(|it| matches!(it, Notice::FinishRefused { .. }))),
        Property::observed(BREAKER)
            .with_premise(|seen, _| notices(seen).any(|it| matches!(it, Notice::Changed(_)))),
        Property::observed(BUDGET).with_premise(|_, history: &History| history.spent > 0),
        Property::observed(RATE).with_premise(|_, history: &History| !history.next_cell().is_zero()),
        Property::observed(REASON).with_premise(refuses),
        Property::always(RECOVERS, recovers).with_premise(refuses),
        Property::observed(INVARIANTS).with_premise(starts),
        Property::<PolicySpec>::sometimes("the clock goes back while a call waits", |world| {
            world.nodes().iter().any(|node| node.now < world.history().now && node.machine.waiting() > 0)
        }),
    ]);
    if spec.sheds {
        all.push(Property::observed(SHED).with_premise(starts));
    }
    if spec.pauses {
        all.push(Property::observed(PAUSE).with_premise(|_, history: &History| history.pause.is_some()));
        all.push(Property::always(LEASE, extends_one_lease).with_premise(starts));
    }
    if spec.config.breaker.is_some() {
        all.push(Property::sometimes(
            "a call waits for one whose result will be late",
            |world: &World<PolicySpec>| {
                world
                    .machines()
                    .any(|it| it.waiting() > 0 && it.breaker().map(Breaker::in_flight) < Some(it.running()))
            },
        ));
    }
    all
}

fn notices<'a>(seen: &Seen<'a>) -> impl Iterator<Item = &'a Notice> {
    seen.outputs
        .iter()
        .filter_map(|output| if let Output::Notify(notice) = output { Some(notice) } else { None })
}

fn recovers(world: &World<PolicySpec>) -> bool {
    world.nodes().iter().all(|node| {
        let mut policy = node.machine.clone();
        let mut step = |request, now| policy.step(Input::Request(request), &mut Recorder::new(now, &[]));
        step(Request::SetMode(Mode::Normal), node.now);
        for token in world.history().tokens().cloned() {
            step(Request::Finish { token, outcome: Outcome::Cancelled }, node.now);
        }
        let acquire =
            Request::Acquire { id: RequestId(0), attempt: Attempt::First, max_wait: Duration::ZERO };
        step(acquire, node.now.after(world.history().horizon));
        policy.running() == 1
    })
}

/// Checks `LEASE` on a copy of the breaker: admits one call with a lease of double length and, if possible,
/// an ordinary call. Neither is ever finished, and each lease must expire at its own time.
fn extends_one_lease(world: &World<PolicySpec>) -> bool {
    world.nodes().iter().all(|node| {
        let Some(mut breaker) = node.machine.breaker().cloned() else { return true };
        let Ok(long) = breaker.acquire(node.now, |_| 0) else { return true };
        let lease = breaker.config().lease;
        breaker.extend_lease(&long, 2 * lease);
        let _ordinary = breaker.acquire(node.now, |_| 0);
        if !breaker.outstanding().any(|token| token == long) {
            // The long call's token is gone already. That is legitimate only in a mode that never refuses a
            // call, where a full breaker forgets its oldest token to admit the second call.
            return breaker.mode() != Mode::Normal;
        }
        [lease, 2 * lease - TICK, 2 * lease].into_iter().all(|age| {
            // Another lease may expire first and open the breaker, which invalidates the long token too. So
            // track whether that token itself was reported as expired.
            let mut has_expired = false;
            while let Some(event) = breaker.poll(node.now.after(age), |_| 0) {
                has_expired |= matches!(event, breaker::Event::LeaseExpired { token, .. } if token == long);
            }
            let is_due = age == 2 * lease;
            let remains = !is_due && breaker.generation() == long.generation();
            (is_due || !has_expired) && breaker.outstanding().eq(remains.then(|| long.clone()))
        })
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Waiter {
    token: Token,
    attempt: Attempt,
    /// When the call was queued, moved back if the clock goes back.
    since: Time,
    max_wait: Duration,
}

impl Waiter {
    const fn left(&self, now: Time) -> Duration {
        self.max_wait.saturating_sub(now.since(self.since))
    }
}

/// The ghost state. Everything except `ended` follows from the state of a correct policy, so it adds few
/// states to the search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The running calls: the policy's token for each, and the token that the reference `breaker` issued for
    /// it.
    pub(super) running: SmallVec<(Token, Option<Token>), 2>,
    waiting: SmallVec<Waiter, 2>,
    /// The last token that was finished or dismissed. We keep it so that we can try to finish it again.
    pub(super) ended: Option<Token>,
    /// The last reading of the clock.
    pub(super) now: Time,
    horizon: Duration,
    breaker: Option<Breaker>,
    /// The transitions of the reference `breaker` that the policy has not reported yet.
    changes: Vec<Change>,
    /// The used part of the retry budget: the retries that first attempts have not paid for yet, multiplied
    /// by the denominator of the budget's share.
    spent: u32,
    quota: Option<Quota>,
    /// The rate limit's debt, if any: a point in time, and how long it takes from then to replenish all used
    /// cells.
    used: Option<(Time, Duration)>,
    /// When the current pause began (moved back if the clock goes back), and its length.
    pause: Option<(Time, Duration)>,
}

impl History {
    pub(super) fn tokens(&self) -> impl Iterator<Item = &Token> {
        self.running.iter().map(|(token, _)| token).chain(self.waiting.iter().map(|waiter| &waiter.token))
    }

    pub(super) fn observe(&mut self, spec: &PolicySpec, seen: &Seen<'_>) -> Verdict {
        let mut request = match seen.event {
            Event::Started => {
                (self.breaker, self.quota) = (seen.before.breaker().cloned(), spec.config.quota);
                ensure(self.breaker.as_ref().map(Breaker::config) == spec.config.breaker.as_ref(), BREAKER)?;
                self.horizon = spec.horizon();
                None
            }
            Event::Requested(request) => Some(request),
            Event::Expired(()) => None,
            _ => return Ok(()),
        };
        let config = &spec.config;
        self.read_clock(seen.node_after.now);
        if spec.pauses && matches!(request, Some(Request::Finish { outcome: Outcome::Failed, .. })) {
            self.pause = Some((self.now, spec.max_pause()));
        }
        for notice in notices(seen) {
            match notice {
                Notice::Started { token } => self.on_wait_ended(spec, token, None)?,
                Notice::Dismissed { token, reason } => self.on_wait_ended(spec, token, Some(*reason))?,
                Notice::Changed(change) => {
                    ensure(!self.changes.is_empty() && self.changes.remove(0) == *change, BREAKER)?;
                }
                reply => self.on_reply(config, request.take().ok_or(ANSWERED)?, reply)?,
            }
        }
        ensure(request.is_none(), ANSWERED)?;
        ensure(seen.after.outstanding().eq(self.tokens().cloned()), PERMITS)?;
        ensure(seen.after.running() == self.running.len(), PERMITS)?;
        ensure(seen.after.breaker() == self.breaker.as_ref() && self.changes.is_empty(), BREAKER)?;
        // Check the invariants now, rather than as a property of the state. The canonical form rebuilds the
        // table of calls, which could repair a corrupt one.
        ensure(seen.after.check().is_ok(), INVARIANTS)?;
        self.check_waits(config, seen.timers_set.last().map(|(_, delay)| delay.max))
    }

    fn read_clock(&mut self, now: Time) {
        self.now = now;
        self.pause = self
            .pause
            .filter(|_| !self.pause_left().is_zero())
            .map(|(since, length)| (since.min(now), length));
        self.waiting.iter_mut().for_each(|waiter| waiter.since = waiter.since.min(now));
        self.used = self.used.filter(|_| !self.debt().is_zero()).map(|(since, debt)| (since.min(now), debt));
        while let Some(event) = self.breaker.as_mut().and_then(|breaker| breaker.poll(now, |_| 0)) {
            self.changes.extend(match event {
                breaker::Event::LeaseExpired { change, .. } => change,
                breaker::Event::HalfOpened => Some(Change::HalfOpened),
            });
        }
    }

    fn on_reply(&mut self, config: &Config, request: &Request, reply: &Notice) -> Verdict {
        match (request, reply) {
            (&Request::Acquire { attempt, .. }, Notice::Admitted { token, .. }) => {
                ensure(self.waiting.is_empty(), ORDER)?;
                self.start(config, token, attempt)?;
            }
            (&Request::Acquire { attempt, max_wait, .. }, Notice::Queued { token, .. }) => {
                let is_in_time = self.spare_cell() < max_wait;
                self.waiting.push(Waiter { token: token.clone(), attempt, since: self.now, max_wait });
                ensure(self.waiting.len() <= config.bulkhead.max_waiting as usize, LIMITS)?;
                ensure(is_in_time, WAITS)?;
            }
            (&Request::Acquire { attempt, max_wait, .. }, Notice::Refused { reason, .. }) => {
                let live = self.waiting.iter().filter(|waiter| !waiter.left(self.now).is_zero()).count();
                let may_wait = !max_wait.is_zero() && live < config.bulkhead.max_waiting as usize;
                let (next_cell, retry_after) = (self.next_cell(), self.spare_cell());
                let full = (!self.has_place(config) && !may_wait).then_some(Refusal::Full);
                let limited = if may_wait { retry_after >= max_wait } else { !next_cell.is_zero() };
                let first = self
                    .refusal(config, attempt)
                    .or(full)
                    .or(limited.then_some(Refusal::Limited { retry_after }));
                ensure(first == Some(*reason), REASON)?;
            }
            (Request::Finish { token, outcome }, Notice::Finished { .. }) => {
                ensure(self.tokens().any(|held| held == token), ENDS_ONCE)?;
                self.waiting.retain(|waiter| waiter.token != *token);
                if let Some(at) = self.running.iter().position(|(held, _)| held == token)
                    && let ((_, Some(inner)), Some(breaker)) = (self.running.remove(at), &mut self.breaker)
                {
                    self.changes.extend(breaker.finish(inner, *outcome, self.now, |_| 0).ok().flatten());
                }
                self.ended = Some(token.clone());
            }
            (Request::Finish { token, .. }, Notice::FinishRefused { .. }) => {
                ensure(self.tokens().all(|held| held != token), PERMITS)?;
            }
            (Request::SetMode(mode), Notice::ModeSet(_)) => {
                self.breaker.iter_mut().for_each(|it| it.set_mode(*mode));
            }
            (Request::SetQuota(quota), Notice::QuotaSet) => {
                self.used = self.used.and(self.quota).zip(*quota).map(|(from, to)| {
                    let debt = (self.debt().as_nanos() * to.interval().as_nanos())
                        .div_ceil(from.interval().as_nanos());
                    let debt = Duration::from_nanos(u64::try_from(debt).unwrap_or(u64::MAX));
                    (self.now, debt.min(to.interval() * to.burst()))
                });
                self.quota = *quota;
            }
            _ => return Err(ANSWERED),
        }
        Ok(())
    }

    fn on_wait_ended(&mut self, spec: &PolicySpec, token: &Token, refusal: Option<Refusal>) -> Verdict {
        let at = self.waiting.iter().position(|waiter| waiter.token == *token).ok_or(ENDS_ONCE)?;
        let (waiter, config) = (self.waiting.remove(at), &spec.config);
        let timed_out = refusal == Some(Refusal::TimedOut);
        let left = waiter.left(self.now);
        if spec.sheds && !left.is_zero() && (timed_out || refusal.is_none()) {
            let is_rival = |other: &&Waiter| 2 * self.now.since(other.since) < self.now.since(waiter.since);
            let selected = sheds(spec.unit, left, self.waiting.iter().filter(is_rival).count() >= 2);
            let has_turn = at == 0 && self.has_place(config) && self.next_cell().is_zero();
            ensure(timed_out == selected && (has_turn || !timed_out), SHED)?;
        } else {
            ensure(left.is_zero() == timed_out, WAITS)?;
        }
        if refusal.is_none() {
            ensure(at == 0, ORDER)?;
            return self.start(config, token, waiter.attempt);
        }
        self.ended = Some(waiter.token);
        ensure(timed_out || refusal == self.refusal(config, waiter.attempt), REASON)
    }

    fn start(&mut self, config: &Config, token: &Token, attempt: Attempt) -> Verdict {
        ensure(self.has_place(config), LIMITS)?;
        let inner = self.breaker.as_mut().map(|breaker| breaker.acquire(self.now, |_| 0));
        self.running.push((token.clone(), inner.transpose().map_err(|_| BREAKER)?));
        self.spent = self.spent_after(config, attempt).ok_or(BUDGET)?;
        ensure(self.pause.is_none(), PAUSE)?;
        ensure(self.next_cell().is_zero(), RATE)?;
        self.used = self.quota.map(|quota| (self.now, self.debt() + quota.interval()));
        Ok(())
    }

    /// If calls are still waiting after a step, checks that the first one really cannot start or be refused
    /// yet, and that the timer fires no later than the next timeout or the next free cell.
    fn check_waits(&self, config: &Config, timer: Option<Duration>) -> Verdict {
        let Some(first) = self.waiting.first() else { return Ok(()) };
        let timer = timer.filter(|timer| !timer.is_zero()).ok_or(WAITS)?;
        ensure(self.waiting.iter().all(|waiter| timer <= waiter.left(self.now)), WAITS)?;
        ensure(!self.has_place(config) || timer <= self.next_cell(), WAITS)?;
        ensure(self.refusal(config, first.attempt).is_none(), WAITS)
    }

    fn has_place(&self, config: &Config) -> bool {
        self.running.len() < config.bulkhead.max_calls as usize
    }

    fn refusal(&self, config: &Config, attempt: Attempt) -> Option<Refusal> {
        let breaker = self.breaker.clone().and_then(|mut breaker| breaker.acquire(self.now, |_| 0).err());
        let breaker = breaker.filter(|refusal| !matches!(refusal, breaker::Refusal::Full { .. }));
        breaker
            .map(Refusal::Breaker)
            .or(self.spent_after(config, attempt).is_none().then_some(Refusal::Budget))
    }

    /// The value of `spent` after this attempt, or `None` if the retry budget does not allow the attempt.
    fn spent_after(&self, config: &Config, attempt: Attempt) -> Option<u32> {
        let Some(full) = config.budget else { return Some(0) };
        let (numerator, denominator) = full.share().into();
        match attempt {
            Attempt::First => Some(self.spent.saturating_sub(numerator)),
            _ => Some(self.spent + denominator).filter(|spent| *spent <= full.available() * denominator),
        }
    }

    fn debt(&self) -> Duration {
        self.used.map_or(Duration::ZERO, |(since, debt)| debt.saturating_sub(self.now.since(since)))
    }

    fn pause_left(&self) -> Duration {
        self.pause.map_or(Duration::ZERO, |(since, length)| length.saturating_sub(self.now.since(since)))
    }

    fn next_cell(&self) -> Duration {
        let replenished = self.quota.map_or(Duration::ZERO, |quota| {
            self.debt().saturating_sub(quota.interval() * (quota.burst() - 1))
        });
        replenished.max(self.pause_left())
    }

    /// How long a new call would wait for the rate limit: until each waiting call has had its cell and one
    /// more is free, or until one interval after the last of them times out, whichever is sooner.
    fn spare_cell(&self) -> Duration {
        let interval = self.quota.map_or(Duration::ZERO, Quota::interval);
        let reserve = self.quota.map_or(Duration::ZERO, |quota| interval * (quota.burst() - 1));
        // Simulate serving the waiting calls one by one, each as early as the rate limit allows.
        let mut all_served = self.next_cell();
        let mut full_at = self.debt();
        for _ in &self.waiting {
            full_at = full_at.max(all_served) + interval;
            all_served = all_served.max(full_at.saturating_sub(reserve));
        }
        let all_gone = self.waiting.iter().map(|waiter| waiter.left(self.now)).max();
        all_gone.map_or(all_served, |time| all_served.min(time + interval)).max(self.pause_left())
    }

    pub(super) fn canonicalize(&self, policy: &Policy) -> Self {
        let moved = |time: Time| Time(Breaker::CANONICAL_NOW.0 - (self.now.0 - time.0));
        let mut next = Self {
            running: self.running.clone(),
            waiting: self.waiting.clone(),
            ended: self.ended.as_ref().map(|token| policy.canonicalize_token(token)),
            now: moved(self.now),
            breaker: self.breaker.as_ref().map(|breaker| breaker.canonicalize(self.now)),
            changes: Vec::new(),
            pause: self.pause.map(|(since, length)| (moved(since), length)),
            used: self.used.map(|(since, debt)| (moved(since), debt)),
            ..*self
        };
        for (token, inner) in &mut next.running {
            *token = policy.canonicalize_token(token);
            *inner =
                self.breaker.as_ref().zip(inner.as_ref()).map(|(it, inner)| it.canonicalize_token(inner));
        }
        for waiter in &mut next.waiting {
            (waiter.token, waiter.since) = (policy.canonicalize_token(&waiter.token), moved(waiter.since));
        }
        next
    }
}

crate::support::waivers::without_symmetry!(History);
