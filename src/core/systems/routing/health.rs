//! Health checks, outlier ejection and failover: decides which endpoints are eligible for calls.
//!
//! A [balancer](super::balancer) contains this machine. Use it directly if you choose among the eligible endpoints yourself.
//!
//! ```
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::routing::EndpointId;
//! use quorate::routing::health::{Config, Health, Notice, Request};
//! use quorate::time::Time;
//!
//! let (primary, backup) = (EndpointId(1), EndpointId(2));
//! let mut config = Config::default();
//! config.fall = 1;
//! let mut health = Health::new(config)?;
//! health.update([(primary, 0), (backup, 1)], Time::ZERO);
//! assert!(health.eligible().eq([primary]));
//!
//! let failed = Request::Checked { endpoint: primary, passed: false };
//! let (_, effects) = health.stepped(Input::Request(failed), Time::ZERO, &[]);
//! assert!(matches!(&effects[..], [Effect::Notify { notice: Notice::Eligible(now), .. }] if *now == [backup]));
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! # Rules
//! - **Active checks.** An endpoint starts up. It goes down after [`fall`](Config::fall) failed checks in a row, and up after
//!   [`rise`](Config::rise) passed ones. Coming up ends an ejection. Passed checks alone do not, because they may miss the fault.
//! - **Outlier ejection.** An endpoint whose calls fail is ejected for a time, unless the ejected share would then exceed the
//!   [ceiling](Config::max_ejected_percent). If an update shrinks the set, ejections end early to stay under the ceiling.
//! - **Failover.** An endpoint is *healthy* if it is up and not ejected. A priority group is *ready* if enough of its endpoints
//!   are healthy. The healthy endpoints of one ready group are eligible. Failover is immediate, and failback is
//!   [delayed](Config::failback_delay).
//! - **The ceiling does not block failover.** An endpoint that only the ceiling saves from ejection does not count towards the
//!   readiness of its group, until a call succeeds or [`ejection_time`](Config::ejection_time) has passed.
//! - **There always is an eligible endpoint**, unless there is no endpoint. Without a ready group, all healthy endpoints are
//!   eligible; without those, all that are up; without those, all (*panic mode*).
//!
//! Failover chooses where to send, and fences nothing: the old group may still serve other clients.

use alloc::vec::Vec;
use core::time::Duration;

use super::{EndpointId, SteadyClock};
use crate::config::{ConfigError, require};
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::Time;

/// When endpoints leave and return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The passed checks in a row after which an endpoint is up; above 0. Default: 2.
    pub rise: u32,
    /// The failed checks in a row after which an endpoint is down; above 0. Default: 3.
    pub fall: u32,
    /// The failed calls in a row after which an endpoint is ejected; 0 for never. Default: 5.
    pub eject_after: u32,
    /// How long a first ejection lasts; above 0. Each repeated ejection lasts twice as long. Default: 10 seconds.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub ejection_time: Duration,
    /// The longest ejection. An endpoint that has been back for this long starts again at `ejection_time`. Default: 5 minutes.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub max_ejection_time: Duration,
    /// The ceiling: the largest share of all endpoints that is ejected, rounded down. Default: 50.
    ///
    /// If more endpoints fail, the strategies `PeakEwma` and `LeastConnections` still prefer a healthy endpoint to them, however
    /// busy it is.
    pub max_ejected_percent: u8,
    /// The share of a group that must be healthy for it to be ready. With 0, the default, one endpoint is enough.
    pub min_healthy_percent: u8,
    /// How long a preferred group must be ready without interruption before calls return to it. Default: 30 seconds.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub failback_delay: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            rise: 2,
            fall: 3,
            eject_after: 5,
            ejection_time: Duration::from_secs(10),
            max_ejection_time: Duration::from_secs(300),
            max_ejected_percent: 50,
            min_healthy_percent: 0,
            failback_delay: Duration::from_secs(30),
        }
    }
}

