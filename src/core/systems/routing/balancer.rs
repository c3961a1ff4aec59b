//! Load balancing: picks an endpoint for each call, by one of six [strategies](Strategy), among those that are
//! [healthy](super::health).
//!
//! ```
//! use quorate::id::RequestId;
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::routing::Endpoint;
//! use quorate::routing::balancer::{Balancer, Config, Notice, Outcome, Request};
//! use quorate::time::Time;
//!
//! let mut balancer = Balancer::new(Config::default())?;
//! balancer.update([Endpoint::new("a"), Endpoint::new("b").weight(2)], Time::ZERO)?;
//!
//! let pick = Request::Pick { id: RequestId(1), key: None, avoid: Vec::new() };
//! let (mut balancer, mut effects) = balancer.stepped(Input::Request(pick), Time::ZERO, &[]);
//! let Some(Effect::Notify { notice: Notice::Picked { token, .. }, .. }) = effects.pop() else { panic!() };
//! assert_eq!(balancer.endpoint(token.endpoint()).map(|endpoint| &*endpoint.name), Some("b"));
//!
//! // The methods are the same steps, without requests and notices.
//! assert!(balancer.finish(token.clone(), Outcome::Succeeded, Time(5_000)));
//! assert!(!balancer.finish(token, Outcome::Succeeded, Time(6_000))); // a token ends once
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! # Rules
//! - **A pick returns a [`Token`], which ends once.** The calls in flight are exactly the tokens that have not ended.
//! - **Endpoints change while calls are in flight.** An endpoint retains its id, load and health for as long as each update
//!   names it. A removed endpoint receives no more calls, and is [draining](EndpointStatus::is_draining) until its last call
//!   ends. If it is added again, it has a new [`EndpointId`], which the old calls do not affect.
//! - **An ejected endpoint is the last resort of a retry** that has tried all healthy ones, unless its last call hung: the retry
//!   would spend its whole deadline there. A success ends the ejection, unless its call began before the ejection: a server that
//!   shuts down still completes its old calls. [`Balancer::pick_for`] has the exact order.
//! - **A pick and its end do not allocate**, except when more calls are in flight than ever before, or the eligible endpoints
//!   change.

// | file | concern |
// |---|---|
// | `config.rs` | the strategies and their parameters |
// | `select.rs` | the choice of an endpoint; slow start |
// | `schedule.rs` | the smooth order of weighted turns |
// | `evidence.rs` | what a failure or a timeout means for a policy above the balancer |
// | `machine.rs` | requests and notices |

mod config;
pub(crate) mod evidence;
mod machine;
mod schedule;
mod select;

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use super::hashing::Placement;
use super::health::Health;
use super::math::decay;
use super::{Endpoint, EndpointId, normalize};
use crate::config::ConfigError;
use crate::shared::Shared;
use crate::time::{Time, nanos};

pub use config::{Config, Strategy};
pub use machine::{Notice, Request};

/// The latency that is assumed before any call has ended, in nanoseconds.
const INITIAL_LATENCY: u64 = 1_000_000;

/// An endpoint that has rejected this many requests without a success may be fast only because it does no
/// work. Its speed then no longer wins it extra calls.
const SUSPICIOUS_REJECTIONS: u8 = 8;

/// After this many failures in a row, we treat an endpoint as dead even though it answered earlier (see
/// `only_fails` in `evidence.rs`).
const CONCLUSIVE_FAILURES: u8 = 5;

/// One call to one endpoint. Must be [finished](Balancer::finish), or it counts as load for ever.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[must_use = "a token counts as load until it ends"]
pub struct Token {
    endpoint: EndpointId,
    slot: usize,
    /// A number unique to this call. Slots in `Balancer::calls` are reused, so this keeps a finished token
    /// from matching a later call in the same slot.
    serial: u64,
}

impl Token {
    /// The endpoint to call.
    #[must_use]
    pub const fn endpoint(&self) -> EndpointId {
        self.endpoint
    }
}

/// What a call has shown about its endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Outcome {
    /// The endpoint works. If it rejected the request, [`Rejected`](Self::Rejected) is more exact.
    Succeeded,
    /// The endpoint failed. Counts towards its ejection, and as a slow call.
    Failed,
    /// The caller gave up. The time so far may raise the estimate of the latency. See also [`Config::hang_after`].
    Cancelled,
    /// The endpoint rejected the request itself, as with HTTP 404. This counts as a success. But a broken endpoint may reject
    /// requests too, and at once. So a rejection ends no ejection, and after eight rejections without a success, the speed of the
    /// endpoint wins no calls from endpoints that serve them.
    Rejected,
}

