//! Computes the transition of one node in one action, and caches it.
//!
//! A node's step is a pure function of the node and the event that it receives. The results of
//! `Spec::observe` and `Spec::canonicalize` also depend on the history. So each worker thread caches all
//! three, keyed by fingerprints, and most actions in a search are just a lookup. A cached result can be wrong
//! only after a hash collision between nodes, messages or histories. The [`Interner`] looks for collisions,
//! and the check fails if it finds one.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

use quorate::id::NodeId;
use quorate::ledger::{Output, OutputOf, PendingEffect};
use quorate::machine::RecordOf;
use quorate::time::Delay;
use smallvec::SmallVec;

use super::interner::{CACHE_CAPACITY, Interner};
use super::runner::notify_application;
use super::{Breach, Mistake, OBSERVERS_NEVER_PANIC, Refused, Rules, Script};
use crate::cache::{Cache, Shared, typed};
use crate::coverage::{CounterIds, CoverageCounter};
use crate::ghost_state::GhostState;
use crate::hash::{fingerprint, mix};
use crate::network::{Envelope, InFlight};
use crate::node::{CrashCut, Frozen, ImageOf, InboxPick, Node, PendingInput, TimersSet};
use crate::panics::{catch_panic, catch_property_panic};
use crate::spec::{Event, MessageOf, Observation, RequestOf, Spec, TimerOf};

/// How often the steps that `Rules::thorough_steps` counts are run again. One with two equally likely results then goes
/// unnoticed with a probability of 1 in 256.
const THOROUGH_REPETITIONS: usize = 8;
/// How often a search runs each recovery again. A world has far fewer disks than steps.
const RECOVERY_REPETITIONS: usize = 4;
/// The capacity of the caches in a world with one node. Its node and its history are the whole state, so few
/// transitions occur twice, and large caches would only keep old states in memory.
const SINGLE_NODE_CAPACITY: usize = 256;

pub(super) type Outputs<S> = SmallVec<OutputOf<<S as Spec>::Machine>, 2>;
pub(super) type Records<S> = SmallVec<RecordOf<<S as Spec>::Machine>, 1>;
pub(crate) type Sent<S> = Arc<InFlight<MessageOf<S>>>;
type Sends<S> = SmallVec<Sent<S>, 2>;

/// A shared result, or why the action was refused.
type Outcome<T> = Result<Arc<T>, Refused>;

type Transitions = Cache<(u64, u64, u64), Result<Shared, Refused>>;

/// The caches and counters of a worker.
#[derive(Default)]
pub(crate) struct StepCache {
    /// Each [`Transition`], by the fingerprints of the node, of the cause, and of the history.
    pub(super) transitions: Transitions,
    /// Each [`CachedStep`], by the fingerprints of the node and of the cause.
    steps: Cache<(u64, u64), Result<Shared, Refused>>,
    /// The scripts of the `Start` step after a crash, by the fingerprint of the node and the crash point.
    pub(super) restart_scripts: Cache<(u64, u64), Arc<Vec<Script>>>,
    /// The same scripts, by the fingerprint of the recovered node.
    pub(super) start_scripts: Cache<u64, Arc<Vec<Script>>>,
    pub(super) interner: Interner,
    pub(super) tally: CoverageCounter,
}

/// The cause of a node's transition.
pub(super) enum Cause<'a, S: Spec> {
    Message(&'a InFlight<MessageOf<S>>),
    Timer(TimerOf<S>),
    Request(&'a RequestOf<S>),
    Flush,
    Inbox(InboxPick),
    Crash(CrashCut),
    /// A crash after this number of outputs of `step`, which follows `script`, have left the node.
    Interrupted {
        step: &'a Cause<'a, S>,
        script: &'a Script,
        outputs: usize,
    },
    WrongStart(Mistake),
    Start,
}

impl<S: Spec> Hash for Cause<'_, S> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        std::mem::discriminant(self).hash(state);
        match self {
            Self::Message(flying) => flying.fingerprint_with_origin().hash(state),
            Self::Timer(timer) => timer.hash(state),
            Self::Request(request) => request.hash(state),
            Self::Inbox(pick) => pick.hash(state),
            Self::Crash(cut) => cut.hash(state),
            Self::Interrupted { step, script, outputs } => (step, script, outputs).hash(state),
            Self::WrongStart(mistake) => mistake.hash(state),
            Self::Flush | Self::Start => {}
        }
    }
}

