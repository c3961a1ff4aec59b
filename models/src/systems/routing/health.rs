//! The inputs of the health machine, and its properties.

use std::collections::{BTreeMap, BTreeSet};

use quorate::routing::EndpointId;
use quorate::routing::health::{Config, Health, Notice, Request};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::spec::{self, RoutingSpec};
use quorate_check::spec::{Property, ensure};

pub use super::worlds::health as protocol;

const CEILING: &str = "ejections stay under the ceiling";
const SOMEWHERE: &str = "there is an eligible endpoint";
const THRESHOLDS: &str = "checks take effect exactly at their thresholds";
const EJECTION: &str = "an endpoint is ejected exactly after its failures in a row";
const RETURNS: &str = "an ejection ends in time";
const COMES_UP: &str = "an endpoint that comes up is not ejected";
const HEALTHY: &str = "the healthy endpoints of one ready group are eligible";
const FAILBACK: &str = "calls fail back exactly after the delay";
const FAILOVER: &str = "a group whose calls all fail is left for one that works";
const NOTIFIED: &str = "each change of the eligible endpoints is notified";
pub(super) const ALWAYS: &[&str] =
    &[CEILING, SOMEWHERE, THRESHOLDS, EJECTION, RETURNS, COMES_UP, HEALTHY, FAILOVER, FAILBACK, NOTIFIED];

pub(super) fn sometimes() -> Property<RoutingSpec> {
    Property::sometimes("an endpoint is ejected while all others are down", |world| {
        let members = || world.history().health.members.values();
        members().any(|member| member.ejected.is_some()) && !members().any(Member::is_healthy)
    })
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) config: Config,
    /// The sets of endpoints that updates choose from, with priorities 0 and 1.
    pub(super) sets: Vec<Vec<(EndpointId, u8)>>,
}

impl Setup {
    /// Checks and calls name the endpoints of the first set, also while they are removed.
    pub(super) fn requests(&self) -> Vec<Request> {
        let mut requests: Vec<_> =
            self.sets.iter().cloned().map(Request::Update).chain([Request::Poll]).collect();
        for &(endpoint, _) in self.sets.iter().take(1).flatten() {
            requests.extend([true, false].map(|passed| Request::Checked { endpoint, passed }));
            requests.extend([true, false].map(|succeeded| Request::Called { endpoint, succeeded }));
        }
        requests
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    members: BTreeMap<EndpointId, Member>,
    /// Since when the preferred group is ready.
    ready_since: Option<Time>,
    active: Option<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    priority: u8,
    is_down: bool,
    checks: u32,
    failures: u32,
    ejected: Option<Time>,
    /// Since when only the ceiling prevents its ejection.
    failing: Option<Time>,
}

impl Member {
    fn works(&self) -> bool {
        self.is_healthy() && self.failing.is_none()
    }

