//! A cache around the flights: a source with versions, an asynchronous storage, and callers that follow the documented steps.
//! Each access to the storage is an action of its own, so it may be delayed for any time.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::routing::flights::{Config, Flights, Notice, Request};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::spec::{self, RoutingSpec};
use quorate_check::spec::{Property, ensure};

pub use super::worlds::flights as protocol;

const CURRENT: &str = "no value from before a completed invalidation is stored or returned";
const NOT_STORED: &str = "a load from before an invalidation is not stored after it";
const NOT_JOINED: &str = "a load from before an invalidation is not joined after it";
const SINGLE: &str = "a key has one loader at a time";
const NOT_STRANDED: &str = "every waiter has a loader that can answer it";
const ANSWERED: &str = "each notice goes to a caller that awaits it";
const BOUNDED: &str = "nothing is retained without a caller";
const PAUSED: &str = "no refresh begins during the pause after a failed one";
const RESUMED: &str = "a refresh is refused only beside a flight or during a pause";
pub(super) const ALWAYS: &[&str] =
    &[CURRENT, NOT_STORED, NOT_JOINED, SINGLE, NOT_STRANDED, ANSWERED, BOUNDED, PAUSED, RESUMED];

pub(super) fn sometimes() -> Property<RoutingSpec> {
    Property::sometimes("a caller waits for the load of another", |world| {
        world.history().flights.callers.values().any(|caller| caller.phase == Phase::Waiting)
    })
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) keys: u8,
    pub(super) reads: u64,
    pub(super) invalidations: u64,
    /// Whether callers are cancelled, and loads fail.
    pub(super) cancels: bool,
    /// Whether a hit may be stale, and start a refresh.
    pub(super) refreshes: bool,
    #[serde(default)]
    pub(super) refresh_pause: Duration,
}

/// The result of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, arbitrary::Arbitrary)]
pub struct Value {
    version: u32,
    is_from_source: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    keys: [Key; 2],
    /// For each key, the time before which its refreshes must pause.
    paused_until: [Time; 2],
    /// The time from which no pause can remain.
    resumed_from: Time,
    callers: BTreeMap<RequestId, Caller>,
    reads: u64,
    invalidations: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    /// The version at the source. An invalidation begins with the next one.
    source: u32,
    /// The version of the latest completed invalidation.
    floor: u32,
    stored: Option<u32>,
    /// Counts the requests that detach the key's flight.
    epoch: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Caller {
    /// `None` for an invalidation of all keys.
    key: Option<u8>,
    phase: Phase,
    is_refresh: bool,
    /// The keys at the caller's first request.
    began: [Key; 2],
    /// When it became a loader, or began to write.
    since: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Missed,
    Hit,
    Waiting,
    Rereading,
    Loading(Value),
    Writing(u32),
    Written,
    Invalidating,
    Removing,
    Removed,
}

impl Caller {
    fn at(&self) -> usize {
        self.key.unwrap_or(0).into()
    }

    fn loads(&self) -> bool {
        matches!(self.phase, Phase::Rereading | Phase::Loading(_))
    }

    fn writes(&self) -> bool {
        matches!(self.phase, Phase::Writing(_) | Phase::Written)
    }

    /// Whether no invalidation came between the requests of the two.
    fn may_share(&self, other: &Self) -> bool {
        self.key == other.key && self.began[self.at()].epoch == other.began[self.at()].epoch
    }

    fn next_step(&self, id: RequestId) -> Option<spec::Request> {
        Some(spec::Request::Flights(match self.phase {
            Phase::Missed => Request::Get { id, key: self.key? },
            Phase::Hit => Request::Refresh { id, key: self.key? },
            Phase::Loading(value) => Request::Loaded { id, value, store: value.is_from_source },
            Phase::Written => Request::Stored(id),
            Phase::Removed => Request::Detach(self.key),
            Phase::Rereading | Phase::Writing(_) | Phase::Removing => return Some(spec::Request::Access(id)),
            Phase::Waiting | Phase::Invalidating => return None,
        }))
    }
}

impl History {
    fn next_id(&self) -> RequestId {
        RequestId(self.reads + self.invalidations)
    }

