//! The limits of an engine.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Plan, Refusal, Workflow};
use crate::config::{ConfigError, require, tuning};
use crate::id::ClusterId;
use crate::saga::{StepSet, Version};
use crate::shared::Shared;

/// The longest key, in bytes.
pub const MAX_KEY_BYTES: usize = 1024;
/// The longest name or retained error message, in bytes.
pub const MAX_NAME_BYTES: usize = 256;

/// The most expanded plans that `RunPlans` caches. When the cache is full, it is cleared.
const MAX_RUN_PLANS: usize = 1024;

/// An engine and its configuration.
pub type Member = crate::config::Member<Config>;

/// The configuration of an engine. See [`Config::new`] for the defaults.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Config {
    /// The cluster. Recovery refuses durable state of another cluster.
    pub cluster: ClusterId,
    /// The plans that can run. No two have the same name and version.
    pub plans: Vec<Plan>,
    /// A part of the idempotency keys of new sagas, so that another store, or a restored copy of this one,
    /// issues different keys. A [node](crate::node) mixes its seed into it, so any value will do there. If you
    /// recover the engine yourself, generate a new random number for each start.
    pub nonce: u64,
    /// How long a saga and its key are retained after its end.
    pub retention: Duration,
    /// The most sagas outside the archive: open ones, and ended ones that wait for a block. At this limit new sagas are refused,
    /// except for children, so that an accepted parent can finish. Allow memory for the children that open parents have yet to start.
    pub max_sagas: usize,
    /// New sagas, other than children and held ones, are refused while the archive of ended sagas has this many bytes. It is in memory and on disk. A saga takes its
    /// key, its input, its results and its errors, and about 100 bytes more.
    ///
    /// That figure is for three steps. Each further step adds 6 bytes, and sagas that differ in their items or retries pack less
    /// densely. The default of 256 MiB sustains this many sagas a second:
    ///
    /// | retention | 150 bytes: a UUID, and numbers as values | 300 bytes | 2,000 bytes |
    /// |---|--:|--:|--:|
    /// | 15 minutes | 1,988 | 994 | 149 |
    /// | an hour | 497 | 248 | 37 |
    /// | a day | 20 | 10 | 1.5 |
    /// | a week | 2.9 | 1.4 | 0.2 |
    pub max_archive_bytes: usize,
    /// Ended sagas move to the archive once there are this many. At 0 they never do, and releases without an archive can open the
    /// store. On Raft, the archive begins at level 2.
    pub(crate) sagas_per_block: usize,
    /// The most bytes of one saga's input, results and signals together. Under `driver::sagas`, a value counts at most with
    /// its size in postcard, if postcard can hold it.
    ///
    /// On Raft, these values must also fit into one command, beside the key, the names, 64 bytes for each step and about 500 more.
    /// Errors are shortened to the room that remains.
    pub max_saga_bytes: usize,
    /// The most concurrent calls. The steps of all plans take turns. A step without a
    /// [`concurrency`](super::PlanStep::concurrency) may use half of the slots that the other steps leave
    /// free.
    ///
    /// For example, a step whose service hangs occupies 128 of 256 slots, and a second such step 64. One slot
    /// is reserved for each step without a running call, up to half of all slots. If there is only one step,
    /// it may use all slots.
    pub max_calls: usize,
    /// After this many restarts during a step or a compensation, it is not called again, and its outcome is
    /// unknown. This stops a step that crashes the process.
    ///
    /// Other steps that were running at those crashes should not reach the limit too. So of the steps that
    /// have had half this many restarts, only 32 run at a time, and only one once it is within two restarts
    /// of the limit. Such a step holds up the others for at most 10 s, or 60 s before its last restart.
    pub max_restarts: u16,
    /// The log is compacted when it has more entries than this for each retained saga.
    pub(crate) log_entries_per_saga: u64,
    /// The size limit for an entry of the journal or the archive. On Raft it follows from the largest
    /// command; otherwise there is no limit.
    pub(crate) max_entry_bytes: usize,
    /// Whether all values were encoded by `driver::sagas`. Their first bytes then tell how much of them is
    /// field names or a checksum, which does not count against `max_saga_bytes`.
    #[cfg(feature = "cbor")]
    pub(crate) has_adaptive_values: bool,
}

tuning!(Config {
    sagas_per_block / set_sagas_per_block: usize,
    log_entries_per_saga / set_log_entries_per_saga: u64,
});

impl Config {
    /// Runs up to a million sagas of 256 KiB, and retains 256 MiB of ended ones, each for a day. Makes 256 calls at once, and allows
    /// 6 restarts during a step.
    #[must_use]
    pub const fn new(cluster: ClusterId, plans: Vec<Plan>, nonce: u64) -> Self {
        Self {
            cluster,
            plans,
            nonce,
            retention: Duration::from_secs(24 * 60 * 60),
            max_sagas: 1_000_000,
            max_archive_bytes: 256 << 20,
            sagas_per_block: 128,
            max_saga_bytes: 256 << 10,
            max_calls: 256,
            max_restarts: 6,
            log_entries_per_saga: 16,
            max_entry_bytes: usize::MAX,
            #[cfg(feature = "cbor")]
            has_adaptive_values: false,
        }
    }