    fn is_healthy(&self) -> bool {
        !self.is_down && self.ejected.is_none()
    }
}

impl History {
    pub(super) fn observe(
        &mut self,
        config: &Config,
        request: &Request,
        notice: Option<&spec::Notice>,
        [before, after]: [&Health; 2],
        (reading, now): (Time, Time),
    ) -> Result<(), &'static str> {
        // Ejections that are due end before the request. How long each lasts is left to the machine, within its bounds.
        let mut polled = before.clone();
        polled.poll(reading);
        for (id, member) in &mut self.members {
            member.failing = member.failing.filter(|since| now.since(*since) < config.ejection_time);
            let Some(since) = member.ejected else { continue };
            let (age, remains) = (now.since(since), polled.is_ejected(*id));
            ensure(
                if remains { age < config.max_ejection_time } else { age >= config.ejection_time },
                RETURNS,
            )?;
            member.ejected = member.ejected.filter(|_| remains);
        }
        self.follow_groups(config, now);
        if let Request::Update(set) = request {
            // The health may choose which ejections a smaller set ends, but not how many.
            let ids: BTreeSet<_> = set.iter().map(|(id, _)| *id).collect();
            let before =
                self.members.iter().filter(|(id, of)| ids.contains(id) && of.ejected.is_some()).count();
            let room = ids.len() * usize::from(config.max_ejected_percent) / 100;
            ensure(ids.iter().filter(|id| after.is_ejected(**id)).count() == before.min(room), EJECTION)?;
        }
        self.apply(config, request, after, now);
        let ejected = self.members.keys().filter(|id| after.is_ejected(**id)).count();
        ensure(ejected * 100 <= self.members.len() * usize::from(config.max_ejected_percent), CEILING)?;
        for (id, member) in &self.members {
            ensure(after.is_up(*id) != member.is_down, THRESHOLDS)?;
            let has_come_up = after.is_up(*id) && !before.is_up(*id);
            ensure(!has_come_up || !after.is_ejected(*id), COMES_UP)?;
            ensure(after.is_ejected(*id) == member.ejected.is_some(), EJECTION)?;
        }
        let eligible: Vec<_> = after.eligible().collect();
        ensure(eligible.is_empty() == self.members.is_empty(), SOMEWHERE)?;
        let works = |id| self.members.get(id).is_some_and(Member::works);
        ensure(eligible.iter().any(works) || !self.members.keys().any(works), FAILOVER)?;
        let notified = spec::Notice::Health(Notice::Eligible(eligible.clone()));
        ensure(
            notice.map_or(before.eligible().eq(after.eligible()), |notice| *notice == notified),
            NOTIFIED,
        )?;

        self.follow_groups(config, now);
        let healthy = |group: Option<u8>| {
            let members = self
                .members
                .iter()
                .filter(|(_, of)| of.is_healthy() && group.is_none_or(|group| group == of.priority));
            members.map(|(id, _)| *id).collect::<Vec<_>>()
        };
        let expected = healthy(self.active);
        let is_other_group = self.active.is_some_and(|group| eligible == healthy(Some(1 - group)));
        ensure(expected.is_empty() || eligible == expected, if is_other_group { FAILBACK } else { HEALTHY })
    }

    fn apply(&mut self, config: &Config, request: &Request, after: &Health, now: Time) {
        let ejected = self.members.values().filter(|member| member.ejected.is_some()).count();
        let has_room = (ejected + 1) * 100 <= self.members.len() * usize::from(config.max_ejected_percent);
        match *request {
            Request::Update(ref set) => {
                let member = |&(id, priority)| {
                    let known = self.members.get(&id).copied().unwrap_or_default();
                    (
                        id,
                        Member { priority, ejected: known.ejected.filter(|_| after.is_ejected(id)), ..known },
                    )
                };
                self.members = set.iter().map(member).collect();
            }
            Request::Checked { endpoint, passed } => {
                let Some(member) = self.members.get_mut(&endpoint) else { return };
                member.checks = if passed == member.is_down { member.checks + 1 } else { 0 };
                if member.checks == if passed { config.rise } else { config.fall } {
                    (member.is_down, member.checks) = (!passed, 0);
                    member.ejected = member.ejected.filter(|_| member.is_down);
                }
            }
            Request::Called { endpoint, succeeded } => {
                let Some(member) = self.members.get_mut(&endpoint).filter(|of| of.ejected.is_none()) else {
                    return;
                };
                member.failures = if succeeded { 0 } else { config.eject_after.min(member.failures + 1) };
                if member.failures < config.eject_after {
                    member.failing = None;
                } else if has_room {
                    (member.failures, member.ejected, member.failing) = (0, Some(now), None);
                } else {
                    member.failing.get_or_insert(now);
                }
            }
            _ => {}
        }
    }

    fn follow_groups(&mut self, config: &Config, now: Time) {
        let [preferred, backup] = [0, 1].map(|group| {
            let members = self.members.values().filter(|member| member.priority == group);
            let healthy = members.clone().filter(|member| member.works()).count();
            healthy > 0 && healthy * 100 >= members.count() * usize::from(config.min_healthy_percent)
        });
        self.ready_since = preferred.then(|| self.ready_since.unwrap_or(now));
        let waits = |since| backup && self.active == Some(1) && now.since(since) < config.failback_delay;
        self.active =
            if self.ready_since.is_some_and(|since| !waits(since)) { Some(0) } else { backup.then_some(1) };
    }
}
