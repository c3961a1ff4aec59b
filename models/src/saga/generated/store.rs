//! The reference for all sagas of an engine: keys, lists, retention, and the limits of calls. It has no archive.
//!
//! The engine chooses the order of its calls. Each must be due and within all limits, and no such call may remain.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate::id::RequestId;
use quorate::internal::saga::retrying_sagas;
use quorate::saga::workflow::{
    Call, Command, Config, Engine, Filter, HoldAction, Notice, PlanStep, Refusal, WallTime, Work, Workflow,
};
use quorate::saga::{Action, MAX_STEPS, SagaId, StepId, Version};

use super::fixture::START;
use super::plans::Draft;
use super::reference::{Poll, Rules, Saga};

/// How long keys are kept after a hold.
const KEY_GRACE: Duration = Duration::from_secs(60 * 60);

/// The positions of a deployed plan, and of the step in it whose limits apply.
type Lane = (usize, usize);

pub(super) struct Store {
    pub(super) config: Config,
    pub(super) now: WallTime,
    pub(super) sagas: BTreeMap<SagaId, Saga>,
    /// The sagas whose retention has passed.
    expired: BTreeMap<SagaId, Saga>,
    pub(super) last_id: u64,
    pub(super) run: Run,
    /// Whether new sagas are held. `None` if the store does not come from a disaster recovery.
    holds_starts: Option<bool>,
    pub(super) keeps_keys_until: WallTime,
    /// The report of each saga's end. Unlike the reference, it has the errors.
    ends: BTreeMap<SagaId, Arc<Workflow>>,
    call_keys: BTreeMap<(SagaId, StepId, Action), String>,
    used_call_keys: BTreeSet<String>,
}

/// What a restart ends.
#[derive(Default)]
pub(super) struct Run {
    pub(super) deployed: Vec<Rc<Draft>>,
    pub(super) calls: Vec<OpenCall>,
    pub(super) is_drained: bool,
    lanes: usize,
    beginnings: Vec<(Lane, WallTime)>,
    drains_until: Option<WallTime>,
}

#[derive(Clone)]
pub(super) struct OpenCall {
    pub(super) call: Call,
    lane: Lane,
    has_begun: bool,
}

#[derive(Debug, PartialEq)]
enum Reply {
    Accepted(SagaId),
    Conflict(SagaId),
    Refused(Refusal),
    Listed(Vec<SagaId>),
}

/// Commands and their replies.
impl Store {
    pub(super) fn new(config: Config) -> Self {
        Self {
            config,
            now: START,
            sagas: BTreeMap::new(),
            expired: BTreeMap::new(),
            last_id: 0,
            run: Run::default(),
            holds_starts: None,
            keeps_keys_until: START,
            ends: BTreeMap::new(),
            call_keys: BTreeMap::new(),
            used_call_keys: BTreeSet::new(),
        }
    }

    pub(super) fn restart(&mut self, deployed: Vec<Rc<Draft>>) {
        let rules = self.rules();
        for saga in self.sagas.values_mut() {
            saga.restart(deployed.contains(&saga.draft));
            saga.settle(rules);
        }
        self.run = Run { deployed, ..Run::default() };
        let mut lanes = BTreeSet::new();
        for draft in &self.run.deployed {
            let called = draft.steps.iter().filter(|step| step.work == Work::Call);
            lanes.extend(called.map(|step| self.lane(draft, step)));
        }
        self.run.lanes = lanes.len();
    }

    /// A disaster recovery from a disk that lacks nothing. A restart must follow. The hold keeps every saga
    /// that `engine` has found on that disk, even one whose retention had passed.
    pub(super) fn hold_all(&mut self, engine: &Engine) {
        self.sagas.extend(engine.archived_sagas().filter_map(|saga| self.expired.remove_entry(&saga.id)));
        self.holds_starts = Some(true);
        self.keeps_keys_until = WallTime(u64::MAX);
        self.sagas.values_mut().for_each(|saga| saga.is_held = saga.ended_at.is_none());
    }

