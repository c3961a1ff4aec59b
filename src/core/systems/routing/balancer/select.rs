//! Chooses the endpoint for one call. First we narrow the eligible endpoints to the *candidates*, leaving out
//! those that a retry should avoid and those that slow start excludes from this pick. Then the strategy
//! chooses among the candidates.
//!
//! An endpoint is *failing* if it has failed often enough to be ejected, but `max_ejected_percent` prevents
//! that (see `health.rs`).

use core::cmp::Ordering;

use xxhash_rust::xxh3::xxh3_64;

use super::evidence::only_fails;
use super::{Balancer, Entry, SUSPICIOUS_REJECTIONS, Strategy};
use crate::routing::EndpointId;
use crate::routing::hashing::LoadBound;
use crate::routing::math::decay;
use crate::time::nanos;

/// During slow start, an endpoint's share of picks grows in this many equal steps. It begins at the first
/// step rather than at zero, so it gets some calls immediately.
const WARMTH_STEPS: u32 = 10;

impl Balancer {
    /// Chooses the endpoint for a call, and returns its index in `entries`. `None` only if no endpoint is
    /// eligible.
    #[inline]
    pub(super) fn select(
        &mut self,
        key: Option<&[u8]>,
        avoid: &[EndpointId],
        choose: &mut impl FnMut(u32) -> u32,
    ) -> Option<usize> {
        if self.eligible.is_empty() {
            return None;
        }
        let key = key.filter(|_| self.config.strategy == Strategy::Hash);
        if !avoid.is_empty() || self.health.now() < self.all_warm_at {
            self.narrow(key, avoid, choose);
            if self.scratch.is_empty()
                && let Some(position) = self.in_another_group(key, avoid, choose)
            {
                let entry = &mut self.entries[position];
                entry.is_on_trial |= self.health.is_ejected(entry.id);
                return Some(position);
            }
        }
        let position = match (self.config.strategy, key) {
            (_, Some(key)) => self.by_hash(key),
            (Strategy::PeakEwma, _) if self.weight_sums.is_empty() => Some(self.better_of_two(choose)),
            (Strategy::PeakEwma, _) => self.weighted_two_choices(choose),
            (Strategy::Random, _) => self.at_random(choose),
            (Strategy::LeastConnections, _) => self.least_loaded(choose),
            (Strategy::RoundRobin | Strategy::SmoothWeights | Strategy::Hash, _) => self.next_turn(),
        };
        self.scratch.clear();
        position
    }

    /// Fills `scratch` with the candidates for this pick: the eligible endpoints that the retry need not
    /// avoid. Endpoints in slow start are then left out of some picks, unless that would leave no candidate.
    fn narrow(&mut self, key: Option<&[u8]>, avoid: &[EndpointId], choose: &mut impl FnMut(u32) -> u32) {
        let (now, entries) = (self.health.now(), &self.entries);
        for &at in &self.eligible {
            if !avoid.contains(&entries[at].id) && !self.is_passed_over(&entries[at], avoid) {
                self.scratch.push(at);
            }
        }
        if now < self.all_warm_at {
            // `step` says how far into its slow start an endpoint must be to take part in this pick. With a
            // key, derive it from the key's hash, so that the key moves to a warming endpoint once instead of
            // flapping.
            let step = key.map_or_else(|| choose(WARMTH_STEPS).into(), xxh3_64) % u64::from(WARMTH_STEPS);
            let most_left = nanos(self.config.slow_start) / u64::from(WARMTH_STEPS);
            let most_left = most_left * (u64::from(WARMTH_STEPS) - step);
            let is_warm = |at: &usize| step == 0 || nanos(entries[*at].warm_at.since(now)) <= most_left;
            if self.scratch.iter().any(is_warm) {
                self.scratch.retain(is_warm);
            }
        }
    }