impl<S: Spec> Cause<'_, S> {
    fn fingerprint(&self, script: &Script) -> u64 {
        match self {
            // Reuse the message's precomputed fingerprint. It lacks our enum discriminant, so a message could
            // hash exactly like another kind of `Cause`. Inverting the bits avoids that.
            Self::Message(flying) if script.is_empty() => !flying.fingerprint_with_origin(),
            _ if script.is_empty() => fingerprint(self),
            _ => mix(fingerprint(self), fingerprint(script)),
        }
    }

    pub(super) const fn timer(&self) -> Option<TimerOf<S>> {
        if let Self::Timer(timer) = self { Some(*timer) } else { None }
    }

    pub(super) const fn request(&self) -> Option<&RequestOf<S>> {
        if let Self::Request(request) = self { Some(*request) } else { None }
    }

    /// The number of phases that this cause has, unless a violation cuts it short (see `Phase`).
    const fn phase_count(&self) -> usize {
        match self {
            Self::Interrupted { step, .. } => step.phase_count() + 3,
            Self::Crash(_) => 3,
            Self::WrongStart(_) => 4,
            _ => 1,
        }
    }

    /// Whether a crash interrupts the outputs of phase number `at`.
    const fn interrupts(&self, at: usize) -> bool {
        matches!(self, Self::Interrupted { step, .. } if at + 1 == step.phase_count() || step.interrupts(at))
    }

    /// The `Event` that `Spec::observe` receives for phase number `at` of this cause (see `Phase`). `refused`
    /// says whether recovery rejected the disk of a wrong start.
    fn event<'e>(&'e self, id: NodeId, before: &'e Node<S>, at: usize, refused: bool) -> Event<'e, S> {
        match self {
            Self::Message(flying) => {
                let Envelope { from, message, .. } = flying.envelope();
                Event::Received { from: *from, message }
            }
            Self::Timer(timer) => Event::Expired(*timer),
            Self::Request(request) => Event::Requested(*request),
            Self::Flush => Event::Flushed,
            Self::Inbox(pick) => match before.inbox.get(pick.position) {
                Some(PendingInput::Loopback(message)) => Event::Received { from: id, message },
                Some(PendingInput::Request(request)) => Event::Requested(request),
                _ => Event::Loaded,
            },
            Self::Interrupted { step, .. } => match at.checked_sub(step.phase_count()) {
                None => step.event(id, before, at, refused),
                Some(0) => Event::Crashed,
                Some(1) => Event::Recovered,
                Some(_) => Event::Started,
            },
            Self::Crash(_) | Self::WrongStart(_) if at == 0 => Event::Crashed,
            Self::WrongStart(mistake) if at == 1 => Event::WrongStart { mistake: *mistake, refused },
            Self::Crash(_) if at == 1 => Event::Recovered,
            Self::WrongStart(_) if at == 2 => Event::Recovered,
            Self::Crash(_) | Self::WrongStart(_) | Self::Start => Event::Started,
        }
    }
}

/// The result of one action at one node: the step itself, and what `Spec::observe` made of it.
pub(crate) struct Transition<S: Spec> {
    step: Arc<CachedStep<S>>,
    /// The history after the transition.
    pub(super) ghost_state: Arc<GhostState<S::History>>,
    /// The property that was violated.
    pub(super) breach: Option<Breach>,
    /// What `Spec::canonicalize` makes of the node and the history after the transition.
    pub(super) canonical: OnceLock<Option<Canonical<S>>>,
}

/// A node and a history, as `Spec::canonicalize` has rewritten them.
pub(super) type Canonical<S> = (Arc<Frozen<S>>, Arc<GhostState<<S as Spec>::History>>);

/// The part of a transition that does not depend on the history.
pub(super) struct CachedStep<S: Spec> {
    pub(super) phases: SmallVec<Phase<S>, 1>,
    pub(super) sends: Sends<S>,
    /// The coverage counters to increment each time this step is taken.
    pub(super) counter_ids: CounterIds,
    /// Whether recovery refused a wrong start.
    pub(super) refused: bool,
    /// Whether `admit_message` rejected the message. The machine is then not stepped, and `Spec::observe` is
    /// not called.
    pub(super) is_dropped: bool,
    /// See `StepOutcome::has_merged`.
    pub(super) has_merged: bool,
    /// A violation that cut the action short after its last phase, such as a panic or a failed recovery.
    pub(super) breach: Option<Breach>,
    /// The timer that caused this step, if any. On a cache hit we compare it with the actual cause, to detect
    /// hash collisions.
    pub(super) timer: Option<TimerOf<S>>,
    /// The request that caused this step, kept like `timer` to detect hash collisions. `None` in simulations,
    /// which use no cache.
    pub(super) request: Option<RequestOf<S>>,
}

