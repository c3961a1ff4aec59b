//! Single-flight loading for a cache: one load for each missing key, however many callers request it. This prevents cache
//! stampedes. The storage is yours; `driver::routing::Cache` (feature `tokio`) runs this protocol for you.
//!
//! ```
//! use quorate::id::RequestId;
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::routing::flights::{Config, Flights, Notice, Request};
//! use quorate::time::Time;
//!
//! let (mut flights, mut notices) = (Flights::new(Config::default())?, Vec::new());
//! let [first, second] = [1, 2].map(RequestId);
//! for request in [
//!     Request::Get { id: first, key: "motd" },
//!     Request::Get { id: second, key: "motd" },
//!     Request::Loaded { id: first, value: "hello", store: true },
//! ] {
//!     let effects;
//!     (flights, effects) = flights.stepped(Input::Request(request), Time::ZERO, &[]);
//!     notices.extend(effects.into_iter().filter_map(|effect| match effect {
//!         Effect::Notify { notice, .. } => Some(notice),
//!         _ => None,
//!     }));
//! }
//! assert_eq!(notices, [Notice::Load(first), Notice::Answer(second, "hello"), Notice::Store(first)]);
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! # To read a key
//! 1. Read the storage, and pass the [`Entry`] to [`Config::freshness`]. A hit does not involve the machine.
//! 2. After a miss, request [`Get`](Request::Get). One caller becomes the *loader* of a *flight*, and the others wait.
//! 3. After [`Notice::Load`], **read the storage again**: another flight may have stored the key since step 1. Otherwise load
//!    from the source. Request [`Loaded`](Request::Loaded).
//! 4. Write to the storage only after [`Notice::Store`]. Request [`Stored`](Request::Stored) once the write can no longer land.
//!    If a refresh has a result that must not be cached, its write is the removal of the old entry.
//!
//! # To invalidate a key
//! 1. Request [`Invalidate`](Request::Invalidate). Flights that have begun are no longer joined, and no longer permitted to store.
//! 2. Wait for [`Notice::Invalidated`], which follows the writes that were permitted before. Remove the key from the storage.
//! 3. Request [`Detach`](Request::Detach): a flight that began since step 1 may have read the old entry.
//!
//! After step 3, no new caller receives a value whose load began before step 1. The machine has no generation counters: it
//! retains nothing about a key without a flight, except for the [pause](Flights::set_refresh_pause) after a failed refresh.
//!
//! # Loaders that fail
//! If a loader is [cancelled](Request::Cancel) or exceeds [`Config::load_timeout`], the waiter with the lowest id replaces it. The
//! others continue to wait. An error of the source is a value, which all waiters receive and which is not stored.

mod entry;
mod pauses;

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::config::ConfigError;
use crate::id::RequestId;
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::Time;

use super::SteadyClock;
use pauses::Pauses;

pub use entry::{Config, Entry, Freshness};

/// A request to [`Flights`]. Each caller uses a new id, higher than those before.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Request<K, V> {
    /// The key is missing. The reply is [`Notice::Load`], [`Notice::Answer`] or [`Notice::Refused`].
    Get {
        /// The caller.
        id: RequestId,
        /// The key.
        key: K,
    },
    /// As `Get`, for a caller that has a stale value and does not wait. It is refused if the key has a flight, and
    /// during a [pause](Flights::set_refresh_pause).
    Refresh {
        /// The caller.
        id: RequestId,
        /// The key.
        key: K,
    },
    /// A load has ended. The reply is [`Notice::Store`] or [`Notice::Discard`].
    Loaded {
        /// The loader.
        id: RequestId,
        /// The result, for the waiters.
        value: V,
        /// Whether the result should be stored.
        store: bool,
    },
    /// The write that [`Notice::Store`] permitted has ended, with or without success.
    Stored(RequestId),
    /// A caller has gone, and receives no reply. A write cannot be cancelled, because it might still land.
    Cancel(RequestId),
    /// A waiter has waited for [`Config::load_timeout`]. Replaces its loader if that is overdue.
    Poll(RequestId),
    /// Detaches flights, and waits for their writes. The reply is [`Notice::Invalidated`] or [`Notice::Refused`].
    Invalidate {
        /// Correlates the reply.
        id: RequestId,
        /// The key; `None` for all.
        key: Option<K>,
    },
    /// Detaches the flight of a key, or all flights: they are no longer joined, and no longer permitted to store.
    Detach(Option<K>),
}

/// A notice from [`Flights`] to one caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Notice<V> {
    /// This caller is the loader.
    Load(RequestId),
    /// The result of another caller's load.
    Answer(RequestId, V),
    /// The loader may write its result to the storage, and must then request [`Request::Stored`].
    Store(RequestId),
    /// The loader may use its result, but must not store it.
    Discard(RequestId),
    /// No earlier load of the key can reach the storage any more.
    Invalidated(RequestId),
    /// There are [`Config::max_callers`], the id is in use, or the refresh is unnecessary or must pause.
    Refused(RequestId),
}

