//! Detection of two processes that run under one id, usually from copies of one directory.
//!
//! The [origin](crate::machine::Machine::origin) of each message names the *run* (the epoch) of its sender. A
//! run *returns* if we receive a message from it after one from another run of the same node. Normally a
//! node's runs follow each other, so only a delayed message causes a return. With two processes under one id,
//! returns never stop, because the process that receives no replies keeps asking.
//!
//! We cannot know which process is the copy, and the changes of both are valid. So we only report the
//! problem.

use alloc::collections::VecDeque;
use core::mem::take;
use core::time::Duration;

use crate::time::Time;

/// We report a duplicate process each time one run has returned this many times (see the module header).
const REPORTED_RETURNS: u32 = 8;
/// Returns of one run within this time count as one, because delayed messages tend to arrive in bursts.
const BURST: Duration = Duration::from_secs(1);
const MAX_RUNS: usize = 16;

/// The runs (epochs) from which we have received messages of one peer, the most recent sender first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Runs {
    runs: VecDeque<Run>,
    /// Whether the latest message came from a known run other than the previous sender, and `count_return`
    /// has not counted that yet.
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
    /// Records that the run `id` has sent a message, and whether that is a return (see the module header).
    pub(super) fn note(&mut self, id: u64) {
        let position = self.runs.iter().position(|run| run.id == id);
        self.has_returned = position > Some(0);
        let known = position.and_then(|position| self.runs.remove(position));
        self.runs.push_front(known.unwrap_or(Run { id, returns: 0, counted_at: None }));
        self.runs.truncate(MAX_RUNS);
    }

    /// Counts the latest message if its run has returned (see the module header). Returns whether it is time
    /// to report a duplicate process.
    ///
    /// `clock` is called only for a return. So a model check in which no run returns does not have to explore
    /// the passing of time.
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