/// One observable event within an action. Most actions have one phase. A crash has three (`Crashed`,
/// `Recovered`, `Started`), and a wrong start has `WrongStart` as a fourth, after `Crashed`. A crash that interrupts a
/// step begins with the phases of the action that runs that step.
pub(super) struct Phase<S: Spec> {
    pub(super) after: Arc<Frozen<S>>,
    pub(super) outputs: Outputs<S>,
    pub(super) durable: Records<S>,
    /// The timers that were set, with the range of each delay.
    pub(super) timers_set: TimersSet<TimerOf<S>>,
    /// A violation that the checker itself found in this phase. It takes precedence over the observer's
    /// result.
    pub(super) breach: Option<Breach>,
}

impl<S: Spec> Transition<S> {
    /// The cached transition for `cause`, if it was used recently and the action was possible.
    ///
    /// If the cached one belongs to another cause with the same hash, we also return `None`. The caller then
    /// applies the action through `Rules::transition`, which reports the collision.
    pub(super) fn cached<'c>(
        transitions: &'c Transitions,
        before: &Frozen<S>,
        past: &GhostState<S::History>,
        cause: &Cause<'_, S>,
        script: &Script,
    ) -> Option<&'c Self> {
        let key = (before.fingerprint(), cause.fingerprint(script), past.fingerprint());
        let transition: &Self = transitions.peek_young(&key)?.as_ref().ok()?.downcast_ref()?;
        transition.has_cause(cause).then_some(transition)
    }

    fn has_cause(&self, cause: &Cause<'_, S>) -> bool {
        self.step.timer == cause.timer() && self.step.request.as_ref() == cause.request()
    }

    pub(super) fn counter_ids(&self) -> &CounterIds {
        &self.step.counter_ids
    }

    /// The node after the transition. `None` if no phase completed, for example because the step panicked.
    pub(super) fn after(&self) -> Option<&Arc<Frozen<S>>> {
        self.step.phases.last().map(|stage| &stage.after)
    }

    pub(crate) fn sends(&self) -> &[Sent<S>] {
        &self.step.sends
    }

    /// Whether the node sent a message in its last phase. After a crash, this is the first step after recovery.
    pub(crate) fn sends_in_last_phase(&self) -> bool {
        self.last_outputs().iter().any(|output| matches!(output, Output::Send { .. }))
    }

    /// The outputs that left the node in its last phase.
    pub(crate) fn last_outputs(&self) -> &[OutputOf<S::Machine>] {
        self.step.phases.last().map_or(&[], |stage| &stage.outputs[..])
    }

    /// Whether a message has merged with an equal one before it could leave the node.
    pub(crate) fn has_merged(&self) -> bool {
        self.step.has_merged
    }

    /// Whether recovery refused a wrong start.
    pub(crate) fn is_refused_start(&self) -> bool {
        self.step.refused
    }

    /// All outputs that left the node, in order.
    pub(crate) fn outputs(&self) -> impl Iterator<Item = &OutputOf<S::Machine>> {
        self.step.phases.iter().flat_map(|stage| &stage.outputs)
    }

    /// The timers that the node set, with the range of each delay, in order.
    pub(crate) fn timers_set(&self) -> impl Iterator<Item = &(TimerOf<S>, Delay)> {
        self.step.phases.iter().flat_map(|stage| &stage.timers_set)
    }
}

impl<S: Spec> Rules<S> {
    /// Computes what `cause` does to node `id` and to the history `past`, or takes it from the cache.
    pub(super) fn transition(
        &self,
        id: NodeId,
        before: &Arc<Frozen<S>>,
        past: &Arc<GhostState<S::History>>,
        cause: &Cause<'_, S>,
        script: &Script,
    ) -> Outcome<Transition<S>> {
        let StepCache { transitions, steps, interner, tally, .. } = &mut *self.step_cache.local();
        let passed = if self.is_simulation {
            let course = self.compute_step(id, before, cause, script, None, tally);
            course.map(|course| Arc::new(self.observe_step(id, before, past, cause, course, tally)))
        } else {
            let (node, cause_print) = (before.fingerprint(), cause.fingerprint(script));
            let key = (node, cause_print, past.fingerprint());
            let cached = transitions.get_or_insert_with(key, self.cache_capacity(), || {
                let course = steps.get_or_insert_with((node, cause_print), self.cache_capacity(), || {
                    Ok(self.compute_step(id, before, cause, script, Some(interner), tally)?)
                })?;
                let mut passage = self.observe_step(id, before, past, cause, typed(course), tally);
                interner.history::<S>(Arc::clone(past));
                if !Arc::ptr_eq(&passage.ghost_state, past) {
                    passage.ghost_state = interner.history::<S>(passage.ghost_state);
                }
                Ok(Arc::new(passage))
            });
            cached
                .map(typed::<Transition<S>>)
                .inspect(|passage| interner.has_confused_causes |= !passage.has_cause(cause))
        };
        if let Ok(passage) = &passed {
            tally.count(&passage.step.counter_ids);
        }
        passed
    }

