//! Computes the transition of one node in one action, and caches it.
//!
//! A node's step is a pure function of the node and the event that it receives. The result of `Spec::observe`
//! also depends on the history. So each worker thread caches both, keyed by fingerprints, and most actions in
//! a search are just a lookup. A cached result can be wrong only after a hash collision between nodes,
//! messages or histories. The [`Interner`] looks for collisions, and the check fails if it finds one.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate::id::NodeId;
use quorate::ledger::{Output, OutputOf, PendingEffect};
use quorate::machine::{Input, InputOf, Machine as _, RecordOf};
use quorate::time::{Delay, Time};
use smallvec::SmallVec;

use super::enabled::into_input;
use super::interner::{CACHE_CAPACITY, Interner};
use super::{
    Breach, CHOICES_ARE_FEW, Mistake, OBSERVERS_NEVER_PANIC, Refused, Rules, Script, TOO_WIDE, node_index,
};
use crate::cache::{Cache, Shared, typed};
use crate::coverage::{CounterIds, CoverageCounter, StepFacts};
use crate::ghost_state::GhostState;
use crate::hash::{fingerprint, mix};
use crate::network::{Envelope, InFlight};
use crate::node::{Frozen, ImageOf, Node, PendingInput, TimersSet};
use crate::panics::{catch_panic, catch_property_panic};
use crate::spec::{Event, MessageOf, Observation, RequestOf, Spec, TimerOf};

type Outputs<S> = SmallVec<[OutputOf<<S as Spec>::Machine>; 2]>;
type Records<S> = SmallVec<[RecordOf<<S as Spec>::Machine>; 1]>;
pub(crate) type Sent<S> = Arc<InFlight<MessageOf<S>>>;
type Sends<S> = SmallVec<[Sent<S>; 2]>;

/// A shared result, or why the action was refused.
type Outcome<T> = Result<Arc<T>, Refused>;

/// The caches and counters of a worker.
#[derive(Default)]
pub(crate) struct StepCache {
    /// Each [`Transition`], by the fingerprints of the node, of the cause, and of the history.
    transitions: Cache<(u64, u64, u64), Result<Shared, Refused>>,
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
    Inbox,
    Crash(usize),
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
            Self::Crash(kept) => kept.hash(state),
            Self::WrongStart(mistake) => mistake.hash(state),
            Self::Flush | Self::Inbox | Self::Start => {}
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

    const fn timer(&self) -> Option<TimerOf<S>> {
        if let Self::Timer(timer) = self { Some(*timer) } else { None }
    }