    pub(super) fn requests(&self, setup: &Setup) -> Vec<spec::Request> {
        let (mut steps, mut requests) = (Vec::new(), Vec::new());
        // Keeps long simulations from piling up callers.
        let has_room = self.callers.len() < 5;
        steps.extend(
            (0..setup.keys).filter(|_| has_room && self.reads < setup.reads).map(spec::Request::Read),
        );
        if has_room && self.invalidations < setup.invalidations {
            requests.extend([Some(0), None].map(|key| Request::Invalidate { id: self.next_id(), key }));
        }
        for (&id, caller) in &self.callers {
            steps.extend(caller.next_step(id));
            if caller.phase == Phase::Waiting {
                requests.push(Request::Poll(id));
            }
            if setup.cancels && (caller.phase == Phase::Waiting || caller.loads() || caller.writes()) {
                requests.push(Request::Cancel(id));
            }
            if let (true, Phase::Loading(value)) = (setup.cancels, caller.phase) {
                requests.push(Request::Loaded { id, value, store: false });
            }
        }
        steps.extend(requests.into_iter().map(spec::Request::Flights));
        steps
    }

    pub(super) fn next_step(&self) -> Option<spec::Request> {
        self.callers.iter().find_map(|(id, caller)| caller.next_step(*id))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.callers.is_empty()
    }

    pub(super) fn observe(
        &mut self,
        setup: &Setup,
        request: &spec::Request,
        notices: &[&spec::Notice],
        after: &Flights<u8, Value>,
        now: Time,
    ) -> Result<(), &'static str> {
        if let spec::Request::Flights(request) = request {
            self.check_pauses(setup, request, notices, now)?;
        }
        match request {
            spec::Request::Read(key) => {
                let phase =
                    if self.keys[usize::from(*key)].stored.is_some() { Phase::Hit } else { Phase::Missed };
                if setup.refreshes || phase == Phase::Missed {
                    self.add(Some(*key), phase);
                }
                self.reads += 1;
            }
            spec::Request::Access(id) => self.access(*id),
            spec::Request::Flights(request) => self.request(request),
            _ => {}
        }
        let is_timely = |caller: &Caller| now.since(caller.since) < setup.config.load_timeout;
        for notice in notices {
            let spec::Notice::Flights(notice) = notice else { continue };
            if let (Notice::Load(_), Some(next)) = (notice, self.callers.get(&notice.id())) {
                let mut rivals = self.callers.values().filter(|other| other.loads() || other.writes());
                ensure(!rivals.any(|other| other.may_share(next) && is_timely(other)), SINGLE)?;
            }
            self.notice(notice, now)?;
        }
        ensure(self.keys.iter().all(|key| key.stored.is_none_or(|version| version >= key.floor)), CURRENT)?;
        for (id, caller) in &self.callers {
            let has_polled = *request == spec::Request::Flights(Request::Poll(*id));
            let mut others = self.callers.values();
            let has_loader = match caller.phase {
                Phase::Waiting => {
                    others.any(|of| of.loads() && of.key == caller.key && (!has_polled || is_timely(of)))
                }
                Phase::Invalidating => others.any(Caller::writes),
                _ => true,
            };
            ensure(has_loader, NOT_STRANDED)?;
        }
        ensure(!self.is_idle() || after.is_idle(), BOUNDED)
    }