impl<V> Notice<V> {
    /// The caller that this notice is for.
    #[must_use]
    pub const fn id(&self) -> RequestId {
        let (Self::Load(id)
        | Self::Answer(id, _)
        | Self::Store(id)
        | Self::Discard(id)
        | Self::Invalidated(id)
        | Self::Refused(id)) = self;
        *id
    }
}

/// The loads in progress, for keys `K` with results `V`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Flights<K, V> {
    config: Config,
    clock: SteadyClock,
    flights: BTreeMap<FlightId, Flight<K, V>>,
    /// For each key, the flight (load in progress) that new callers join. A flight that is not listed here is
    /// *detached*: it still answers its waiters, but gains no new ones and may no longer start a write to the
    /// storage.
    attached: BTreeMap<K, FlightId>,
    /// Maps each caller, whether it is loading or waiting, to its flight.
    callers: BTreeMap<RequestId, FlightId>,
    /// For each pending invalidation, the flights whose writes to the storage it still waits for. No set is
    /// empty.
    invalidations: BTreeMap<RequestId, BTreeSet<FlightId>>,
    /// The flights that have loaded their value and are writing it to the storage. These are exactly the
    /// flights whose `value` is set.
    writing: BTreeSet<FlightId>,
    next_flight: FlightId,
    pauses: Pauses<K>,
    refresh_pause: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct FlightId(u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Flight<K, V> {
    key: K,
    loader: RequestId,
    waiters: BTreeSet<RequestId>,
    /// When the current load, or the write that follows it, counts as overdue (see `expire`).
    deadline: Time,
    /// The loaded value, kept while it is being written to the storage. Callers that arrive meanwhile get it
    /// immediately.
    value: Option<V>,
    /// Whether the flight was started by `Request::Refresh` rather than by a miss.
    is_refresh: bool,
}

impl<K: Ord + Clone, V: Clone> Flights<K, V> {
    /// Creates the machine.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        config.validate()?;
        Ok(Self {
            config,
            clock: SteadyClock::default(),
            flights: BTreeMap::new(),
            attached: BTreeMap::new(),
            callers: BTreeMap::new(),
            invalidations: BTreeMap::new(),
            writing: BTreeSet::new(),
            next_flight: FlightId(0),
            pauses: Pauses::new(),
            refresh_pause: Duration::from_secs(1),
        })
    }

    /// Sets for how long a key is not refreshed after a refresh that stored nothing, and ends the current pauses. Default: 1 second.
    ///
    /// Without a pause, each read of a stale value would call the failing source. A miss always loads. At most
    /// [`Config::max_callers`] keys pause at once.
    pub fn set_refresh_pause(&mut self, pause: Duration) {
        self.refresh_pause = pause;
        self.pauses = Pauses::new();
    }

    /// Whether there is no load, write or invalidation. Then the machine retains nothing but the pauses of refreshes.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.flights.len()
            + self.attached.len()
            + self.callers.len()
            + self.invalidations.len()
            + self.writing.len()
            == 0
    }

    fn deadline(&self) -> Time {
        self.clock.now.after(self.config.load_timeout)
    }

    fn get(&mut self, id: RequestId, key: K, waits: bool, cx: &mut impl Context<Self>) {
        if let Some(&flight) = self.attached.get(&key) {
            self.expire(flight, cx);
        }
        let is_refused = self.callers.len() >= self.config.max_callers || self.callers.contains_key(&id);
        match self.attached.get(&key).and_then(|at| Some((*at, self.flights.get_mut(at)?))) {
            Some(_) if !waits => cx.notify(Notice::Refused(id)),
            _ if is_refused => cx.notify(Notice::Refused(id)),
            Some((_, Flight { value: Some(value), .. })) => cx.notify(Notice::Answer(id, value.clone())),
            Some((at, flight)) => {
                flight.waiters.insert(id);
                self.callers.insert(id, at);
            }
            None if !waits && self.pauses.contains(&key) => cx.notify(Notice::Refused(id)),
            None => {
                let (at, deadline) = (self.next_flight, self.deadline());
                self.next_flight.0 = at.0.wrapping_add(1);
                self.attached.insert(key.clone(), at);
                let waiters = BTreeSet::new();
                let flight = Flight { key, loader: id, waiters, deadline, value: None, is_refresh: !waits };
                self.flights.insert(at, flight);
                self.callers.insert(id, at);
                cx.notify(Notice::Load(id));
            }
        }
    }

    /// The flight that caller `id` is loading, provided that it is in the expected phase: writing the value
    /// if `is_writing`, and still loading otherwise.
    fn led_by(&self, id: RequestId, is_writing: bool) -> Option<FlightId> {
        let at = *self.callers.get(&id)?;
        self.flights
            .get(&at)
            .filter(|flight| flight.loader == id && flight.value.is_some() == is_writing)
            .map(|_| at)
    }

    fn loaded(&mut self, id: RequestId, value: V, store: bool, cx: &mut impl Context<Self>) {
        let deadline = self.deadline();
        let Some((at, flight)) = self.led_by(id, false).and_then(|at| Some((at, self.flights.get_mut(&at)?)))
        else {
            return cx.notify(Notice::Discard(id));
        };
        for waiter in core::mem::take(&mut flight.waiters) {
            self.callers.remove(&waiter);
            cx.notify(Notice::Answer(waiter, value.clone()));
        }
        // Only an attached flight may store its value. If an invalidation has detached it, the value may have
        // been read before the source changed, and storing it would undo the invalidation.
        if store && self.attached.get(&flight.key) == Some(&at) {
            (flight.value, flight.deadline) = (Some(value), deadline);
            self.writing.insert(at);
            cx.notify(Notice::Store(id));
        } else {
            self.end(at);
            cx.notify(Notice::Discard(id));
        }
    }

    fn stored(&mut self, id: RequestId, cx: &mut impl Context<Self>) {
        let Some(at) = self.led_by(id, true) else { return };
        self.end(at);
        self.writing.remove(&at);
        self.invalidations.retain(|id, writes| {
            if writes.remove(&at) && writes.is_empty() {
                cx.notify(Notice::Invalidated(*id));
            }
            !writes.is_empty()
        });
    }

    fn cancel(&mut self, id: RequestId, cx: &mut impl Context<Self>) {
        self.invalidations.remove(&id);
        if let Some(at) = self.led_by(id, false) {
            self.hand_over(at, cx);
        } else if let Some(flight) = self.callers.get(&id).and_then(|at| self.flights.get_mut(at))
            && flight.waiters.remove(&id)
        {
            self.callers.remove(&id);
        }
    }

    /// Handles flight `at` if it has passed its deadline. A load is handed to the next waiter. A write cannot
    /// be cancelled, so we detach its key instead; otherwise a hung write would serve its value to new
    /// callers forever.
    fn expire(&mut self, at: FlightId, cx: &mut impl Context<Self>) {
        match self.flights.get(&at).filter(|flight| flight.deadline <= self.clock.now) {
            Some(Flight { value: None, .. }) => self.hand_over(at, cx),
            Some(flight) => drop(self.attached.remove(&flight.key)),
            None => {}
        }
    }

    fn hand_over(&mut self, at: FlightId, cx: &mut impl Context<Self>) {
        let deadline = self.deadline();
        let Some(flight) = self.flights.get_mut(&at) else { return };
        let Some(next) = flight.waiters.pop_first() else { return self.end(at) };
        self.callers.remove(&flight.loader);
        (flight.loader, flight.deadline) = (next, deadline);
        cx.notify(Notice::Load(next));
    }

    /// Removes flight `at`, which must have no waiters left. If it was a refresh that stored nothing,
    /// refreshes of its key are paused for a while.
    fn end(&mut self, at: FlightId) {
        let Some(flight) = self.flights.remove(&at) else { return };
        self.callers.remove(&flight.loader);
        if self.attached.get(&flight.key) == Some(&at) {
            self.attached.remove(&flight.key);
            if flight.is_refresh && flight.value.is_none() {
                self.pause(flight.key);
            }
        }
    }

    fn pause(&mut self, key: K) {
        let end = self.clock.now.after(self.refresh_pause);
        if end > self.clock.now {
            self.pauses.begin(key, end, self.config.max_callers);
        }
    }

    fn detach(&mut self, key: Option<&K>) {
        match key {
            Some(key) => drop(self.attached.remove(key)),
            None => self.attached.clear(),
        }
    }

    fn invalidate(&mut self, id: RequestId, key: Option<&K>, cx: &mut impl Context<Self>) {
        self.detach(key);
        // Wait for every write of this key, not only the attached flight's. A write that was detached earlier
        // could still land after the caller has removed the key.
        let is_affected =
            |at: &FlightId| key.is_none() || self.flights.get(at).map(|flight| &flight.key) == key;
        let writes: BTreeSet<_> = self.writing.iter().copied().filter(is_affected).collect();
        if writes.is_empty() {
            cx.notify(Notice::Invalidated(id));
        } else if self.invalidations.len() >= self.config.max_callers || self.invalidations.contains_key(&id)
        {
            cx.notify(Notice::Refused(id));
        } else {
            self.invalidations.insert(id, writes);
        }
    }
}

impl<K: Ord + Clone, V: Clone> Machine for Flights<K, V> {
    type Config = Config;
    type Message = Never;
    type Timer = Never;
    type Request = Request<K, V>;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice<V>;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let Input::Request(request) = input else { return };
        self.clock.advance(cx.now());
        self.pauses.expire(self.clock.now);
        match request {
            Request::Get { id, key } => self.get(id, key, true, cx),
            Request::Refresh { id, key } => self.get(id, key, false, cx),
            Request::Loaded { id, value, store } => self.loaded(id, value, store, cx),
            Request::Stored(id) => self.stored(id, cx),
            Request::Cancel(id) => self.cancel(id, cx),
            Request::Poll(id) => {
                if let Some(&at) = self.callers.get(&id).filter(|at| !self.writing.contains(at)) {
                    self.expire(at, cx);
                }
            }
            Request::Invalidate { id, key } => self.invalidate(id, key.as_ref(), cx),
            Request::Detach(key) => self.detach(key.as_ref()),
        }
    }
}

recover_as_new!(Flights<K, V>, K: Ord + Clone, V: Clone);