    pub(super) fn has_expired_saga(&self) -> bool {
        self.sagas
            .values()
            .filter_map(|saga| saga.ended_at)
            .any(|at| at.after(self.config.retention).max(self.keeps_keys_until) <= self.now)
    }

    /// Judges the notices that `command` has caused. `reached_limit` is the limit of the table or the archive, if one was full.
    pub(super) fn judge(&mut self, command: Command, reached_limit: Option<usize>, notices: &[Notice]) {
        let expected = self.execute(command.clone(), reached_limit);
        let replies: Vec<_> = notices.iter().filter_map(reply_in).collect();
        assert_eq!(replies, expected.as_slice(), "{command:?}");
        for notice in notices {
            match notice {
                Notice::Accepted { saga, .. } if matches!(command, Command::Get { .. }) => {
                    self.compare(saga);
                    let expected = self.sagas[&saga.id].skipped_steps();
                    assert_eq!(self.config.skipped_steps(saga), expected, "the skipped steps of {saga:?}");
                }
                Notice::Accepted { saga, .. } | Notice::Conflict { saga, .. } => self.compare(saga),
                Notice::Listed { sagas, .. } => sagas.iter().for_each(|saga| self.compare(saga)),
                _ => {}
            }
        }

        let rules = self.rules();
        self.sagas.values_mut().for_each(|saga| saga.settle(rules));
        self.judge_drain(notices);
        let mut settled = BTreeSet::new();
        for notice in notices {
            if let Notice::Call(call) = notice {
                self.judge_call(call);
            } else if let Notice::Settled(saga) = notice {
                settled.insert(saga.id);
                self.ends.extend(saga.ended_at.map(|_| (saga.id, saga.clone())));
            }
        }
        for (id, saga) in &mut self.sagas {
            assert_eq!(settled.contains(id), saga.has_settled, "the notice of {saga:?}");
            saga.has_settled = false;
        }
        let is_expired = |saga: &Saga| {
            saga.ended_at
                .is_some_and(|at| at.after(self.config.retention).max(self.keeps_keys_until) <= self.now)
        };
        let expired: Vec<_> =
            self.sagas.iter().filter(|(_, saga)| is_expired(saga)).map(|(id, _)| *id).collect();
        self.expired.extend(expired.iter().filter_map(|id| self.sagas.remove_entry(id)));
        self.assert_no_call_is_due();
    }

    pub(super) fn compare_table(&self, engine: &Engine) {
        engine.sagas().for_each(|saga| self.compare(saga));
        assert_eq!(engine.open_sagas(), self.list(Filter::Open).count());
        assert_eq!(engine.sagas_needing_operator(), self.list(Filter::NeedsOperator).count());
        assert_eq!(engine.running_calls(), self.run.calls.len());
        assert_eq!(engine.holds_starts(), self.holds_starts == Some(true));
        let mut retrying: BTreeMap<Lane, usize> = BTreeMap::new();
        for saga in self.sagas.values() {
            let steps = (0..saga.steps.len()).filter(|at| saga.retries(*at));
            let lanes: BTreeSet<_> =
                steps.map(|at| self.lane(&saga.draft, &saga.steps[at].defined)).collect();
            lanes.into_iter().for_each(|lane| *retrying.entry(lane).or_default() += 1);
        }
        let found = retrying_sagas(engine).filter(|(_, sagas)| *sagas > 0);
        let found: BTreeMap<_, _> =
            found.map(|(lane, sagas)| ((lane.plan, lane.step.0.into()), sagas)).collect();
        assert_eq!(found, retrying, "the sagas that retry each step");
    }

    pub(super) fn list(&self, filter: Filter) -> impl Iterator<Item = SagaId> {
        let listed = self.sagas.iter().filter(move |(_, saga)| match filter {
            Filter::Open => saga.ended_at.is_none(),
            Filter::NeedsOperator => saga.needs_operator(),
            _ => true,
        });
        listed.map(|(id, _)| *id)
    }