    /// The part of a transition that does not depend on the history. Unlike `transition`, this leaves the
    /// coverage counters alone, so a caller can inspect a step that the search may never take.
    pub(super) fn cached_step(
        &self,
        id: NodeId,
        before: &Arc<Frozen<S>>,
        cause: &Cause<'_, S>,
        script: &Script,
    ) -> Outcome<CachedStep<S>> {
        let StepCache { steps, interner, tally, .. } = &mut *self.step_cache.local();
        let key = (before.fingerprint(), cause.fingerprint(script));
        let compute = || Ok(self.compute_step(id, before, cause, script, Some(interner), tally)? as Shared);
        steps.get_or_insert_with(key, self.cache_capacity(), compute).map(typed)
    }

    /// The number of entries in each of the two generations of a worker's caches of steps and transitions.
    pub(super) fn cache_capacity(&self) -> usize {
        if self.spec.nodes() == 1 { SINGLE_NODE_CAPACITY } else { CACHE_CAPACITY }
    }

    fn compute_step(
        &self,
        id: NodeId,
        before: &Arc<Frozen<S>>,
        cause: &Cause<'_, S>,
        script: &Script,
        mut interner: Option<&mut Interner>,
        tally: &mut CoverageCounter,
    ) -> Outcome<CachedStep<S>> {
        if let Some(interner) = &mut interner {
            // The interner also detects a wrong `Hash`, and a small one would miss more. So it shrinks only for a spec
            // that trusts its machines.
            interner.capacity = if self.repeats_steps { CACHE_CAPACITY } else { self.cache_capacity() };
            // Intern the input node too, so that it is checked for hash collisions. We may not have seen it
            // yet, because it can come from another worker, a tick or a reduction.
            interner.node(Arc::clone(before));
        }
        tally.computed_steps += 1;
        let repetitions = match self.repeats_steps {
            true if tally.computed_steps <= self.thorough_steps => THOROUGH_REPETITIONS,
            repeats => usize::from(repeats),
        };
        let (mut course, facts) = self.run_phases(id, before, (cause, script), repetitions, interner)?;
        if !self.is_simulation {
            tally.step_facts.add(facts);
        }
        // An interrupted step also happens without the crash, and counts there. So count only the crash.
        let first = if let Cause::Interrupted { step, .. } = cause { step.phase_count() } else { 0 };
        if let Some(last) = course.phases.last().filter(|_| !course.is_dropped) {
            let from = course.phases[..first].last().map_or(before, |phase| &phase.after);
            let event = cause.event(id, before, first, false);
            let outputs = course.phases[first..].iter().flat_map(|stage| &stage.outputs);
            course.counter_ids =
                tally.counter_ids(&self.spec, &event, (&from.machine, &last.after.machine), outputs);
        }
        if course.refused {
            tally.add_refused_start(&self.spec.vocabulary(), &mut course.counter_ids);
        }
        Ok(Arc::new(course))
    }

    /// Calls the observer for each phase of a step.
    fn observe_step(
        &self,
        id: NodeId,
        before: &Arc<Frozen<S>>,
        past: &Arc<GhostState<S::History>>,
        cause: &Cause<'_, S>,
        step: Arc<CachedStep<S>>,
        tally: &mut CoverageCounter,
    ) -> Transition<S> {
        let mut history = (***past).clone();
        let mut breach = None;
        let mut node = before;
        for (at, stage) in step.phases.iter().enumerate() {
            breach = breach.or_else(|| stage.breach.clone());
            if step.is_dropped {
                break;
            }
            let seen = Observation {
                node: id,
                event: cause.event(id, before, at, step.refused),
                before: &node.machine,
                after: &stage.after.machine,
                applied_before: node.applied,
                outputs: &stage.outputs,
                durable: &stage.durable,
                timers_set: &stage.timers_set,
                node_after: &stage.after,
            };
            self.record_premises(&seen, &history, tally);
            let verdict = catch_property_panic(|| self.spec.observe(&seen, &mut history));
            // An observer may rightly demand that a step has all its outputs. It judges the complete step in another
            // action, so here it only updates the history.
            let is_interrupted = cause.interrupts(at);
            if let (Err(property), false) = (verdict.unwrap_or(Err(OBSERVERS_NEVER_PANIC)), is_interrupted) {
                breach.get_or_insert(Breach::of(property));
            }
            node = &stage.after;
        }
        breach = breach.or_else(|| step.breach.clone());
        let is_same = history == ***past;
        // A request that changes only the history also counts as progress. Some specs keep the whole system
        // under test in the history, and have a machine only to receive the requests.
        tally.step_facts.has_progress |= !is_same && matches!(cause, Cause::Request(_));
        let ghost_state = if is_same { Arc::clone(past) } else { Arc::new(GhostState::new(history)) };
        Transition { step, ghost_state, breach, canonical: OnceLock::new() }
    }

