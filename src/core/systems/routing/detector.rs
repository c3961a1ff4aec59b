//! The phi accrual failure detector (Hayashibara et al. 2004): suspects a peer whose heartbeats are overdue, relative to their
//! past intervals.
//!
//! ```
//! use core::time::Duration;
//! use quorate::id::NodeId;
//! use quorate::machine::{Input, Machine};
//! use quorate::routing::detector::{Config, Detector, Request};
//! use quorate::time::Time;
//!
//! let (peer, second) = (NodeId(2), |seconds| Time::ZERO.after(Duration::from_secs(seconds)));
//! let detector = Detector::new(Config::default())?;
//! let (mut detector, _) = detector.stepped(Input::Request(Request::Heartbeat(peer)), second(0), &[]);
//!
//! // This process was stopped for a minute, which says nothing about the peer.
//! (detector, _) = detector.stepped(Input::Timer(()), second(60), &[]);
//! assert!(!detector.is_suspected(peer));
//! for now in 61..80 {
//!     (detector, _) = detector.stepped(Input::Timer(()), second(now), &[]);
//! }
//! assert!(detector.is_suspected(peer));
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```
//!
//! The suspicion *phi* is `-log10` of the probability that a live peer is silent for so long. Intervals are modelled as
//! exponentially distributed, as in Cassandra. So phi grows by 1 for each 2.3 mean intervals of silence.
//!
//! **Own pauses.** The timer expires twice in each heartbeat interval. A gap of more than one interval between two steps is a
//! pause of this process. It does not count as silence. After it, no new suspicion arises for two mean intervals of the peer,
//! because heartbeats may be waiting in a queue. Earlier suspicions remain.
//!
//! A suspicion may be wrong, and fences nothing.

use alloc::collections::BTreeMap;
use core::time::Duration;

use super::SteadyClock;
use crate::config::{ConfigError, require};
use crate::id::NodeId;
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::time::{Delay, Time, nanos};

/// `1000 * log10(e)`: how much phi grows, in thousandths, during one mean heartbeat interval of silence.
const MILLI_PHI_PER_INTERVAL: u128 = 434;

/// How soon a detector suspects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub struct Config {
    /// The interval at which peers send heartbeats; at least 2 ns. A burst of heartbeats cannot lower a peer's mean below this.
    /// Default: 1 second.
    #[cfg_attr(feature = "serde", serde(deserialize_with = "crate::time::text::duration"))]
    pub heartbeat_interval: Duration,
    /// The phi at which a peer is suspected; above 0. Default: 8.
    pub threshold: u8,
    /// The most peers; above 0. Default: 4,096.
    pub max_peers: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self { heartbeat_interval: Duration::from_secs(1), threshold: 8, max_peers: 4096 }
    }
}

/// A request to a [`Detector`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum Request {
    /// A heartbeat has arrived. The first one adds the peer, so pass one for each peer that you expect.
    Heartbeat(NodeId),
    /// Removes a peer.
    Forget(NodeId),
}

/// A notice from a [`Detector`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub enum Notice {
    /// The peer's phi has reached the threshold.
    Suspected(NodeId),
    /// A suspected peer has sent a heartbeat.
    Restored(NodeId),
    /// The peer was not added, because there are [`Config::max_peers`].
    Refused(NodeId),
}

/// The failure detector of one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Detector {
    config: Config,
    clock: SteadyClock,
    peers: BTreeMap<NodeId, Peer>,
}

/// What we know about one peer's heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Peer {
    /// The moving average of the intervals between its heartbeats, in nanoseconds.
    mean: u64,
    /// When its latest heartbeat arrived. If our own process pauses, this is moved forward by the length of
    /// the pause, so that the pause does not count as silence.
    heard: Time,
    /// When our own process last resumed from a pause, if that was after the latest heartbeat.
    resumed: Option<Time>,
    is_suspected: bool,
}

impl Peer {
    fn milli_phi(&self, now: Time) -> u64 {
        let phi = now.since(self.heard).as_nanos() * MILLI_PHI_PER_INTERVAL / u128::from(self.mean);
        u64::try_from(phi).unwrap_or(u64::MAX)
    }
}

impl Detector {
    /// Creates a detector without peers.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let interval = config.heartbeat_interval;
        require!(nanos(interval) >= 2, "heartbeat_interval", "is {interval:?}: it must be at least 2ns");
        require!(config.threshold > 0, "threshold", "is 0: every peer would be suspected");
        require!(config.max_peers > 0, "max_peers", "is 0: no peer could be added");
        Ok(Self { config, clock: SteadyClock::default(), peers: BTreeMap::new() })
    }

    /// Whether the peer is suspected.
    #[must_use]
    pub fn is_suspected(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|peer| peer.is_suspected)
    }

    /// The peer's phi at the latest step, in thousandths; `None` for an unknown peer.
    #[must_use]
    pub fn milli_phi(&self, peer: NodeId) -> Option<u64> {
        self.peers.get(&peer).map(|peer| peer.milli_phi(self.clock.now))
    }

    /// Advances the clock to `reading`. If more than a heartbeat interval has passed since the last step, our
    /// own process was paused, and we don't hold that time against the peers. This runs for every input,
    /// since any could be the first after a pause.
    fn advance(&mut self, reading: Time) -> Time {
        let before = self.clock.now;
        let now = self.clock.advance(reading);
        if now.since(before) > self.config.heartbeat_interval {
            for peer in self.peers.values_mut() {
                peer.heard = peer.heard.after(now.since(before));
                peer.resumed = Some(now);
            }
        }
        now
    }

    fn heartbeat(&mut self, id: NodeId, now: Time, cx: &mut impl Context<Self>) {
        let floor = nanos(self.config.heartbeat_interval);
        let mean = match self.peers.get(&id) {
            None if self.peers.len() >= self.config.max_peers => return cx.notify(Notice::Refused(id)),
            None => floor,
            // If the peer was suspected, or our process was paused, the gap since the last heartbeat is not a
            // normal interval. Keep it out of the mean.
            Some(peer) if peer.is_suspected => {
                cx.notify(Notice::Restored(id));
                peer.mean
            }
            Some(peer) if peer.resumed.is_some() => peer.mean,
            Some(peer) => (peer.mean - peer.mean / 16).saturating_add(nanos(now.since(peer.heard)) / 16),
        };
        self.peers.insert(id, Peer { mean: mean.max(floor), heard: now, resumed: None, is_suspected: false });
    }

    fn suspect(&mut self, now: Time, cx: &mut impl Context<Self>) {
        for (id, peer) in self.peers.iter_mut().filter(|(_, peer)| !peer.is_suspected) {
            let had_time = peer.resumed.is_none_or(|resumed| nanos(now.since(resumed)) / 2 >= peer.mean);
            if had_time && peer.milli_phi(now) >= u64::from(self.config.threshold) * 1000 {
                peer.is_suspected = true;
                cx.notify(Notice::Suspected(*id));
            }
        }
    }
}

impl Machine for Detector {
    type Config = Config;
    type Message = Never;
    type Timer = ();
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let now = self.advance(cx.now());
        match input {
            Input::Start | Input::Timer(()) => {
                self.suspect(now, cx);
                cx.set_timer((), Delay::exactly(self.config.heartbeat_interval / 2));
            }
            Input::Request(Request::Heartbeat(peer)) => self.heartbeat(peer, now, cx),
            Input::Request(Request::Forget(peer)) => drop(self.peers.remove(&peer)),
            Input::Message { .. } | Input::Loaded { .. } => {}
        }
    }
}

recover_as_new!(Detector);
