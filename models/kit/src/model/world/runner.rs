//! Runs one node through one action: steps its machine, performs its outputs, and crashes and recovers it.

use std::mem::discriminant;
use std::sync::Arc;

use quorate::id::{LogId, NodeId};
use quorate::ledger::{Output, OutputOf, PendingEffect};
use quorate::machine::{Capabilities, Input, InputOf, Machine as _};
use quorate::time::Time;
use smallvec::SmallVec;

use super::interner::Interner;
use super::transition::{CachedStep, Cause, Outputs, Phase, Records};
use super::{Breach, CHOICES_ARE_FEW, Mistake, Refused, Rules, Script, TOO_WIDE, node_index};
use crate::coverage::{CounterIds, StepFacts};
use crate::network::{Envelope, InFlight, transmitted};
use crate::node::{CrashCut, Frozen, Node, PendingInput};
use crate::panics::catch_panic;
use crate::spec::{MessageOf, NoticeOf, Spec, Waiver};

/// Runs one node through the phases of one action.
struct StepRunner<'a, S: Spec> {
    rules: &'a Rules<S>,
    id: NodeId,
    node: Arc<Frozen<S>>,
    step: CachedStep<S>,
    facts: StepFacts,
    /// How often each step of the machine is run again, to test that it is deterministic.
    repetitions: usize,
    /// How many outputs leave in the next step before a crash interrupts it.
    outputs_max: Option<usize>,
    /// The worker's cache of nodes and messages; `None` in simulations.
    interner: Option<&'a mut Interner>,
}