/// Why no endpoint was picked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Refusal {
    /// There is no endpoint with a weight above 0.
    NoEndpoints,
    /// There are [`Config::max_in_flight`] calls.
    Full,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoEndpoints => "the balancer has no endpoint with a weight above 0",
            Self::Full => "the balancer has max_in_flight calls: retry later, or raise it",
        })
    }
}

impl core::error::Error for Refusal {}

/// The state of an endpoint, for operators.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct EndpointStatus {
    /// Its id.
    pub id: EndpointId,
    /// Its name and parameters.
    pub endpoint: Endpoint,
    /// Its calls that have not ended.
    pub in_flight: u32,
    /// Whether it is up according to its checks.
    pub is_up: bool,
    /// Whether it is ejected for failed calls.
    pub is_ejected: bool,
    /// Whether its calls fail, and only the limit on ejections saves it.
    pub is_failing: bool,
    /// Whether its last judged call failed after [`Config::hang_after`] or later. While it is ejected, it then receives no retry.
    pub has_hung: bool,
    /// Whether it receives new calls.
    pub is_eligible: bool,
    /// Whether it was removed, and remains only for its calls in flight.
    pub is_draining: bool,
}

/// A load balancer over a changing set of endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Balancer {
    config: Config,
    /// `u64::MAX / half_life`, precomputed for `decay`, which ages the latency estimates.
    decay_rate: u64,
    health: Health,
    /// The current endpoints, sorted by id and so in the same order as in `health`. Throughout the balancer,
    /// a *position* is an index into this vector.
    entries: Vec<Entry>,
    /// Endpoints that were removed but still have calls in flight. Each is dropped when its last call
    /// finishes.
    draining: BTreeMap<EndpointId, Entry>,
    next_id: EndpointId,
    /// The positions of the eligible endpoints, in order.
    eligible: Vec<usize>,
    eligible_weight: u64,
    /// The prefix sums of the weights of `eligible`, for picking one at random by weight. Empty if all those
    /// weights are equal.
    weight_sums: Vec<u64>,
    /// One full cycle of weighted round robin, as positions in `entries` (see `schedule.rs`). Empty if the
    /// strategy does not use it.
    schedule: Vec<u32>,
    /// The round-robin counter, which indexes `schedule` modulo its length. It is not reset when the
    /// endpoints change, because that would favour the start of the schedule.
    turn: u64,
    /// For [`Strategy::Hash`]: the hash ring, and for each of the ring's endpoints its position in `entries`.
    ring: Option<Shared<(Placement, Vec<usize>)>>,
    /// When the latest slow start finishes. From then on, a pick need not look for endpoints that are warming
    /// up.
    all_warm_at: Time,
    /// A reusable buffer for the candidates of one pick, so that picking does not allocate. It is empty
    /// between picks.
    scratch: Vec<usize>,
    calls: Vec<Option<Call>>,
    free_slots: Vec<usize>,
    next_serial: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Entry {
    id: EndpointId,
    endpoint: Endpoint,
    in_flight: u32,
    is_eligible: bool,
    /// When this endpoint's slow start finishes, and it gets its full share of calls.
    warm_at: Time,
    /// The latency estimate in nanoseconds, as of the time `sampled`. It is a peak EWMA: it jumps up to any
    /// slower sample, and decays gradually towards faster ones.
    latency: u64,
    sampled: Time,
    /// How many requests it has rejected since its last success, capped at [`SUSPICIOUS_REJECTIONS`].
    rejections: u8,
    /// Whether it has answered any call, with a success or a rejection, since it last became eligible.
    has_answered: bool,
    /// How many of its calls have failed in a row, capped at [`CONCLUSIVE_FAILURES`]. An ejection does not
    /// reset this.
    failures: u8,
    /// The value of `next_serial` when it was last ejected. Calls with a lower serial began before the
    /// ejection, so their success does not show that it has recovered.
    ejected_from: u64,
    /// Whether a *trial* is in flight: a retry with nowhere else to go was sent to this endpoint although it
    /// is ejected. Cleared when any of its calls finishes.
    is_on_trial: bool,
    /// Whether a call sent to it during an ejection has failed, and it has not answered any call since.
    has_failed_trial: bool,
    /// See [`EndpointStatus::has_hung`].
    has_hung: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Call {
    token: Token,
    /// The endpoint's index in `entries` when it was picked. An update may have moved it since, so `finish`
    /// checks the id.
    position: usize,
    began: Time,
}

impl Balancer {
    /// Creates a balancer without endpoints.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            decay_rate: u64::MAX / nanos(config.half_life),
            health: Health::new(config.health)?,
            entries: Vec::new(),
            draining: BTreeMap::new(),
            next_id: EndpointId(0),
            eligible: Vec::new(),
            eligible_weight: 0,
            weight_sums: Vec::new(),
            schedule: Vec::new(),
            turn: 0,
            ring: None,
            all_warm_at: Time::ZERO,
            scratch: Vec::new(),
            calls: Vec::new(),
            free_slots: Vec::new(),
            next_serial: 0,
        })
    }

    /// Replaces the set of endpoints. Their order does not matter, and a repeated update changes nothing.
    ///
    /// # Errors
    /// A name occurs twice, or the weights are too large for the [strategy](Strategy). Then nothing changes.
    pub fn update(
        &mut self,
        endpoints: impl IntoIterator<Item = Endpoint>,
        now: Time,
    ) -> Result<(), ConfigError> {
        let endpoints = normalize(endpoints)?;
        let find = |entry: &Entry| endpoints.binary_search_by(|new| new.name.cmp(&entry.endpoint.name)).ok();
        let is_unchanged = |entry: &Entry| find(entry).is_some_and(|at| endpoints[at] == entry.endpoint);
        if endpoints.len() == self.entries.len() && self.entries.iter().all(is_unchanged) {
            return Ok(());
        }
        if self.config.strategy.has_exact_turns() {
            schedule::check(&endpoints)?;
        }
        let ring = (self.config.strategy == Strategy::Hash)
            .then(|| Placement::ring(endpoints.clone()))
            .transpose()?;

        // `positions[i]` becomes the index in `entries` of `endpoints[i]`. Endpoints that we already had keep
        // their order, and new ones are appended with higher ids, so `entries` stays sorted by id.
        let mut positions = alloc::vec![None; endpoints.len()];
        for entry in core::mem::take(&mut self.entries) {
            if let Some(at) = find(&entry) {
                positions[at] = Some(self.entries.len());
                self.entries.push(Entry { endpoint: endpoints[at].clone(), ..entry });
            } else if entry.in_flight > 0 {
                self.draining.insert(entry.id, Entry { is_eligible: false, ..entry });
            }
        }
        self.health.poll(now);
        let sum = self.entries.iter().fold(0, |sum: u64, entry| sum.saturating_add(entry.latency));
        let latency = sum.checked_div(self.entries.len() as u64).unwrap_or(INITIAL_LATENCY);
        let positions = positions
            .into_iter()
            .zip(endpoints)
            .map(|(at, new)| at.unwrap_or_else(|| self.add(new, latency)));
        let positions = positions.collect();
        self.ring = ring.map(|ring| Shared(Arc::new((ring, positions))));
        self.scratch.reserve(self.entries.len());
        self.health.update(self.entries.iter().map(|entry| (entry.id, entry.endpoint.priority)), now);
        self.adopt_eligible();
        Ok(())
    }

    /// Picks the endpoint of a call.
    ///
    /// # Errors
    /// [`Refusal`]. Bad health never causes one.
    #[inline]
    pub fn pick(&mut self, now: Time, choose: impl FnMut(u32) -> u32) -> Result<Token, Refusal> {
        self.pick_for(None, &[], now, choose)
    }

    /// Picks the endpoint of a call with a `key` for [`Strategy::Hash`]. The endpoints in `avoid`, such as those of earlier
    /// attempts, are picked last. If it names all eligible endpoints, the call goes to a healthy one of the best remaining
    /// priority: by its key, or else at random by weight. If it names all healthy endpoints, the call goes to an ejected one
    /// that is up and has not [hung](EndpointStatus::has_hung), chosen in the same way.
    ///
    /// An endpoint that has failed such a retry, and has not answered since, must not use up the last attempt of other calls.
    /// So if `avoid` names several attempts, it counts as avoided too, even after its ejection. The exception is that all eligible
    /// endpoints are dead: each has failed five calls in a row, or all its calls.
    ///
    /// # Errors
    /// As [`pick`](Self::pick).
    #[inline]
    pub fn pick_for(
        &mut self,
        key: Option<&[u8]>,
        avoid: &[EndpointId],
        now: Time,
        mut choose: impl FnMut(u32) -> u32,
    ) -> Result<Token, Refusal> {
        self.poll(now);
        if self.in_flight() >= self.config.max_in_flight {
            return Err(Refusal::Full);
        }
        let position = self.select(key, avoid, &mut choose).ok_or(Refusal::NoEndpoints)?;
        let entry = &mut self.entries[position];
        entry.in_flight += 1;
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.calls.push(None);
            self.calls.len() - 1
        });
        let token = Token { endpoint: entry.id, slot, serial: self.next_serial };
        self.next_serial = self.next_serial.wrapping_add(1);
        self.calls[slot] = Some(Call { token: token.clone(), position, began: self.health.now() });
        Ok(token)
    }

    /// Ends a call. Returns false, and changes nothing, if the token has ended before or was not issued here.
    #[inline]
    pub fn finish(&mut self, token: Token, outcome: Outcome, now: Time) -> bool {
        let slot = self.calls.get_mut(token.slot);
        let Some(call) = slot.and_then(|slot| slot.take_if(|call| call.token == token)) else { return false };
        self.free_slots.push(token.slot);
        self.poll(now);
        let has_not_moved = self.entries.get(call.position).is_some_and(|entry| entry.id == token.endpoint);
        match if has_not_moved { Some(call.position) } else { self.position(token.endpoint) } {
            Some(position) => self.record(position, outcome, &call),
            None => self.drain(token.endpoint),
        }
        true
    }

    /// Records an active health check. The check of a removed endpoint changes nothing.
    pub fn checked(&mut self, endpoint: EndpointId, passed: bool, now: Time) {
        if self.health.checked(endpoint, passed, now) {
            self.adopt_eligible();
        }
    }

    /// Ends the ejections and the failback delay that are due. Each pick does this; call it before [`status`](Self::status).
    #[inline]
    pub fn poll(&mut self, now: Time) {
        if self.health.poll(now) {
            self.adopt_eligible();
        }
    }

    /// The endpoint with this id, unless it was removed and has no calls.
    #[must_use]
    pub fn endpoint(&self, id: EndpointId) -> Option<&Endpoint> {
        let entry = self.position(id).map(|at| &self.entries[at]).or_else(|| self.draining.get(&id));
        entry.map(|entry| &entry.endpoint)
    }

    /// Whether the endpoint receives new calls.
    #[must_use]
    pub fn is_eligible(&self, id: EndpointId) -> bool {
        self.position(id).is_some_and(|at| self.entries[at].is_eligible)
    }

    /// The state of the current endpoints by id, and then of the draining ones.
    pub fn status(&self) -> impl Iterator<Item = EndpointStatus> {
        self.entries.iter().chain(self.draining.values()).map(|entry| EndpointStatus {
            id: entry.id,
            endpoint: entry.endpoint.clone(),
            in_flight: entry.in_flight,
            is_up: self.health.is_up(entry.id),
            is_ejected: self.health.is_ejected(entry.id),
            is_failing: self.position(entry.id).is_some_and(|at| self.health.is_failing_at(at)),
            has_hung: entry.has_hung,
            is_eligible: entry.is_eligible,
            is_draining: self.draining.contains_key(&entry.id),
        })
    }

    /// The number of tokens that have not ended.
    #[must_use]
    #[inline]
    pub fn in_flight(&self) -> u32 {
        u32::try_from(self.calls.len() - self.free_slots.len()).unwrap_or(u32::MAX)
    }

    fn position(&self, id: EndpointId) -> Option<usize> {
        self.entries.binary_search_by_key(&id, |entry| entry.id).ok()
    }

    /// Adds an endpoint with a new id and the initial `latency` estimate, and returns its index in `entries`.
    fn add(&mut self, endpoint: Endpoint, latency: u64) -> usize {
        let (id, sampled) = (self.next_id, self.health.now());
        self.next_id.0 += 1;
        let warm_at = Time::ZERO;
        self.entries.push(Entry {
            id,
            endpoint,
            in_flight: 0,
            is_eligible: false,
            warm_at,
            latency,
            sampled,
            rejections: 0,
            has_answered: false,
            failures: 0,
            ejected_from: 0,
            is_on_trial: false,
            has_failed_trial: false,
            has_hung: false,
        });
        self.entries.len() - 1
    }

    #[inline]
    fn record(&mut self, position: usize, outcome: Outcome, call: &Call) {
        let began = call.began;
        let (now, entry) = (self.health.now(), &mut self.entries[position]);
        entry.in_flight -= 1;
        entry.is_on_trial = false;
        let has_hung = || self.config.hang_after.is_some_and(|limit| now.since(began) >= limit);
        let outcome = if outcome == Outcome::Cancelled && has_hung() { Outcome::Failed } else { outcome };
        // Count a failure as taking at least `failure_latency`. Otherwise an endpoint that fails immediately
        // would look fast and attract more calls.
        let least = if outcome == Outcome::Failed { nanos(self.config.failure_latency) } else { 0 };
        let sample = (now.0 - began.0).max(least);
        // The duration of a cancelled call is only a lower bound on the latency, so it may raise the estimate
        // but not lower it.
        if outcome != Outcome::Cancelled || sample > entry.latency {
            let excess =
                decay(entry.latency.saturating_sub(sample), now.0 - entry.sampled.0, self.decay_rate);
            (entry.latency, entry.sampled) = (sample + excess, now);
        }
        match outcome {
            Outcome::Succeeded => entry.rejections = 0,
            Outcome::Rejected => entry.rejections = (entry.rejections + 1).min(SUSPICIOUS_REJECTIONS),
            Outcome::Failed | Outcome::Cancelled => {}
        }
        if outcome == Outcome::Failed {
            entry.failures = (entry.failures + 1).min(CONCLUSIVE_FAILURES);
            entry.has_hung = has_hung();
        } else if outcome != Outcome::Cancelled {
            entry.has_hung = false;
            entry.has_failed_trial = false;
            entry.failures = 0;
            entry.has_answered = true;
        }
        if outcome != Outcome::Cancelled && self.judge(position, outcome, call.token.serial) {
            self.adopt_eligible();
        }
    }

    /// Reports the outcome of call `serial` to `health`, which may eject the endpoint. If it is already
    /// ejected, only the success of a call that began after the ejection brings it back early. Returns
    /// whether the eligible endpoints have changed.
    #[inline]
    fn judge(&mut self, position: usize, outcome: Outcome, serial: u64) -> bool {
        let has_failed = outcome == Outcome::Failed;
        let entry = &mut self.entries[position];
        if self.health.is_ejected_at(position) {
            let is_trial = serial >= entry.ejected_from;
            entry.has_failed_trial |= is_trial && has_failed;
            let has_recovered = is_trial && outcome == Outcome::Succeeded;
            return has_recovered && self.health.end_ejection_at(position);
        }
        let changed = self.health.called_at(position, !has_failed);
        if has_failed && self.health.is_ejected_at(position) {
            entry.ejected_from = self.next_serial;
        }
        changed
    }

    fn drain(&mut self, id: EndpointId) {
        let Some(entry) = self.draining.get_mut(&id) else { return };
        entry.in_flight -= 1;
        if entry.in_flight == 0 {
            self.draining.remove(&id);
        }
    }

    /// Copies the set of eligible endpoints from `health`, and rebuilds the weights and the schedule for it.
    /// Endpoints that have just become eligible begin their slow start.
    fn adopt_eligible(&mut self) {
        // Skip the slow start if no endpoint was eligible before, because there are no others to take the
        // load meanwhile.
        let warm_at = if self.eligible.is_empty() {
            Time::ZERO
        } else {
            self.health.now().after(self.config.slow_start)
        };
        self.eligible.clear();
        for (position, (entry, is_eligible)) in
            self.entries.iter_mut().zip(self.health.eligibility()).enumerate()
        {
            if is_eligible && !entry.is_eligible {
                (entry.warm_at, self.all_warm_at) = (warm_at, warm_at);
                entry.has_answered = false;
            }
            entry.is_eligible = is_eligible;
            self.eligible.extend(is_eligible.then_some(position));
        }
        let weights = self.eligible.iter().map(|at| (*at, self.entries[*at].endpoint.weight));
        let shares = weights.clone().map(|(_, weight)| u64::from(weight));
        let is_weighted = shares.clone().min() != shares.clone().max();
        self.eligible_weight = 0;
        self.weight_sums.clear();
        for share in shares {
            self.eligible_weight += share;
            self.weight_sums.extend(is_weighted.then_some(self.eligible_weight));
        }
        if self.config.strategy.has_weighted_turns() {
            self.schedule = schedule::lay_out(weights);
        }
    }
}