    const fn request(&self) -> Option<&RequestOf<S>> {
        if let Self::Request(request) = self { Some(*request) } else { None }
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
            Self::Inbox => match before.inbox.front() {
                Some(PendingInput::Loopback(message)) => Event::Received { from: id, message },
                Some(PendingInput::Request(request)) => Event::Requested(request),
                _ => Event::Loaded,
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
}

/// The part of a transition that does not depend on the history.
struct CachedStep<S: Spec> {
    phases: SmallVec<[Phase<S>; 1]>,
    sends: Sends<S>,
    /// The coverage counters to increment each time this step is taken.
    counter_ids: CounterIds,
    /// Whether recovery refused a wrong start.
    refused: bool,
    /// Whether `admit_message` rejected the message. The machine is then not stepped, and `Spec::observe` is
    /// not called.
    is_dropped: bool,
    /// See `StepOutcome::has_merged`.
    has_merged: bool,
    /// A violation that cut the action short after its last phase, such as a panic or a failed recovery.
    breach: Option<Breach>,
    /// The timer that caused this step, if any. On a cache hit we compare it with the actual cause, to detect
    /// hash collisions.
    timer: Option<TimerOf<S>>,
    /// The request that caused this step, kept like `timer` to detect hash collisions. `None` in simulations,
    /// which use no cache.
    request: Option<RequestOf<S>>,
}

/// One observable event within an action. Most actions have one phase. A crash has three (`Crashed`,
/// `Recovered`, `Started`), and a wrong start has `WrongStart` as a fourth, after `Crashed`.
struct Phase<S: Spec> {
    after: Arc<Frozen<S>>,
    outputs: Outputs<S>,
    durable: Records<S>,
    /// The timers that were set, with the range of each delay.
    timers_set: TimersSet<TimerOf<S>>,
    /// A violation that the checker itself found in this phase. It takes precedence over the observer's
    /// result.
    breach: Option<Breach>,
}

impl<S: Spec> Transition<S> {
    /// The node after the transition. `None` if no phase completed, for example because the step panicked.
    pub(super) fn after(&self) -> Option<&Arc<Frozen<S>>> {
        self.step.phases.last().map(|stage| &stage.after)
    }

    pub(crate) fn sends(&self) -> &[Sent<S>] {
        &self.step.sends
    }

    /// Whether the node sent a message in its last phase. After a crash, this is the first step after recovery.
    pub(crate) fn sends_in_last_phase(&self) -> bool {
        let last = self.step.phases.last();
        last.is_some_and(|stage| stage.outputs.iter().any(|output| matches!(output, Output::Send { .. })))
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
            let cached = transitions.get_or_insert_with(key, CACHE_CAPACITY, || {
                let course = steps.get_or_insert_with((node, cause_print), CACHE_CAPACITY, || {
                    Ok(self.compute_step(id, before, cause, script, Some(interner), tally)?)
                })?;
                let mut passage = self.observe_step(id, before, past, cause, typed(course), tally);
                interner.history::<S>(Arc::clone(past));
                if !Arc::ptr_eq(&passage.ghost_state, past) {
                    passage.ghost_state = interner.history::<S>(passage.ghost_state);
                }
                Ok(Arc::new(passage))
            });
            cached.map(typed::<Transition<S>>).inspect(|passage| {
                let CachedStep { timer, request, .. } = &*passage.step;
                interner.has_confused_causes |=
                    *timer != cause.timer() || request.as_ref() != cause.request();
            })
        };
        if let Ok(passage) = &passed {
            tally.count(&passage.step.counter_ids);
        }
        passed
    }

    /// Computes the part of a transition that does not depend on the history.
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
            // Intern the input node too, so that it is checked for hash collisions. We may not have seen it
            // yet, because it can come from another worker, a tick or a reduction.
            interner.node(Arc::clone(before));
        }
        let step = CachedStep {
            phases: SmallVec::new(),
            sends: SmallVec::new(),
            counter_ids: CounterIds::new(),
            refused: false,
            is_dropped: false,
            has_merged: false,
            breach: None,
            timer: cause.timer(),
            request: cause.request().filter(|_| !self.is_simulation).cloned(),
        };
        let facts = StepFacts::default();
        let mut passing = StepRunner { rules: self, id, node: Arc::clone(before), step, facts, interner };
        passing.run(cause, script)?;
        if !self.is_simulation {
            tally.step_facts.add(passing.facts_since(before, cause));
        }
        let mut course = passing.step;
        if let Some(last) = course.phases.last().filter(|_| !course.is_dropped) {
            let (event, outputs) =
                (cause.event(id, before, 0, false), course.phases.iter().flat_map(|stage| &stage.outputs));
            course.counter_ids =
                tally.counter_ids(&self.spec, &event, (&before.machine, &last.after.machine), outputs);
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
            if let Err(property) = verdict.unwrap_or(Err(OBSERVERS_NEVER_PANIC)) {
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
        Transition { step, ghost_state, breach }
    }

    /// Records the properties whose premises are met by this event.
    fn record_premises(&self, seen: &Observation<'_, S>, history: &S::History, tally: &mut CoverageCounter) {
        tally.premises_met.resize(self.properties.len(), false);
        for (is_met, property) in tally.premises_met.iter_mut().zip(&self.properties) {
            *is_met = *is_met || property.premise.is_some_and(|premise| premise(seen, history));
        }
    }

    /// The node after a crash and recovery. `None` if recovery from its disk fails.
    pub(super) fn node_after_crash(&self, id: NodeId, node: &Node<S>, kept: usize) -> Option<Node<S>> {
        let (mut left, mut durable) = (node.clone(), Records::<S>::new());
        for held in node.ledger.kept_by_crash(kept) {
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

/// Runs one node through the phases of one action.
struct StepRunner<'a, S: Spec> {
    rules: &'a Rules<S>,
    id: NodeId,
    node: Arc<Frozen<S>>,
    step: CachedStep<S>,
    facts: StepFacts,
    /// The worker's cache of nodes and messages; `None` in simulations.
    interner: Option<&'a mut Interner>,
}

impl<S: Spec> StepRunner<'_, S> {
    fn run(&mut self, cause: &Cause<'_, S>, script: &[u32]) -> Result<(), Refused> {
        let mut node = self.clone_node();
        let input = match cause {
            Cause::Message(flying) => return self.receive(node, flying, script),
            Cause::Timer(timer) => {
                node.ledger.timers_mut().cancel(*timer);
                Input::Timer(*timer)
            }
            Cause::Request(request) => Input::Request((*request).clone()),
            Cause::Inbox => into_input::<S>(self.id, node.inbox.pop_front().ok_or(Refused::Impossible)?),
            Cause::Start => Input::Start,
            Cause::Flush => return self.flush(),
            Cause::Crash(kept) => return self.crash(*kept, script),
            Cause::WrongStart(mistake) => return self.start_wrongly(*mistake, script),
        };
        self.step(node, input, script)
    }

    /// The `StepFacts` of the action that has just run, where `before` is the node before the action.
    fn facts_since(&self, before: &Frozen<S>, cause: &Cause<'_, S>) -> StepFacts {
        let has_progress = self.facts.has_progress || self.node.machine != before.machine;
        // Don't count the initial `Start` step as progress. It runs while the initial world is built, so it
        // does not show that the search explored anything.
        StepFacts { has_progress: has_progress && !matches!(cause, Cause::Start), ..self.facts }
    }

    fn clone_node(&self) -> Node<S> {
        (**self.node).clone()
    }

    /// Steps the machine with a message from the network, if the machine admits it.
    fn receive(
        &mut self,
        mut node: Node<S>,
        flying: &InFlight<MessageOf<S>>,
        script: &[u32],
    ) -> Result<(), Refused> {
        let Envelope { from, message, .. } = flying.envelope();
        let has_admission = self.rules.has_admission;
        match catch_panic(|| !has_admission || node.machine.admit_message(*from, flying.origin(), message)) {
            Some(true) => {
                return self.step(node, Input::Message { from: *from, message: message.clone() }, script);
            }
            // The message was rejected, but `admit_message` takes `&mut self` and may have changed the
            // machine. So we still check the node and keep its new state.
            Some(false) => {
                if let Some(bound) = self.rules.spec.exceeded_bound(&node.machine) {
                    return Err(Refused::Bound(bound));
                }
                self.step.is_dropped = true;
                let breach = node.check_durable_state(&self.rules.spec).err();
                self.end_phase(node, Outputs::<S>::new(), Records::<S>::new(), breach);
            }
            None => self.note_panic(),
        }
        Ok(())
    }

    /// Records the panic that was just caught from a method of the machine as a violation.
    fn note_panic(&mut self) {
        self.step.breach.get_or_insert_with(Breach::machine_panicked);
    }

    /// Steps the machine, and performs the effects that may leave immediately.
    fn step(&mut self, mut node: Node<S>, input: InputOf<S::Machine>, script: &[u32]) -> Result<(), Refused> {
        let spec = &self.rules.spec;
        if script == TOO_WIDE {
            self.step.breach.get_or_insert(Breach::of(CHOICES_ARE_FEW));
            return Ok(());
        }
        let mut broken = None;
        let mut choice_ranges = Vec::new();
        let Some(stepped) = catch_panic(|| node.step(spec, input, script, &mut choice_ranges)) else {
            // The panic may have left `node` half updated, so discard it and keep the previous state.
            self.note_panic();
            return Ok(());
        };
        if !choice_ranges.is_empty() && !spec.makes_choices() {
            broken = Some(Breach::undeclared_choices(&choice_ranges));
        }
        if let Some(bound) = spec.exceeded_bound(&node.machine) {
            return Err(Refused::Bound(bound));
        }
        node.sort_held_sends();
        if spec.ticks().is_empty() {
            node.clear_due_times();
        }
        self.facts.has_read_clock |= stepped.has_read_clock.get();
        self.facts.has_moved_clock |= node.now != Time::ZERO;
        self.facts.has_progress |= stepped.has_effect;
        self.step.has_merged |= stepped.has_merged;
        let broken = broken.or_else(|| node.check_durable_state(spec).err());
        self.release_outputs(node, Records::<S>::new(), broken);
        if let Some(stage) = self.step.phases.last_mut() {
            stage.timers_set = stepped.timers_set;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Refused> {
        let mut node = self.clone_node();
        let batch = node.ledger.begin_batch(1).ok_or(Refused::Impossible)?;
        let durable: Records<S> = node.ledger.batch().cloned().collect();
        let broken = node.persist(durable.iter().cloned()).err().map(|error| Breach::record_refused(&error));
        node.ledger.complete(batch);
        self.release_outputs(node, durable, broken);
        Ok(())
    }

    /// Crashes the node after the first `kept` pending changes have happened, then recovers and starts it.
    fn crash(&mut self, kept: usize, script: &[u32]) -> Result<(), Refused> {
        let mut left = self.clone_node();
        if kept > left.ledger.pending_changes() {
            return Err(Refused::Impossible);
        }
        let (mut outputs, mut durable) = (Outputs::<S>::new(), Records::<S>::new());
        let happened: Vec<_> = left.ledger.kept_by_crash(kept).collect();
        for held in happened {
            match held {
                PendingEffect::Record(record) => durable.push(record),
                PendingEffect::Output(output @ (Output::Send { .. } | Output::Notify(_))) => {
                    self.perform_output(&mut left, &output);
                    outputs.push(output);
                }
                // Loopbacks and disk reads would only go to the node's own inbox, which the crash wipes.
                PendingEffect::Output(Output::Loopback(_) | Output::Load { .. }) => {}
            }
        }
        let broken = left.persist(durable.iter().cloned()).err().map(|error| Breach::record_refused(&error));
        let reborn = self.rules.recover_node(self.id, &left);
        self.end_phase(left, outputs, durable, broken);
        self.start(reborn, script)
    }

    /// Runs the `Start` step of the `recovered` node. If recovery failed, records that as a violation
    /// instead.
    fn start(&mut self, recovered: Result<Node<S>, Breach>, script: &[u32]) -> Result<(), Refused> {
        match recovered {
            Ok(node) => {
                self.end_phase(node.clone(), Outputs::<S>::new(), Records::<S>::new(), None);
                self.step(node, Input::Start, script)
            }
            Err(breach) => {
                self.step.breach.get_or_insert(breach);
                Ok(())
            }
        }
    }

    /// Crashes the node, which loses all pending effects, and starts it with a wrong disk. If recovery refuses
    /// that disk, the node recovers from its own.
    fn start_wrongly(&mut self, mistake: Mistake, script: &[u32]) -> Result<(), Refused> {
        let left = self.clone_node();
        let restart = self.rules.start_by_mistake(self.id, &left, mistake).ok_or(Refused::Impossible)?;
        self.end_phase(left, Outputs::<S>::new(), Records::<S>::new(), None);
        self.step.refused = restart.refused;
        self.end_phase(restart.stopped, Outputs::<S>::new(), Records::<S>::new(), None);
        self.start(restart.restarted, script)
    }

    /// Performs all outputs that are ready to leave.
    fn release_outputs(&mut self, mut node: Node<S>, durable: Records<S>, broken: Option<Breach>) {
        let mut outputs = Outputs::<S>::new();
        while let Some(output) = node.ledger.next_output() {
            self.perform_output(&mut node, &output);
            outputs.push(output);
        }
        self.end_phase(node, outputs, durable, broken);
    }

    /// Finishes one `Phase`: records the node's new state, and the outputs and durable records of that phase.
    fn end_phase(&mut self, node: Node<S>, outputs: Outputs<S>, durable: Records<S>, breach: Option<Breach>) {
        let after = Arc::new(Frozen::new(node));
        self.node = match &mut self.interner {
            Some(interner) => interner.node(after),
            None => after,
        };
        let (after, timers_set) = (Arc::clone(&self.node), SmallVec::new());
        self.step.phases.push(Phase { after, outputs, durable, timers_set, breach });
    }

    /// Performs one output. A message to a node that does not exist is lost.
    fn perform_output(&mut self, node: &mut Node<S>, output: &OutputOf<S::Machine>) {
        let spec = &self.rules.spec;
        match output {
            Output::Send { to, message }
                if node_index(*to) < spec.nodes() && spec.is_connected(self.id, *to) =>
            {
                self.send(&node.machine, *to, message);
            }
            Output::Send { to, .. } => self.facts.has_unknown_receiver |= node_index(*to) >= spec.nodes(),
            Output::Loopback(message) => {
                let first_read =
                    node.inbox.iter().position(|owed| matches!(owed, PendingInput::Loaded { .. }));
                let overtaken = first_read.filter(|_| spec.loopbacks_overtake_reads());
                node.inbox
                    .insert(overtaken.unwrap_or(node.inbox.len()), PendingInput::Loopback(message.clone()));
            }
            Output::Notify(notice) => notify_application(spec, node, notice),
            Output::Load { log, from, upto } => {
                let entries = node.disk().range(*log, *from..=*upto).cloned().collect();
                node.inbox.push_back(PendingInput::Loaded { log: *log, from: *from, entries });
            }
        }
    }

    /// Puts a message in flight. Like a real driver, we pass it through `for_peer` (assuming that the peer
    /// runs the same release), and attach the sender's `origin`.
    fn send(&mut self, sender: &S::Machine, to: NodeId, message: &MessageOf<S>) {
        let Rules { spec, symmetric, has_admission, .. } = self.rules;
        let departure = catch_panic(|| {
            let origin = if *has_admission { sender.origin() } else { None };
            (S::Machine::for_peer(message.clone(), S::Machine::CAPABILITIES), origin)
        });
        let Some((adapted, origin)) = departure else { return self.note_panic() };
        let Some(message) = adapted else { return };
        // Only symmetry reduction uses the signature (a hash that ignores node ids), so skip it otherwise.
        let signature = if *symmetric { spec.message_signature(&message) } else { 0 };
        let sent = Arc::new(InFlight::new(Envelope { from: self.id, to, message }, origin, signature));
        self.step.sends.push(match &mut self.interner {
            Some(interner) => interner.message::<S>(sent),
            None => sent,
        });
    }
}

/// Delivers a notice to the modelled application, which may advance its applied index and queue a request in
/// response.
fn notify_application<S: Spec>(spec: &S, node: &mut Node<S>, notice: &crate::spec::NoticeOf<S>) {
    if let Some(applied) = spec.applied_index(notice) {
        node.applied = node.applied.max(applied);
    }
    node.inbox.extend(spec.response(notice).map(PendingInput::Request));
}