    /// Chooses an endpoint for a retry that has run out of eligible ones. It takes an untried healthy
    /// endpoint from the best priority group that has one, or else an ejected endpoint, which may have
    /// recovered.
    fn in_another_group(
        &self,
        key: Option<&[u8]>,
        avoid: &[EndpointId],
        choose: &mut impl FnMut(u32) -> u32,
    ) -> Option<usize> {
        let rank = |at: usize| {
            let entry @ Entry { id, endpoint, .. } = &self.entries[at];
            self.takes_retry(entry, avoid).then(|| (self.health.is_ejected(*id), endpoint.priority))
        };
        let best = Some((0..self.entries.len()).filter_map(rank).min()?);
        match key.zip(self.ring.as_deref()) {
            Some((key, (ring, positions))) => {
                ring.first(key, |at| rank(positions[at]) == best).map(|at| positions[at])
            }
            None => self.by_weight((0..self.entries.len()).filter(|at| rank(*at) == best), choose),
        }
    }

    /// Whether a retry that has already been to `tried` may use `entry`, at least as a last resort. An
    /// ejected endpoint whose last call hung is excluded, because the retry could spend its whole deadline
    /// there.
    pub(super) fn takes_retry(&self, entry: &Entry, tried: &[EndpointId]) -> bool {
        if tried.contains(&entry.id) || !self.health.is_up(entry.id) {
            return false;
        }
        !(self.is_passed_over(entry, tried) || (entry.has_hung && self.health.is_ejected(entry.id)))
    }

    /// Whether this retry should skip `entry` because it has failed a *trial* (a call during an ejection) and
    /// has not answered since. Otherwise an endpoint that is long dead would use up the last attempts of
    /// requests, even after its ejection has expired. A request's first retry never skips it, and neither
    /// does any retry while all eligible endpoints appear dead.
    fn is_passed_over(&self, entry: &Entry, tried: &[EndpointId]) -> bool {
        // It takes several failures before a server that has just stopped counts as dead. So a request's
        // first retry, or one to an endpoint without a failed trial, does not depend on `are_others_dead`.
        let is_worth_a_trial = tried.len() <= 1 || !entry.has_failed_trial;
        let are_others_dead = || self.eligible.iter().all(|at| only_fails(&self.entries[*at]));
        !is_worth_a_trial && !are_others_dead()
    }

    /// The indexes in `entries` of the endpoints that this pick chooses from, ascending. It is never empty:
    /// if `narrow` has not run or has left nothing, these are all eligible endpoints.
    #[inline]
    fn candidates(&self) -> &[usize] {
        if self.scratch.is_empty() { &self.eligible } else { &self.scratch }
    }

    /// Whether the eligible endpoint at `position` is a candidate.
    #[inline]
    fn is_candidate(&self, position: usize) -> bool {
        self.scratch.is_empty() || self.scratch.binary_search(&position).is_ok()
    }

    #[inline]
    fn candidate_weight(&self) -> u64 {
        let weights = self.scratch.iter().map(|at| u64::from(self.entries[*at].endpoint.weight));
        if self.scratch.is_empty() { self.eligible_weight } else { weights.sum() }
    }

    /// Advances the round robin to the next turn that belongs to a candidate. The turns of other endpoints
    /// are consumed on the way, so that the endpoint after them does not get their share.
    #[inline]
    fn next_turn(&mut self) -> Option<usize> {
        let period = self.schedule.len();
        for _ in 0..period {
            let at = usize::try_from(self.turn % period as u64).ok()?;
            self.turn = self.turn.wrapping_add(1);
            let position = self.schedule[at] as usize;
            if self.is_candidate(position) {
                return Some(position);
            }
        }
        None
    }

    #[inline]
    fn at_random(&self, choose: &mut impl FnMut(u32) -> u32) -> Option<usize> {
        let mut turns = self.schedule.iter().map(|at| *at as usize);
        if self.scratch.is_empty() {
            return turns.nth(below(self.schedule.len(), choose));
        }
        one_of(turns.filter(|at| self.is_candidate(*at)), choose)
    }