    fn compare(&self, found: &Workflow) {
        self.sagas.get(&found.id).expect("a saga has outlasted its retention").assert_matches(found);
        if let Some(end) = self.ends.get(&found.id) {
            assert_eq!((&found.steps, &found.progress, found.nonce), (&end.steps, &end.progress, end.nonce));
        }
    }

    const fn rules(&self) -> Rules {
        Rules {
            now: self.now,
            max_restarts: self.config.max_restarts,
            max_saga_bytes: self.config.max_saga_bytes,
        }
    }

    fn find(&self, key: &str) -> Option<SagaId> {
        self.sagas.iter().rfind(|(_, saga)| *saga.key == *key).map(|(id, _)| *id)
    }

    fn execute(&mut self, command: Command, reached_limit: Option<usize>) -> Option<Reply> {
        let rules = self.rules();
        Some(match command {
            Command::Start { key, name, version, input, .. } => {
                self.start(key, (&name, version), input, &[], reached_limit)
            }
            Command::StartWithItems { key, name, version, input, items, .. } => {
                self.start(key, (&name, version), input, &items, reached_limit)
            }
            Command::Get { key, .. } => {
                self.find(&key).map_or(Reply::Refused(Refusal::UnknownKey), Reply::Accepted)
            }
            Command::List { filter, after, limit, .. } => {
                Reply::Listed(self.list(filter).filter(|id| *id > after).take(limit).collect())
            }
            Command::Cancel { key, .. } => self.change(&key, &[], |saga| saga.cancel(rules)),
            Command::Signal { key, step, value, .. } if is_wake(&step) => {
                self.change(&key, &[], |saga| saga.wake(&value, rules))
            }
            Command::Signal { key, step, value, unfit, .. } => {
                self.change(&key, &unfit, |saga| saga.signal(&step, value, rules))
            }
            Command::Resolve { key, step, remedy, unfit, .. } => {
                self.change(&key, &unfit, |saga| saga.resolve(&step, remedy, rules))
            }
            Command::Reconcile { action, .. } => self.reconcile(action),
            other => {
                self.follow_calls(other);
                return None;
            }
        })
    }

    fn reconcile(&mut self, action: HoldAction) -> Reply {
        let rules = self.rules();
        match action {
            _ if self.holds_starts.is_none() => Reply::Refused(Refusal::NotHeld),
            HoldAction::Cancel(key) => self.change(&key, &[], |saga| saga.cancel_held(rules)),
            HoldAction::Release(key) => self.change(&key, &[], |saga| saga.release(rules)),
            HoldAction::Removed(_) => Reply::Refused(Refusal::InvalidRemedy),
            HoldAction::Lift => {
                if self.holds_starts.replace(false) == Some(true) {
                    self.keeps_keys_until = self.now.after(KEY_GRACE);
                }
                Reply::Listed(Vec::new())
            }
            other => panic!("the reference lacks {other:?}"),
        }
    }

    fn start(
        &mut self,
        key: Arc<str>,
        (name, version): (&str, Version),
        input: Arc<[u8]>,
        items: &[u32],
        reached_limit: Option<usize>,
    ) -> Reply {
        if let Some(id) = self.find(&key) {
            let is_repeated = *self.sagas[&id].draft.name == *name && self.sagas[&id].input == input;
            return if is_repeated { Reply::Accepted(id) } else { Reply::Conflict(id) };
        }
        if key.is_empty() || key.len() > 1024 {
            return Reply::Refused(Refusal::InvalidKey { bytes: key.len() });
        }
        let Some(draft) =
            self.run.deployed.iter().find(|draft| *draft.name == *name && draft.version == version)
        else {
            return Reply::Refused(Refusal::UnknownPlan);
        };
        if items.len() != draft.steps.iter().filter(|step| step.items.is_some()).count() {
            return Reply::Refused(Refusal::UnknownPlan);
        }
        let item_steps: usize = items.iter().map(|count| (*count).max(1) as usize).sum();
        let steps = draft.steps.len() - items.len() + item_steps;
        if steps > MAX_STEPS {
            return Reply::Refused(Refusal::TooManySteps { steps });
        }
        if input.len() > self.config.max_saga_bytes {
            return Reply::Refused(Refusal::TooLarge {
                bytes: input.len(),
                limit: self.config.max_saga_bytes,
            });
        }
        if let Some(limit) = reached_limit {
            return Reply::Refused(Refusal::Full { limit });
        }
        let mut saga = Saga::new(key, input, draft.clone(), items, self.now);
        saga.is_held = self.holds_starts == Some(true);
        saga.settle(self.rules());
        self.last_id += 1;
        self.sagas.insert(SagaId(self.last_id), saga);
        Reply::Accepted(SagaId(self.last_id))
    }

