//! The one peer of a failure detector, and the properties.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::routing::detector::{Config, Detector, Notice, Request};

use super::spec::{self, RoutingSpec};
use quorate_check::spec::{Property, ensure};

const PEER: NodeId = NodeId(1);
pub(super) const REQUESTS: [Request; 1] = [Request::Heartbeat(PEER)];

const PAUSE: &str = "after a pause no suspicion arises before heartbeats could arrive";
const SILENCE: &str = "only silence while the detector runs causes a suspicion";
const COMPLETE: &str = "a silent peer is suspected";
const NOTIFIED: &str = "each change of a suspicion is notified once";
pub(super) const ALWAYS: &[&str] = &[PAUSE, SILENCE, COMPLETE, NOTIFIED];

pub(super) fn sometimes() -> Property<RoutingSpec> {
    Property::sometimes("a peer is suspected after a pause", |world| {
        world.history().detector.is_suspected && world.history().detector.since_pause.is_some()
    })
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The time since the latest heartbeat, without pauses.
    silence: Option<Duration>,
    /// The time since the latest pause after that heartbeat.
    since_pause: Option<Duration>,
    /// The longest silence that a heartbeat has ended, which bounds the mean.
    longest: Duration,
    is_suspected: bool,
}

impl History {
    pub(super) fn observe(
        &mut self,
        config: &Config,
        request: Option<&spec::Request>,
        notices: &[&spec::Notice],
        after: &Detector,
        gap: Duration,
    ) -> Result<(), &'static str> {
        let interval = config.heartbeat_interval;
        if gap > interval {
            self.since_pause = Some(Duration::ZERO);
        } else {
            [&mut self.silence, &mut self.since_pause].into_iter().flatten().for_each(|time| *time += gap);
        }
        if request.is_some() {
            self.longest = self.longest.max(self.silence.unwrap_or_default());
            (self.silence, self.since_pause) = (Some(Duration::ZERO), None);
        }
        let (silence, threshold) = (self.silence.unwrap_or_default(), u32::from(config.threshold));
        let has_run_for = |time| self.since_pause.is_none_or(|since| since >= time);
        let is_suspected = after.is_suspected(PEER);
        if is_suspected && !self.is_suspected {
            ensure(has_run_for(2 * interval), PAUSE)?;
            ensure(silence * 10 >= interval * threshold * 23, SILENCE)?;
        }
        let bound = self.longest.max(interval) * 3;
        ensure(
            is_suspected || request.is_some() || silence < bound * threshold || !has_run_for(bound),
            COMPLETE,
        )?;
        let change = if is_suspected { Notice::Suspected(PEER) } else { Notice::Restored(PEER) };
        let change = (is_suspected != self.is_suspected).then_some(spec::Notice::Detector(change));
        self.is_suspected = is_suspected;
        ensure(notices.iter().copied().eq(&change), NOTIFIED)
    }
}