impl<S: Spec> Rules<S> {
    /// Runs node `id` through the phases of `cause`. Also returns what its steps have done.
    pub(super) fn run_phases(
        &self,
        id: NodeId,
        before: &Arc<Frozen<S>>,
        (cause, script): (&Cause<'_, S>, &Script),
        repetitions: usize,
        interner: Option<&mut Interner>,
    ) -> Result<(CachedStep<S>, StepFacts), Refused> {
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
        let mut runner = StepRunner {
            rules: self,
            id,
            node: Arc::clone(before),
            step,
            facts: StepFacts::default(),
            repetitions,
            outputs_max: None,
            interner,
        };
        runner.run(cause, script)?;
        let facts = runner.facts_since(before, cause);
        Ok((runner.step, facts))
    }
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
            Cause::Request(request) => {
                let is_like =
                    |sample: Option<_>| sample.is_some_and(|it| discriminant(&it) == discriminant(*request));
                self.facts.has_reported_space |= is_like(S::Machine::space_request(0, 0));
                self.facts.has_reported_damage |= is_like(S::Machine::damage_request(LogId(0), 1));
                Input::Request((*request).clone())
            }
            Cause::Inbox(pick) => {
                let input = node.picked_input(self.id, *pick).ok_or(Refused::Impossible)?;
                node.inbox.remove(pick.position);
                input
            }
            Cause::Start => Input::Start,
            Cause::Flush => return self.flush(),
            Cause::Crash(cut) => return self.crash(*cut, script),
            Cause::Interrupted { step, script: step_script, outputs } => {
                // A limit that is already set belongs to a further crash, which interrupts the restart below.
                let restart_outputs_max = self.outputs_max.replace(*outputs);
                self.run(step, step_script)?;
                // `release_outputs` has cleared the limit only if an output was left to lose.
                if self.outputs_max.is_some() {
                    return Err(Refused::Impossible);
                }
                self.outputs_max = restart_outputs_max;
                return self.crash(CrashCut::after(0), script);
            }
            Cause::WrongStart(mistake) => return self.start_wrongly(*mistake, script),
        };
        self.step(node, input, script)
    }

    /// The `StepFacts` of the action that has just run, where `before` is the node before the action.
    fn facts_since(&self, before: &Frozen<S>, cause: &Cause<'_, S>) -> StepFacts {
        let has_progress = self.facts.has_progress || self.node.machine != before.machine;
        // Don't count the initial `Start` step as progress. It runs while the initial world is built, so it
        // does not show that the search explored anything.
        let has_progress = has_progress && !matches!(cause, Cause::Start);
        let has_separable_start = self.rules.can_separate_first_start(cause, &self.step);
        StepFacts { has_progress, has_separable_start, ..self.facts }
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
        let repeated = (self.repetitions > 0).then(|| (node.clone(), input.clone()));
        let Some(stepped) = catch_panic(|| node.step(self.rules, input, script, &mut choice_ranges)) else {
            // The panic may have left `node` half updated, so discard it and keep the previous state.
            self.note_panic();
            return Ok(());
        };
        if let Some((before, input)) = repeated {
            self.repeat(&before, &input, script, &node);
        }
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

    /// Runs a step again, and notes if the node then differs from `after`. A search caches each step, so it would
    /// otherwise explore only one result of a step that reads a random number or the order of a `HashMap`.
    fn repeat(&self, before: &Node<S>, input: &InputOf<S::Machine>, script: &[u32], after: &Node<S>) {
        for _ in 0..self.repetitions {
            let mut again = before.clone();
            let stepped = catch_panic(|| again.step(self.rules, input.clone(), script, &mut Vec::new()));
            if stepped.is_none() || again != *after {
                let (id, machine) = (self.id, &before.machine);
                let describe =
                    || format!("{id} gives different results for {input:?} in the state {machine:?}");
                return self.rules.notes.note_impurity(describe);
            }
        }
    }

    fn flush(&mut self) -> Result<(), Refused> {
        let mut node = self.clone_node();
        let batch = node.ledger.begin_batch(1).ok_or(Refused::Impossible)?;
        let durable: Records<S> = node.ledger.batch().cloned().collect();
        let broken = node.persist(durable.iter().cloned()).err().map(|error| Breach::record_refused(&error));
        node.ledger.complete(batch);
        node.count_flush();
        self.release_outputs(node, durable, broken);
        Ok(())
    }

    /// Crashes the node at `cut`, then recovers and starts it.
    fn crash(&mut self, cut: CrashCut, script: &[u32]) -> Result<(), Refused> {
        let mut left = self.clone_node();
        if cut.kept > left.ledger.pending_changes() {
            return Err(Refused::Impossible);
        }
        let (mut outputs, mut durable) = (Outputs::<S>::new(), Records::<S>::new());
        for held in left.kept_by_crash(cut) {
            match held {
                PendingEffect::Record(record) => durable.push(record),
                PendingEffect::Output(output @ (Output::Send { .. } | Output::Notify(_))) => {
                    self.perform_output(&mut left, &output, false);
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
            if self.outputs_max.take_if(|most| *most == outputs.len()).is_some() {
                while node.ledger.next_output().is_some() {}
                break;
            }
            self.perform_output(&mut node, &output, !durable.is_empty());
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

    /// Performs one output. A message to a node that does not exist is lost. `has_waited` says whether a flush
    /// has released the output.
    fn perform_output(&mut self, node: &mut Node<S>, output: &OutputOf<S::Machine>, has_waited: bool) {
        let spec = &self.rules.spec;
        match output {
            Output::Send { to, message }
                if node_index(*to) < spec.nodes() && spec.is_connected(self.id, *to) =>
            {
                self.send(&node.machine, *to, message);
            }
            Output::Send { to, .. } => self.facts.has_unknown_receiver |= node_index(*to) >= spec.nodes(),
            Output::Loopback(message) => node.inbox.push_back(PendingInput::Loopback(message.clone())),
            Output::Notify(notice) => notify_application(spec, node, notice),
            Output::Load { log, from, upto } => {
                self.facts.has_loaded = true;
                node.load(*log, *from, *upto, has_waited);
            }
        }
    }

    /// Puts a message in flight. Like a real driver, we pass it through `for_peer` (assuming that the peer
    /// runs the same release), encode it, and attach the sender's `origin`.
    fn send(&mut self, sender: &S::Machine, to: NodeId, message: &MessageOf<S>) {
        let Rules { spec, symmetric, has_admission, .. } = self.rules;
        let departure = catch_panic(|| {
            let origin = if *has_admission { sender.origin() } else { None };
            (S::Machine::for_peer(message.clone(), S::Machine::CAPABILITIES), origin)
        });
        let Some((adapted, origin)) = departure else { return self.note_panic() };
        if S::Machine::CAPABILITIES != Capabilities::NONE && !self.rules.waives(Waiver::OlderPeers) {
            let oldest = catch_panic(|| S::Machine::for_peer(message.clone(), Capabilities::NONE));
            self.facts.adapts_to_peers |= oldest.as_ref() != Some(&adapted);
        }
        let Some(mut message) = adapted else { return };
        if !self.rules.waives(Waiver::Encoding) {
            match catch_panic(|| transmitted(&message)) {
                Some(Ok(decoded)) => message = decoded,
                Some(Err(error)) => {
                    self.step.breach.get_or_insert_with(|| Breach::undecodable(&message, &error));
                    return;
                }
                None => return self.note_panic(),
            }
        }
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
pub(super) fn notify_application<S: Spec>(spec: &S, node: &mut Node<S>, notice: &NoticeOf<S>) {
    if let Some(applied) = spec.applied_index(notice) {
        node.applied = node.applied.max(applied);
    }
    node.inbox.extend(spec.response(notice).map(PendingInput::Request));
}