/// The health of a set of endpoints. Each method that takes the time returns whether the eligible endpoints have changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Health {
    config: Config,
    clock: SteadyClock,
    /// Sorted by id.
    members: Vec<Member>,
    /// The priority groups that have enough healthy endpoints, best priority first. Each has the time at
    /// which its failback delay expires, after which calls may return to it.
    ready: Vec<(u8, Time)>,
    /// The priority group that receives the calls. It is one of `ready`, or `None` if no group is ready.
    active: Option<u8>,
    /// The next time at which eligibility can change with no other input: an ejection, a `failing_until` or a
    /// failback delay expires.
    due: Option<Time>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    id: EndpointId,
    priority: u8,
    is_down: bool,
    is_ejected: bool,
    is_eligible: bool,
    /// How many checks in a row have disagreed with the current state: passed while the endpoint is down, or
    /// failed while it is up.
    contrary_checks: u32,
    failed_calls: u32,
    /// Set if the endpoint has failed enough calls to be ejected, but `max_ejected_percent` does not allow
    /// it. A successful call clears this. It also expires, because after a failover the endpoint gets no
    /// calls that could clear it.
    failing_until: Option<Time>,
    /// The duration of the latest ejection and the time at which it ends or ended. A repeated ejection
    /// doubles this duration.
    ejection: (Duration, Time),
}

impl Member {
    const fn is_healthy(&self) -> bool {
        !self.is_down && !self.is_ejected
    }
}

