//! Retries a call to the leader of the map. We may not know who that is, so each *round* tries the known
//! nodes one after another.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::{Contacts, Error, Failure, MapCall, Timing};
use crate::id::NodeId;
use crate::replicated::client::attempts::Attempts;
use crate::replicated::client::schedule::{RetrySchedule, RetryTiming};
use crate::replicated::{self, Cause};
use crate::sharding::Layout;
use crate::time::Time;

/// The retry state of one call to the map. A retry can make the call run twice, which is safe because the map
/// validates each change against its current layout.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapAttempts {
    attempts: Attempts,
    schedule: RetrySchedule,
    is_heartbeat: bool,
    /// The nodes that we have already asked in this round.
    asked: BTreeSet<NodeId>,
    /// How often the timeout of an attempt has doubled.
    timeouts: u32,
    /// Whether a heartbeat has timed out in this round.
    is_late: bool,
}

/// What a call to the map needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MapStep {
    /// Send one attempt. Do not retransmit it: to retry, call `next` again.
    Ask { node: NodeId, timeout: Duration },
    /// A round has found no leader. Wait before the next one.
    Pause(Duration),
}

impl MapAttempts {
    pub fn new(call: &MapCall, timing: &Timing, now: Time) -> Self {
        let pause = timing.heartbeat_interval / 5;
        Self {
            attempts: Attempts::idempotent().at_any_node(),
            schedule: RetrySchedule::new(
                RetryTiming::new(timing.request_timeout).with_pauses(pause, pause),
                now,
            ),
            is_heartbeat: matches!(call, MapCall::Follow { .. }),
            asked: BTreeSet::new(),
            timeouts: 0,
            is_late: false,
        }
    }

    /// Returns the next step of the call. An error is final.
    pub fn next(
        &mut self,
        contacts: &mut Contacts,
        layout: &Layout,
        timing: &Timing,
        now: Time,
    ) -> Result<MapStep, Error> {
        let pause = self.schedule.next_pause(now).ok_or_else(|| self.give_up(Cause::TimedOut))?;
        let Some(node) = contacts.next_for_map(layout, &self.asked) else {
            // The round is over. Other calls double their timeout after each attempt that times out, but a
            // heartbeat does so only here: one dead node must not slow down the search for the leader, yet a
            // large layout may need more time to arrive.
            self.timeouts = self.timeouts.saturating_add(core::mem::take(&mut self.is_late).into());
            self.asked.clear();
            return Ok(MapStep::Pause(pause));
        };
        self.asked.insert(node);
        Ok(MapStep::Ask {
            node,
            timeout: timing.attempt_timeout(self.timeouts).min(self.schedule.time_left(now)),
        })
    }

    /// Handles a failed attempt. Returns the final error if a retry cannot help.
    pub fn on_failure(&mut self, failure: &Failure) -> Result<(), Error> {
        let error = match failure {
            Failure::NotLeader(_) => return Ok(()),
            Failure::AnswerNotSent => return Err(Error::AnswerNotSent),
            Failure::Replica(error) => *error,
        };
        match error {
            replicated::Error::NotApplied(_) => {}
            replicated::Error::Unknown(_) if self.is_heartbeat => self.is_late = true,
            replicated::Error::Unknown(_) => self.timeouts = self.timeouts.saturating_add(1),
        }
        Ok(self.attempts.on_failure(error)?)
    }

    /// Whether a failed attempt may have run.
    pub const fn is_in_doubt(&self) -> bool {
        self.attempts.is_in_doubt()
    }

    /// The error to return if the call is aborted between two attempts, for example because this node stops.
    pub fn give_up(&self, cause: Cause) -> Error {
        self.attempts.give_up(cause).into()
    }
}