    /// Runs before the request changes the callers.
    fn check_pauses(
        &mut self,
        setup: &Setup,
        request: &Request<u8, Value>,
        notices: &[&spec::Notice],
        now: Time,
    ) -> Result<(), &'static str> {
        if setup.refresh_pause.is_zero() {
            return Ok(());
        }
        // While there is a flight, any request may end it and so begin a pause.
        if self.callers.values().any(|caller| caller.loads() || caller.writes()) {
            self.resumed_from = now.after(setup.refresh_pause);
        }
        match *request {
            Request::Refresh { id, key } if notices.contains(&&spec::Notice::Flights(Notice::Load(id))) => {
                ensure(now >= self.paused_until[usize::from(key)], PAUSED)?;
            }
            Request::Refresh { .. } => ensure(now < self.resumed_from, RESUMED)?,
            Request::Loaded { id, store: false, .. } => {
                let caller = self.callers.get(&id).ok_or(ANSWERED)?;
                let is_attached = caller.began[caller.at()].epoch == self.keys[caller.at()].epoch;
                if caller.is_refresh && is_attached && now.since(caller.since) < setup.config.load_timeout {
                    self.paused_until[caller.at()] = now.after(setup.refresh_pause);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add(&mut self, key: Option<u8>, phase: Phase) {
        self.callers.insert(
            self.next_id(),
            Caller {
                key,
                phase,
                is_refresh: phase == Phase::Hit,
                began: Default::default(),
                since: Time::ZERO,
            },
        );
    }

    fn affected(&mut self, key: Option<u8>) -> impl Iterator<Item = (usize, &mut Key)> {
        self.keys.iter_mut().enumerate().filter(move |(at, _)| key.is_none_or(|key| usize::from(key) == *at))
    }

    fn begin(&mut self, id: RequestId, phase: Phase) {
        let began = self.keys.map(|key| Key { stored: None, ..key });
        self.callers.entry(id).and_modify(|caller| (caller.phase, caller.began) = (phase, began));
    }

    fn request(&mut self, request: &Request<u8, Value>) {
        match *request {
            Request::Get { id, .. } | Request::Refresh { id, .. } => self.begin(id, Phase::Waiting),
            Request::Cancel(id) if self.callers.get(&id).is_some_and(Caller::writes) => {}
            Request::Cancel(id) | Request::Stored(id) => drop(self.callers.remove(&id)),
            Request::Invalidate { id, key } => {
                self.affected(key)
                    .for_each(|(_, key)| (key.source, key.epoch) = (key.source + 1, key.epoch + 1));
                self.add(key, Phase::Invalidating);
                self.begin(id, Phase::Invalidating);
                self.invalidations += 1;
            }
            Request::Detach(key) => {
                let ends = self
                    .callers
                    .iter()
                    .find(|(_, caller)| caller.phase == Phase::Removed && caller.key == key);
                let Some((&id, &Caller { began, .. })) = ends else { return };
                self.callers.remove(&id);
                self.affected(key).for_each(|(at, key)| {
                    (key.floor, key.epoch) = (key.floor.max(began[at].source), key.epoch + 1);
                });
            }
            _ => {}
        }
    }

    /// A load reads the source as early as possible, which gives the oldest value. A refresh always loads.
    fn access(&mut self, id: RequestId) {
        let Some(mut caller) = self.callers.get(&id).copied() else { return };
        let key = &mut self.keys[caller.at()];
        caller.phase = match caller.phase {
            Phase::Rereading => {
                let found = key.stored.filter(|_| !caller.is_refresh);
                Phase::Loading(Value {
                    version: found.unwrap_or(key.source),
                    is_from_source: found.is_none(),
                })
            }
            Phase::Writing(version) => {
                key.stored = Some(version);
                Phase::Written
            }
            _ => {
                self.affected(caller.key).for_each(|(_, key)| key.stored = None);
                Phase::Removed
            }
        };
        self.callers.insert(id, caller);
    }

    fn notice(&mut self, notice: &Notice<Value>, now: Time) -> Result<(), &'static str> {
        let caller = self.callers.remove(&notice.id()).ok_or(ANSWERED)?;
        let began = caller.began[caller.at()];
        let phase = match (notice, caller.phase) {
            (Notice::Load(_), Phase::Waiting) => Phase::Rereading,
            (Notice::Store(_), Phase::Loading(value)) => {
                ensure(value.version == self.keys[caller.at()].source, NOT_STORED)?;
                Phase::Writing(value.version)
            }
            (Notice::Invalidated(_), Phase::Invalidating) => Phase::Removing,
            (&Notice::Answer(_, value), Phase::Waiting) | (Notice::Discard(_), Phase::Loading(value)) => {
                ensure(!value.is_from_source || value.version >= began.source, NOT_JOINED)?;
                return ensure(value.version >= began.floor, CURRENT);
            }
            (Notice::Refused(_), Phase::Waiting) => return ensure(caller.is_refresh, ANSWERED),
            _ => return Err(ANSWERED),
        };
        self.callers.insert(notice.id(), Caller { phase, since: now, ..caller });
        Ok(())
    }
}