    /// Records the properties whose premises are met by this event.
    fn record_premises(&self, seen: &Observation<'_, S>, history: &S::History, tally: &mut CoverageCounter) {
        tally.premises_met.resize(self.properties.len(), false);
        for (is_met, property) in tally.premises_met.iter_mut().zip(&self.properties) {
            *is_met = *is_met || property.premise.is_some_and(|premise| premise(seen, history));
        }
    }

    /// The node after a crash and recovery. `None` if recovery from its disk fails.
    pub(super) fn node_after_crash(&self, id: NodeId, node: &Node<S>, cut: CrashCut) -> Option<Node<S>> {
        let (mut left, mut durable) = (node.clone(), Records::<S>::new());
        for held in node.kept_by_crash(cut) {
            match held {
                PendingEffect::Record(record) => durable.push(record),
                PendingEffect::Output(Output::Notify(notice)) => {
                    notify_application(self.spec(), &mut left, &notice);
                }
                PendingEffect::Output(_) => {}
            }
        }
        // Ignore a record that cannot be applied. `StepRunner::crash` reports it when the crash action runs.
        let _ = left.persist(durable);
        self.recover_node(id, &left).ok()
    }

    /// Prepares the crashed node `left` for recovery, by adding the spec's `record_at_crash` (if any) to its
    /// disk.
    pub(super) fn after_crash<'n>(&self, id: NodeId, left: &'n Node<S>) -> Result<Crashed<'n, S>, Breach> {
        let record = catch_panic(|| self.spec.record_at_crash(id, left.disk()));
        let Some(record) = record.ok_or_else(Breach::recovery_panicked)? else {
            return Ok(Crashed { node: Cow::Borrowed(left), is_first_start: left.disk().is_empty() });
        };
        let mut node = left.clone();
        node.persist([record.clone()]).map_err(|error| Breach::record_refused(&error))?;
        let mut record_alone = ImageOf::<S>::default();
        let is_first_start = record_alone.apply(record).is_ok() && *node.disk() == record_alone;
        Ok(Crashed { node: Cow::Owned(node), is_first_start })
    }

    pub(super) fn recover_node(&self, id: NodeId, left: &Node<S>) -> Result<Node<S>, Breach> {
        let Crashed { node: left, is_first_start } = self.after_crash(id, left)?;
        let recovered = catch_panic(|| self.spec.recover(id, left.disk(), left.applied));
        let recovered = recovered.ok_or_else(Breach::recovery_panicked)?;
        let machine = recovered.map_err(|error| Breach::recovery_failed(&error))?;
        let repetitions = if self.thorough_steps > 0 { RECOVERY_REPETITIONS } else { 1 };
        let differs = |_| {
            catch_panic(|| self.spec.recover(id, left.disk(), left.applied).ok()).flatten().as_ref()
                != Some(&machine)
        };
        if self.repeats_steps && (0..repetitions).any(differs) {
            self.notes.note_impurity(|| format!("{id} recovers to different states from {:?}", left.disk()));
        }
        // Skip the comparison if the machine has never written anything. A new machine may persist its
        // initial state only in its first step, so it need not match the empty disk yet.
        if !is_first_start {
            self.spec.check_durable_state(&machine, left.disk()).map_err(Breach::state_differs)?;
        }
        Ok(left.restarted(id, machine))
    }
}

/// A node between its crash and its recovery.
pub(super) struct Crashed<'n, S: Spec> {
    /// The node, with the [record of the crash](crate::spec::Spec::record_at_crash) on its disk.
    pub(super) node: Cow<'n, Node<S>>,
    /// Whether the disk is empty apart from that record, so that the node starts as a new one.
    is_first_start: bool,
}