    fn change(
        &mut self,
        key: &str,
        unfit: &[(Arc<str>, Version)],
        change: impl FnOnce(&mut Saga) -> Result<(), Refusal>,
    ) -> Reply {
        let rules = self.rules();
        let Some(id) = self.find(key) else { return Reply::Refused(Refusal::UnknownKey) };
        let saga = self.sagas.get_mut(&id).unwrap();
        if saga.has_plan && unfit.contains(&(saga.draft.name.clone(), saga.draft.version)) {
            return Reply::Refused(Refusal::WrongType);
        }
        match change(saga) {
            Ok(()) => {
                saga.settle(rules);
                Reply::Accepted(id)
            }
            Err(Refusal::AlreadySignalled) => Reply::Conflict(id),
            Err(refusal) => Reply::Refused(refusal),
        }
    }
}

/// A wake is a signal to a reserved step name.
fn is_wake(name: &str) -> bool {
    matches!(Command::wake(RequestId(0), "".into(), ""), Command::Signal { step, .. } if *step == *name)
}

fn reply_in(notice: &Notice) -> Option<Reply> {
    match notice {
        Notice::Accepted { saga, .. } => Some(Reply::Accepted(saga.id)),
        Notice::Conflict { saga, .. } => Some(Reply::Conflict(saga.id)),
        Notice::Refused { reason, .. } => Some(Reply::Refused(*reason)),
        Notice::Listed { sagas, .. } => Some(Reply::Listed(sagas.iter().map(|saga| saga.id).collect())),
        _ => None,
    }
}

/// Calls and their limits.
impl Store {
    fn follow_calls(&mut self, command: Command) {
        let rules = self.rules();
        match command {
            Command::Begun { saga, step, number } => _ = self.begin(saga, step, number),
            Command::Answer { saga, step, number, returned } => {
                if let Some(at) = self.begin(saga, step, number) {
                    self.run.calls.remove(at);
                    self.sagas.get_mut(&saga).unwrap().answer(step.0.into(), returned, rules);
                }
            }
            Command::Drain => self.drain(WallTime(u64::MAX)),
            Command::DrainWithin(limit) => self.drain(self.now.after(limit)),
            other => assert_eq!(other, Command::Tick),
        }
    }

    /// Notes that a call has begun by now. Returns its position, unless it is outdated.
    fn begin(&mut self, saga: SagaId, step: StepId, number: u32) -> Option<usize> {
        let is_meant =
            |OpenCall { call, .. }: &OpenCall| (call.saga.id, call.step, call.number) == (saga, step, number);
        let at = self.run.calls.iter().position(is_meant)?;
        let open = &mut self.run.calls[at];
        if !open.has_begun {
            open.has_begun = true;
            self.run.beginnings.push((open.lane, self.now));
        }
        Some(at)
    }

    const fn drain(&mut self, until: WallTime) {
        self.run.drains_until = Some(until);
        self.run.is_drained = false;
    }

    fn judge_drain(&mut self, notices: &[Notice]) {
        let rules = self.rules();
        let run = &mut self.run;
        if run.drains_until.is_some_and(|until| until <= self.now) {
            run.calls.sort_by_key(|open| open.call.step);
            for OpenCall { call, .. } in run.calls.drain(..) {
                let saga = self.sagas.get_mut(&call.saga.id).unwrap();
                saga.outlast_stop(call.step.0.into());
                saga.settle(rules);
            }
        }
        let is_drained = run.drains_until.is_some() && run.calls.is_empty();
        assert_eq!(notices.contains(&Notice::Drained), is_drained && !run.is_drained);
        run.is_drained = is_drained;
    }