    /// Picks the candidate with the fewest calls in flight per unit of weight. Ties go to the endpoint that
    /// is next in the round robin if it is among them, so that an idle balancer still follows the weights.
    fn least_loaded(&mut self, choose: &mut impl FnMut(u32) -> u32) -> Option<usize> {
        let turn = self.next_turn()?;
        if self.entries[turn].in_flight == 0 && !self.health.is_failing_at(turn) {
            return Some(turn);
        }
        // Rank failing endpoints last. An endpoint that fails immediately has no calls in flight, so by load
        // alone it would beat a healthy one that is busy.
        let cost = |of: usize, beside: usize| {
            let load =
                u64::from(self.entries[of].in_flight) * u64::from(self.entries[beside].endpoint.weight);
            (self.health.is_failing_at(of), load)
        };
        let compare = |one: &usize, other: &usize| cost(*one, *other).cmp(&cost(*other, *one));
        let rivals = self.candidates().iter().copied().filter(|at| !self.only_seems_better(*at, turn));
        let least = rivals.clone().min_by(compare)?;
        let is_least = |at: &usize| compare(at, &least) == Ordering::Equal;
        if is_least(&turn) {
            return Some(turn);
        }
        one_of(rivals.filter(is_least), choose)
    }

    #[inline]
    fn better_of_two(&self, choose: &mut impl FnMut(u32) -> u32) -> usize {
        let candidates = self.candidates();
        if let [only] = candidates {
            return *only;
        }
        let (first, second) = (below(candidates.len(), choose), below(candidates.len() - 1, choose));
        let (first, second) = (candidates[first], candidates[second + usize::from(second >= first)]);
        // Rank failing endpoints last. An endpoint that fails immediately has no calls in flight, so by
        // latency times load alone it could beat a healthy one that is busy.
        let cost = |at: usize| {
            let entry = &self.entries[at];
            let wait = u128::from(self.decayed_latency(entry)) * (u128::from(entry.in_flight) + 1);
            (self.health.is_failing_at(at), wait)
        };
        if cost(second) < cost(first) && !self.only_seems_better(second, first) { second } else { first }
    }

    /// Whether `rival` has rejected all its recent requests while `drawn` is serving them. `rival` then looks
    /// fast and idle only because it does no work, so it must not take a call away from `drawn`.
    #[inline]
    fn only_seems_better(&self, rival: usize, drawn: usize) -> bool {
        self.only_rejects(rival) && !self.only_rejects(drawn) && !self.health.is_failing_at(drawn)
    }

    #[inline]
    fn only_rejects(&self, at: usize) -> bool {
        self.entries[at].rejections == SUSPICIOUS_REJECTIONS
    }

    /// The endpoint's latency estimate. It decays while the endpoint is idle, so that one that was slow is
    /// eventually tried again. It does not decay while calls are in flight, because those may be hanging.
    #[inline]
    fn decayed_latency(&self, entry: &Entry) -> u64 {
        let idle = if entry.in_flight == 0 { self.health.now().0 - entry.sampled.0 } else { 0 };
        decay(entry.latency, idle, self.decay_rate).max(1)
    }

    /// The power of two choices for unequal weights: picks an endpoint at random by weight, and switches to a
    /// second, random one only if that is far better.
    fn weighted_two_choices(&self, choose: &mut impl FnMut(u32) -> u32) -> Option<usize> {
        let candidates = self.candidates();
        if let [only] = candidates {
            return Some(*only);
        }
        let drawn = if self.scratch.is_empty() {
            let point = point_below(self.eligible_weight, choose);
            candidates[self.weight_sums.partition_point(|sum| *sum <= point)]
        } else {
            self.by_weight(candidates.iter().copied(), choose)?
        };
        let other = below(candidates.len() - 1, choose);
        let rival = candidates[other + usize::from(candidates[other] >= drawn)];
        // If exactly one of the two is failing (it would be ejected but for `max_ejected_percent`), take the
        // other, regardless of weight and load.
        match (self.health.is_failing_at(drawn), self.health.is_failing_at(rival)) {
            (true, false) => return Some(rival),
            (false, true) => return Some(drawn),
            _ => {}
        }
        let is_better = self.is_far_better(&self.entries[rival], &self.entries[drawn]);
        Some(if is_better && !self.only_seems_better(rival, drawn) { rival } else { drawn })
    }

