//! Detection of two processes that run under one id, usually from copies of one directory.
//!
//! The [origin](crate::machine::Machine::origin) of each message names the run of its sender. The runs of one node follow each other, so a
//! run *returns* after another one only through a late message. Copies alternate for ever: the one that receives nothing keeps asking.
//!
//! A peer cannot know which process is the copy, and the changes of both are valid. So it only reports them.

use alloc::collections::VecDeque;
use core::mem::take;
use core::time::Duration;

use crate::time::Time;

/// So many returns of one run are reported.
const REPORTED_RETURNS: u32 = 8;
/// Returns within this time count as one, since late messages arrive in bursts.
const BURST: Duration = Duration::from_secs(1);
const MAX_RUNS: usize = 16;

/// The runs of one peer. The sender of its latest message is first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Runs {
    runs: VecDeque<Run>,
    /// Whether the latest message is a return that is not counted yet.
    has_returned: bool,
}
crate::id::no_nodes_inside!(Runs);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Run {
    id: u64,
    returns: u32,
    counted_at: Option<Time>,
}

impl Runs {
    /// Notes the run that has sent a message.
    pub(super) fn note(&mut self, id: u64) {
        let position = self.runs.iter().position(|run| run.id == id);
        self.has_returned = position > Some(0);
        let known = position.and_then(|position| self.runs.remove(position));
        self.runs.push_front(known.unwrap_or(Run { id, returns: 0, counted_at: None }));
        self.runs.truncate(MAX_RUNS);
    }

    /// Counts the latest message if it is a return. Returns whether a report is due.
    ///
    /// Only a return reads the clock, so that a model check without one needs no ticks.
    pub(super) fn count_return(&mut self, clock: impl FnOnce() -> Time) -> bool {
        let Some(run) = self.runs.front_mut() else { return false };
        if !take(&mut self.has_returned) {
            return false;
        }
        let now = clock();
        if run.counted_at.is_some_and(|at| now.since(at) < BURST) {
            return false;
        }
        run.counted_at = Some(now);
        run.returns = (run.returns + 1) % REPORTED_RETURNS;
        run.returns == 0
    }
}