    /// Checks the configuration.
    ///
    /// # Errors
    /// The first [`ConfigError`] found.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for (at, plan) in self.plans.iter().enumerate() {
            let (name, version) = (&plan.outline.name, plan.definition.version());
            let is_first = self.find(name, version) == Some(at);
            require!(is_first, "plans", "has {name:?} {version} twice: give one of them another version");
        }
        require!(self.max_sagas > 0, "max_sagas", "is 0, but must be at least 1");
        require!(self.max_archive_bytes > 0, "max_archive_bytes", "is 0, but must be at least 1");
        require!(self.max_calls > 0, "max_calls", "is 0, but must be at least 1");
        require!(self.max_restarts > 0, "max_restarts", "is 0, but must be at least 1");
        Ok(())
    }

    /// Lowers the limits for a store on Raft, unless the application has changed them. A new leader reads the
    /// whole log in one step, which must take much less than an election timeout.
    pub(crate) fn use_replicated_defaults(&mut self) {
        let local = Self::new(self.cluster, Vec::new(), self.nonce);
        if self.max_sagas == local.max_sagas && self.log_entries_per_saga == local.log_entries_per_saga {
            self.max_sagas = 100_000;
            self.log_entries_per_saga = 4;
        }
    }

    /// The bytes of `value` that count against [`max_saga_bytes`](Self::max_saga_bytes).
    #[cfg_attr(not(feature = "cbor"), allow(clippy::unused_self, reason = "only CBOR has names"))]
    pub(super) fn counted_bytes(&self, value: &[u8]) -> usize {
        #[cfg(feature = "cbor")]
        if self.has_adaptive_values {
            return value.len().saturating_sub(crate::wire::adaptive::extra_bytes(value));
        }
        value.len()
    }

    pub(crate) fn find(&self, name: &str, version: Version) -> Option<usize> {
        self.plans.iter().position(|plan| *plan.outline.name == *name && plan.definition.version() == version)
    }

    /// The index of the plan with which `saga` began. `None` if that plan is missing or has changed.
    #[must_use]
    pub fn plan_of(&self, saga: &Workflow) -> Option<usize> {
        self.run_plan_of(saga).map(|plan| plan.index)
    }

    /// The steps that `saga` has passed without running them. Empty if its plan is missing.
    #[must_use]
    pub fn skipped_steps(&self, saga: &Workflow) -> StepSet {
        let run = self.run_plan_of(saga);
        let Some(plan) = run.as_ref().and_then(|run| run.get(self)) else { return StepSet::EMPTY };
        let passed = saga.progress.done.union(saga.progress.undone);
        passed.iter().filter(|id| plan.step(*id).is_some_and(|step| saga.skips(step))).collect()
    }

    fn run_plan_of(&self, saga: &Workflow) -> Option<RunPlan> {
        RunPlans::default().of(self, saga)
    }

    /// The plan at `index`, expanded for a saga that has these numbers of `items` (see `items.rs`).
    fn run_plan(&self, index: usize, items: &[u32]) -> Result<RunPlan, Refusal> {
        let plan = self.plans.get(index).ok_or(Refusal::UnknownPlan)?;
        let is_fixed = items.is_empty() && plan.steps().iter().all(|step| step.items.is_none());
        let own = if is_fixed { None } else { Some(Shared(Arc::new(plan.with_items(items)?))) };
        Ok(RunPlan { index, own })
    }
}

/// Refers to the plan that one saga runs: a configured plan, or its expansion for the saga's numbers of
/// items.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RunPlan {
    /// The index of the plan in `Config::plans`.
    index: usize,
    /// The expanded plan, with one step for each item. `None` if the configured plan has no steps with items,
    /// and is used as it is.
    own: Option<Shared<Plan>>,
}

impl RunPlan {
    pub(super) fn get<'a>(&'a self, config: &'a Config) -> Option<&'a Plan> {
        self.own.as_deref().or_else(|| config.plans.get(self.index))
    }

    /// Whether the last step of the configured plan has items.
    pub(super) fn ends_with_items(&self, config: &Config) -> bool {
        config
            .plans
            .get(self.index)
            .and_then(|plan| plan.steps().last())
            .is_some_and(|step| step.items.is_some())
    }
}

/// A cache of expanded plans, keyed by the index of the configured plan and the numbers of items. A new
/// leader recovers all open sagas without yielding to the event loop, and expanding a plan for each saga
/// could take longer than its election timeout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct RunPlans(BTreeMap<(usize, Vec<u32>), RunPlan>);

impl RunPlans {
    /// The plan with which `saga` began. `None` if that plan is missing or has changed.
    pub(super) fn of(&mut self, config: &Config, saga: &Workflow) -> Option<RunPlan> {
        let index = config.find(&saga.outline.name, saga.progress.version)?;
        let run = self.get(config, index, config.plans.get(index)?.items_in(&saga.outline)).ok()?;
        run.get(config)?.is_plan_of(saga).then_some(run)
    }

    /// The plan at `index`, expanded for these numbers of `items`. Uses the cache if possible.
    pub(super) fn get(&mut self, config: &Config, index: usize, items: Vec<u32>) -> Result<RunPlan, Refusal> {
        let key = (index, items);
        if let Some(run) = self.0.get(&key) {
            return Ok(run.clone());
        }
        let run = config.run_plan(index, &key.1)?;
        if run.own.is_some() {
            if self.0.len() >= MAX_RUN_PLANS {
                self.0.clear();
            }
            self.0.insert(key, run.clone());
        }
        Ok(run)
    }
}