    fn is_far_better(&self, rival: &Entry, drawn: &Entry) -> bool {
        let lighter = u128::from(rival.endpoint.weight.min(drawn.endpoint.weight));
        let heavier = u128::from(rival.endpoint.weight.max(drawn.endpoint.weight));
        // The cost is latency times load, with the calls in flight scaled by weight. Two endpoints whose
        // loads are in proportion to their weights then cost the same.
        let cost = |entry: &Entry, latency: u64| {
            let latency = u128::from(latency);
            latency + latency * u128::from(entry.in_flight) * lighter / u128::from(entry.endpoint.weight)
        };
        // Don't decay the rival's latency estimate. An endpoint with a small weight is often idle, and decay
        // would make it look faster than it is.
        let rival_cost = cost(rival, rival.latency.max(1));
        let drawn_cost = cost(drawn, self.decayed_latency(drawn));
        // A lighter endpoint is often a canary, and a broken canary may answer "not found" very quickly. So
        // being fast is not enough for it to win a call: `drawn_cost` must also have reached
        // `failure_latency`.
        if rival.endpoint.weight < drawn.endpoint.weight
            && drawn_cost < self.config.failure_latency.as_nanos()
        {
            return false;
        }
        rival_cost.saturating_mul(2 * heavier) < drawn_cost.saturating_mul(lighter)
    }

    /// One of `positions`, at random in proportion to the weights.
    fn by_weight(
        &self,
        mut positions: impl Iterator<Item = usize> + Clone,
        choose: &mut impl FnMut(u32) -> u32,
    ) -> Option<usize> {
        let weight = |at: usize| u64::from(self.entries[at].endpoint.weight);
        let total: u64 = positions.clone().map(weight).sum();
        let point = point_below(total.max(1), choose);
        let mut sum = 0;
        positions.find(|at| {
            sum += weight(*at);
            sum > point
        })
    }

    #[inline]
    fn by_hash(&self, key: &[u8]) -> Option<usize> {
        let Some(percent) = self.config.max_load_percent else { return self.first_on_ring(key, |_| true) };
        let has_room = |at: usize, total_weight: u64| {
            let Entry { in_flight, endpoint, .. } = &self.entries[at];
            LoadBound { percent, total_load: self.in_flight(), total_weight }
                .has_room(*in_flight, endpoint.weight)
        };
        let total_weight = self.candidate_weight();
        let found = self.first_on_ring(key, |at| has_room(at, total_weight))?;
        if !self.only_rejects(found) || !self.only_seems_better(found, self.first_on_ring(key, |_| true)?) {
            return Some(found);
        }
        // The key's own endpoint is full, and the call has overflowed to one that rejects everything. That
        // one is never busy, so it would absorb all overflow. Recompute the load bound over only the
        // endpoints that serve requests, and use one of those.
        let serving = self.candidates().iter().filter(|at| !self.only_rejects(**at));
        let serving_weight = serving.map(|at| u64::from(self.entries[*at].endpoint.weight)).sum();
        self.first_on_ring(key, |at| !self.only_rejects(at) && has_room(at, serving_weight)).or(Some(found))
    }

    /// Walks the ring clockwise from `key`, and returns the index in `entries` of the first candidate that
    /// `accepts` allows.
    #[inline]
    fn first_on_ring(&self, key: &[u8], accepts: impl Fn(usize) -> bool) -> Option<usize> {
        let (ring, positions) = self.ring.as_deref()?;
        let found = ring.first(key, |at| {
            let position = positions[at];
            self.entries[position].is_eligible && self.is_candidate(position) && accepts(position)
        });
        found.map(|at| positions[at])
    }
}

/// A random number below `total`, which must be above 0. `choose` covers only the range of a `u32`, so for a
/// larger `total` the result is one of evenly spaced values.
fn point_below(total: u64, choose: &mut impl FnMut(u32) -> u32) -> u64 {
    let step = total.div_ceil(u32::MAX.into());
    let steps = u32::try_from(total / step).unwrap_or(u32::MAX);
    (total - 1).saturating_sub(u64::from(choose(steps)) * step)
}

/// A random number below `count`. It is clamped, so that a faulty `choose` cannot cause an index out of
/// bounds.
#[inline]
fn below(count: usize, choose: &mut impl FnMut(u32) -> u32) -> usize {
    (choose(u32::try_from(count).unwrap_or(u32::MAX)) as usize).min(count.saturating_sub(1))
}

fn one_of(
    mut all: impl Iterator<Item = usize> + Clone,
    choose: &mut impl FnMut(u32) -> u32,
) -> Option<usize> {
    all.nth(below(all.clone().count(), choose))
}