impl Health {
    /// Creates the machine, without endpoints.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        for (field, checks) in [("rise", config.rise), ("fall", config.fall)] {
            require!(checks > 0, field, "is 0: at least one check must decide");
        }
        let Config { ejection_time: first, max_ejection_time: longest, .. } = config;
        require!(!first.is_zero(), "ejection_time", "is 0: to eject nothing, set eject_after to 0");
        require!(
            longest >= first,
            "max_ejection_time",
            "is {longest:?}: raise it to ejection_time, {first:?}"
        );
        for (field, percent) in [
            ("max_ejected_percent", config.max_ejected_percent),
            ("min_healthy_percent", config.min_healthy_percent),
        ] {
            require!(percent <= 100, field, "is {percent}: it must be at most 100");
        }
        let clock = SteadyClock::default();
        Ok(Self { config, clock, members: Vec::new(), ready: Vec::new(), active: None, due: None })
    }

    /// Replaces the set of endpoints, each with its priority. A known id retains its health. Of a repeated id, the first counts.
    pub fn update(&mut self, endpoints: impl IntoIterator<Item = (EndpointId, u8)>, now: Time) -> bool {
        let changed = self.poll(now);
        let known = |id| self.member(id).copied().unwrap_or(Member { id, ..Member::default() });
        let mut members: Vec<_> =
            endpoints.into_iter().map(|(id, priority)| Member { priority, ..known(id) }).collect();
        members.sort_by_key(|member| member.id);
        members.dedup_by_key(|member| member.id);
        let lost_one = members.iter().filter(|member| member.is_eligible).count() < self.eligible().count();
        self.members = members;
        while self.exceeds_ceiling(self.ejected()) {
            let ejected = self.members.iter_mut().filter(|member| member.is_ejected);
            let Some(member) = ejected.min_by_key(|member| member.ejection.1) else { break };
            (member.is_ejected, member.ejection.1) = (false, self.clock.now);
        }
        self.evaluate() | changed | lost_one
    }

    /// Records an active check. The check of an unknown id changes nothing.
    pub fn checked(&mut self, endpoint: EndpointId, passed: bool, now: Time) -> bool {
        let changed = self.poll(now);
        let Some(at) = self.position(endpoint) else { return changed };
        let member = &mut self.members[at];
        member.contrary_checks = if passed == member.is_down { member.contrary_checks + 1 } else { 0 };
        if member.contrary_checks < if member.is_down { self.config.rise } else { self.config.fall } {
            return changed;
        }
        (member.is_down, member.contrary_checks) = (!passed, 0);
        if passed && member.is_ejected {
            return self.end_ejection_at(at) | changed;
        }
        self.evaluate() | changed
    }

    /// Records the result of a call. The call of an unknown or ejected endpoint changes nothing.
    pub fn called(&mut self, endpoint: EndpointId, succeeded: bool, now: Time) -> bool {
        self.poll(now) | self.position(endpoint).is_some_and(|at| self.called_at(at, succeeded))
    }

    /// Ends the ejections and the failback delay that are due. Call this before you read [`eligible`](Self::eligible).
    #[inline]
    pub fn poll(&mut self, now: Time) -> bool {
        let now = self.clock.advance(now);
        self.due.is_some_and(|due| due <= now) && self.evaluate()
    }

    /// The endpoints that calls should go to, by id.
    pub fn eligible(&self) -> impl Iterator<Item = EndpointId> {
        self.members.iter().filter(|member| member.is_eligible).map(|member| member.id)
    }

    /// Whether the endpoint is known, and up according to its checks.
    #[must_use]
    pub fn is_up(&self, endpoint: EndpointId) -> bool {
        self.member(endpoint).is_some_and(|member| !member.is_down)
    }

    /// Whether the endpoint is ejected.
    #[must_use]
    pub fn is_ejected(&self, endpoint: EndpointId) -> bool {
        self.member(endpoint).is_some_and(|member| member.is_ejected)
    }

    /// The time of the latest step, on a clock that never goes back.
    #[inline]
    pub(super) const fn now(&self) -> Time {
        self.clock.now
    }

    /// Whether each endpoint is eligible, in the order of their ids.
    pub(super) fn eligibility(&self) -> impl Iterator<Item = bool> {
        self.members.iter().map(|member| member.is_eligible)
    }

    /// Whether the endpoint at index `at` is *failing*: it has failed enough calls to be ejected, but
    /// `max_ejected_percent` prevents that.
    #[inline]
    pub(super) fn is_failing_at(&self, at: usize) -> bool {
        self.members.get(at).is_some_and(|member| member.failing_until.is_some())
    }

    #[inline]
    pub(super) fn is_ejected_at(&self, at: usize) -> bool {
        self.members.get(at).is_some_and(|member| member.is_ejected)
    }

    /// Lifts the ejection of the endpoint at index `at` early. Its duration is remembered, so a repeated
    /// ejection still lasts twice as long. Returns whether the eligible endpoints have changed.
    pub(super) fn end_ejection_at(&mut self, at: usize) -> bool {
        let Some(member) = self.members.get_mut(at) else { return false };
        member.ejection.1 = self.clock.now;
        self.evaluate()
    }

    /// The same as [`called`](Self::called), for the endpoint at index `at` in `members`, and without
    /// advancing the clock.
    #[inline]
    pub(super) fn called_at(&mut self, at: usize, succeeded: bool) -> bool {
        let Some(member) = self.members.get_mut(at).filter(|member| !member.is_ejected) else { return false };
        let threshold = self.config.eject_after;
        member.failed_calls =
            if succeeded { 0 } else { member.failed_calls.saturating_add(1).min(threshold) };
        if succeeded {
            return member.failing_until.take().is_some() && self.evaluate();
        }
        threshold > 0 && member.failed_calls == threshold && self.eject(at)
    }

    fn eject(&mut self, at: usize) -> bool {
        if self.exceeds_ceiling(self.ejected() + 1) {
            if self.members[at].failing_until.is_some() {
                return false;
            }
            self.members[at].failing_until = Some(self.clock.now.after(self.config.ejection_time));
            return self.evaluate();
        }
        let (now, config, member) = (self.clock.now, &self.config, &mut self.members[at]);
        let (previous, ended) = member.ejection;
        let doubled = if now.since(ended) < config.max_ejection_time { previous } else { Duration::ZERO };
        let length = doubled.saturating_mul(2).clamp(config.ejection_time, config.max_ejection_time);
        (member.is_ejected, member.failed_calls, member.ejection) = (true, 0, (length, now.after(length)));
        member.failing_until = None;
        self.evaluate()
    }

    fn ejected(&self) -> u64 {
        self.members.iter().map(|member| u64::from(member.is_ejected)).sum()
    }

    fn exceeds_ceiling(&self, ejected: u64) -> bool {
        ejected * 100 > self.members.len() as u64 * u64::from(self.config.max_ejected_percent)
    }

    fn position(&self, endpoint: EndpointId) -> Option<usize> {
        self.members.binary_search_by_key(&endpoint, |member| member.id).ok()
    }

    fn member(&self, endpoint: EndpointId) -> Option<&Member> {
        self.members.get(self.position(endpoint)?)
    }

    /// Recomputes which endpoints are eligible, and `due`, the next time at which that may change by itself.
    /// Returns whether any endpoint's eligibility has changed.
    fn evaluate(&mut self) -> bool {
        let now = self.clock.now;
        for member in &mut self.members {
            member.is_ejected &= now < member.ejection.1;
            member.failing_until = member.failing_until.filter(|until| now < *until);
        }
        self.choose_group();
        let active = self.active;
        let tiers: [&dyn Fn(&Member) -> bool; 3] = [
            &|member| member.is_healthy() && Some(member.priority) == active,
            &Member::is_healthy,
            &|member| !member.is_down,
        ];
        let tier = tiers.into_iter().find(|tier| self.members.iter().any(tier));
        let mut changed = false;
        for member in &mut self.members {
            let is_eligible = tier.is_none_or(|tier| tier(member));
            changed |= core::mem::replace(&mut member.is_eligible, is_eligible) != is_eligible;
        }
        let ejections =
            self.members.iter().filter(|member| member.is_ejected).map(|member| member.ejection.1);
        let failbacks = self.ready.iter().filter(|(group, _)| Some(*group) < active).map(|(_, from)| *from);
        let failing = self.members.iter().filter_map(|member| member.failing_until);
        self.due = ejections.chain(failbacks).chain(failing).min();
        changed
    }

    fn choose_group(&mut self) {
        let now = self.clock.now;
        let mut groups = [(0_u64, 0_u64); 256];
        for member in &self.members {
            let (healthy, all) = &mut groups[usize::from(member.priority)];
            let works = member.is_healthy() && member.failing_until.is_none();
            (*healthy, *all) = (*healthy + u64::from(works), *all + 1);
        }
        let known = self.members.iter().map(|member| member.priority).chain(self.ready.iter().map(|of| of.0));
        for (group, (healthy, all)) in (0..=known.max().unwrap_or(0)).zip(groups) {
            let is_ready = healthy > 0 && healthy * 100 >= all * u64::from(self.config.min_healthy_percent);
            match self.ready.binary_search_by_key(&group, |(group, _)| *group) {
                Err(at) if is_ready => self.ready.insert(at, (group, now.after(self.config.failback_delay))),
                Ok(at) if !is_ready => drop(self.ready.remove(at)),
                _ => {}
            }
        }
        let stays_ready = self.ready.iter().any(|(group, _)| Some(*group) == self.active);
        let next = self
            .ready
            .iter()
            .find(|(group, from)| !stays_ready || *from <= now || Some(*group) == self.active);
        self.active = next.map(|(group, _)| *group);
    }
}

/// A request to [`Health`]: the method of the same name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Request {
    /// These are the endpoints now, with their priorities.
    Update(Vec<(EndpointId, u8)>),
    /// An active check has ended.
    Checked {
        /// The endpoint.
        endpoint: EndpointId,
        /// Whether it passed.
        passed: bool,
    },
    /// A call has ended.
    Called {
        /// The endpoint.
        endpoint: EndpointId,
        /// Whether the call succeeded.
        succeeded: bool,
    },
    /// Time has passed.
    Poll,
}

/// A notice from [`Health`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Notice {
    /// These endpoints are eligible from now on.
    Eligible(Vec<EndpointId>),
}

impl Machine for Health {
    type Config = Config;
    type Message = Never;
    type Timer = Never;
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Input::Request(request) = input else { return };
        let changed = match request {
            Request::Update(endpoints) => self.update(endpoints, cx.now()),
            Request::Checked { endpoint, passed } => self.checked(endpoint, passed, cx.now()),
            Request::Called { endpoint, succeeded } => self.called(endpoint, succeeded, cx.now()),
            Request::Poll => self.poll(cx.now()),
        };
        if changed {
            cx.notify(Notice::Eligible(self.eligible().collect()));
        }
    }
}

recover_as_new!(Health);