    fn judge_call(&mut self, call: &Call) {
        let at = usize::from(call.step.0);
        let saga = &self.sagas[&call.saga.id];
        let lane = self.lane(&saga.draft, &saga.steps[at].defined);
        assert!(
            saga.wants_call(at) && saga.steps[at].backoff.0 <= self.now,
            "step {at} is not due: {saga:?}"
        );
        assert!(self.has_room(lane), "step {at} exceeds a limit: {saga:?}");
        assert_eq!((call.action, call.number), (saga.direction(), saga.steps[at].seen.calls + 1));

        let step = &mut self.sagas.get_mut(&call.saga.id).unwrap().steps[at];
        step.seen.running = Some(call.action);
        step.seen.calls += 1;
        step.backoff = Default::default();
        step.poll = Poll::Nothing;
        self.compare(&call.saga);
        self.run.calls.push(OpenCall { call: call.clone(), lane, has_begun: false });

        match self.call_keys.insert((call.saga.id, call.step, call.action), call.call_key()) {
            Some(earlier) => assert_eq!(call.call_key(), earlier),
            None => assert!(self.used_call_keys.insert(call.call_key()), "a call key is used again"),
        }
        // A step that an operator has recorded as done may never have been called.
        if let Some(key) = self.call_keys.get(&(call.saga.id, call.step, Action::Do)) {
            assert_eq!(call.step_key(), *key);
        }
    }

    fn assert_no_call_is_due(&self) {
        let open = || self.sagas.values().filter(|saga| saga.ended_at.is_none());
        let runs_suspect = open()
            .flat_map(|saga| &saga.steps)
            .any(|step| step.was_interrupted && step.seen.running.is_some());
        for saga in open() {
            for (at, step) in saga.steps.iter().enumerate() {
                let may_wait = self.now < step.backoff.1 || (step.was_interrupted && runs_suspect);
                if !may_wait && saga.wants_call(at) {
                    assert!(
                        !self.has_room(self.lane(&saga.draft, &step.defined)),
                        "step {at} is due: {saga:?}"
                    );
                }
            }
        }
    }

    /// The latest version that calls a step of this name sets its limits. For an item, that step has items too.
    fn lane(&self, draft: &Draft, step: &PlanStep) -> Lane {
        let is_alike = |other: &PlanStep| {
            other.name == step.name
                && other.work == Work::Call
                && (other.items.is_some() || step.items.is_none())
        };
        let versions = self.run.deployed.iter().enumerate().filter(|(_, other)| other.name == draft.name);
        let lanes = versions.filter_map(|(plan, other)| Some((plan, other.steps.iter().position(is_alike)?)));
        lanes.max_by_key(|(plan, _)| self.run.deployed[*plan].version).expect("the step is deployed")
    }

    fn has_room(&self, lane: Lane) -> bool {
        let Run { deployed, calls, lanes, beginnings, drains_until, .. } = &self.run;
        let free = self.config.max_calls - calls.len();
        if free == 0 || drains_until.is_some() {
            return false;
        }
        let step = &deployed[lane.0].steps[lane.1];
        let own = || calls.iter().filter(|open| open.lane == lane);
        let is_within_rate = step.rate.is_none_or(|rate| {
            let recent =
                beginnings.iter().filter(|(other, at)| *other == lane && self.now < at.after(rate.period));
            recent.count() + own().filter(|open| !open.has_begun).count() < rate.calls
        });
        let share = if *lanes == 1 { self.config.max_calls } else { free };
        let busy_lanes: BTreeSet<_> = calls.iter().map(|open| open.lane).collect();
        let reserved = (lanes - busy_lanes.len()).min(self.config.max_calls / 2);
        let held = own().count();
        is_within_rate && held < step.concurrency.unwrap_or(share) && (held == 0 || free > reserved)
    }
}
