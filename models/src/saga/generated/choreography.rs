//! Participants run several sagas of random definitions. A crash may follow any effect of a step, and events are lost, repeated and forged.
//!
//! The applications know what has really happened to each key, and judge each call and each end by that.

use std::collections::BTreeMap;
use std::mem::take;

use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::choreography::{Message, Timer};
use quorate::machine::{Input, InputOf};
use quorate::saga::choreography::{Answer, Call, Config, GlobalSagaId, Member, Notice, Rejection, Request};
use quorate::saga::{Action, Cause, End, Kind, OnUnknownOutcome, Outcome, Resolution, SagaId, StepSet};
use quorate::time::Delay;

use super::fixture::SECOND;
use super::graphs::{Graph, NODES, step_id};
use super::host::{Host, Outputs, UNREADABLE};
use super::participant::{Machine, View};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator = Generator {
    claim: "choreographed sagas are atomic, end, and are forgotten",
    must_reach: &[COMPLETED, COMPENSATED, CUT],
    run,
};

const COMPLETED: &str = "participants complete a saga";
const COMPENSATED: &str = "participants compensate a saga";
const CUT: &str = "a participant crashes within a step";

const ID: RequestId = RequestId(1);
const STRANGER: NodeId = NodeId(9);

/// What has really happened in a saga.
struct Truth {
    graph: Graph,
    input: Vec<u8>,
    keys: Vec<Key>,
    /// The end that each participant has reported.
    ends: BTreeMap<NodeId, End>,
    /// The causes for which the initiator may have requested a cancellation.
    requested: Vec<Cause>,
}

#[derive(Clone, Default)]
struct Key {
    /// Done, refused or undone.
    outcome: Option<Outcome>,
    was_called: bool,
    was_done: bool,
}

struct World<'a> {
    run: &'a mut Run,
    random: Dice,
    graphs: [Graph; 3],
    config: Config,
    hosts: BTreeMap<NodeId, Host<Machine>>,
    /// The nodes that lack a definition, and its position.
    missing: BTreeMap<NodeId, usize>,
    network: Vec<(NodeId, NodeId, Message<Vec<u8>>)>,
    calls: Vec<(NodeId, Call<Vec<u8>>)>,
    truths: BTreeMap<GlobalSagaId, Truth>,
    has_faults: bool,
}

fn run(run: &mut Run) {
    (0..3).for_each(|_| simulate(run));
}

fn simulate(run: &mut Run) {
    let mut random = run.dice();
    let graphs = Graph::three(&mut random);
    let mut config = Config::new(ClusterId(1), NODES, graphs.iter().map(Graph::definition));
    config.resend_interval = Delay::exactly(SECOND * random.pick(&[1, 7]));
    config.max_sagas = random.pick(&[1, 2, 3]);
    config.set_max_log_entries(6 * config.max_sagas as u64 + random.pick(&[0, 9]));
    config.max_input_bytes = 2;
    let host = |me| {
        let member = Member { me, config: config.clone().into() };
        let mut host = Host::<Machine>::new(member, |notice| matches!(notice, Notice::Rejected { .. }));
        host.can_encode = |message| !matches!(message, Message::Event(event) if event.input == UNREADABLE);
        (me, host)
    };
    let mut world = World {
        hosts: NODES.map(host).into(),
        missing: BTreeMap::new(),
        network: Vec::new(),
        calls: Vec::new(),
        truths: BTreeMap::new(),
        has_faults: true,
        graphs,
        config,
        random,
        run,
    };
    NODES.into_iter().for_each(|node| world.restart(node));
    for _ in 0..600 {
        world.run.count_events(1);
        world.next_move();
    }
    world.heal();
}

/// Moves.
impl World<'_> {
    fn next_move(&mut self) {
        let node = self.random.pick(&NODES);
        match self.random.index(100) {
            0 => {
                self.hosts[&node].assert_durable();
                self.restart(node);
            }
            1..40 => {
                let Some(envelope) = self.random.take(&mut self.network) else { return };
                let copies = self.random.pick(&[0, 1, 1, 1, 1, 1, 2]);
                self.network.extend((copies == 2).then(|| envelope.clone()));
                if copies > 0 {
                    self.step(envelope.1, Input::Message { from: envelope.0, message: envelope.2 });
                }
            }
            40..42 => self.forge_event(),
            42..44 => self.forge_answer(node),
            44..68 => {
                let Some((node, call)) = self.random.take(&mut self.calls) else { return };
                self.calls.extend(self.random.one_in(6).then(|| (node, call.clone())));
                self.answer(node, &call);
            }
            68..78 => {
                let timers: Vec<_> = self.hosts[&node].timers.keys().copied().collect();
                if let Some(timer) = self.random.try_pick(&timers) {
                    self.step(node, Input::Timer(timer));
                }
            }
            _ => {
                let node = self.random.pick(&[NODES[0], node]);
                let request = self.any_request(node);
                self.step(node, Input::Request(request));
            }
        }
    }

    fn any_request(&mut self, node: NodeId) -> Request<Vec<u8>> {
        let machine = &self.hosts[&node].machine;
        let saga = SagaId(machine.forgotten_below(node).0.saturating_sub(1) + self.random.below(5));
        let stuck =
            machine.sagas().flat_map(|(saga, state)| state.stuck.iter().map(move |step| (saga, step)));
        let stuck: Vec<_> = stuck.collect();
        match self.random.index(20) {
            0..6 => {
                let Graph { id: definition, version, .. } = self.graphs[self.random.index(3)];
                let input = vec![7; self.random.pick(&[0, 2, 2, 2, 2, 3])];
                let input = if self.random.one_in(12) { UNREADABLE.into() } else { input };
                Request::Begin { id: ID, saga, definition, version, input }
            }
            6..8 => Request::Cancel { id: ID, saga },
            8..12 => {
                let any = (GlobalSagaId { initiator: node, saga }, step_id(0));
                let (saga, step) = self.random.try_pick(&stuck).unwrap_or(any);
                let key = self.truths.get(&saga).map(|truth| &truth.keys[usize::from(step.0)]);
                // An operator never contradicts the truth.
                let resolutions = match key.and_then(|key| key.outcome) {
                    Some(Outcome::Refused) => {
                        [Resolution::Retry, Resolution::Retry, Resolution::WithoutEffect]
                    }
                    Some(_) => [Resolution::Retry, Resolution::Succeeded, Resolution::Succeeded],
                    None => [Resolution::Retry, Resolution::Succeeded, Resolution::WithoutEffect],
                };
                Request::Resolve { id: ID, saga, step, resolution: self.random.pick(&resolutions) }
            }
            _ => Request::Forget { id: ID, saga },
        }
    }

    /// The application carries out a call, or fails to.
    fn answer(&mut self, node: NodeId, call: &Call<Vec<u8>>) {
        let truth = self.truths.get_mut(&saga_of(call)).unwrap();
        let at = usize::from(call.key.step.0);
        let is_retriable = truth.graph.steps[at].kind == Kind::Retriable;
        let key = &mut truth.keys[at];
        let outcome = match (call.action, key.outcome) {
            (Action::Undo, _) if self.has_faults && self.random.one_in(8) => Outcome::Refused,
            _ if self.has_faults && self.random.one_in(4) => Outcome::RetryLater,
            (Action::Undo, _) => key.set(Outcome::Undone),
            (_, Some(Outcome::Done)) => Outcome::Done,
            (_, Some(_)) => Outcome::Refused,
            (Action::Probe, None) => Outcome::Unseen,
            // An operator can mend what prevents a retriable step.
            _ if self.has_faults && is_retriable && self.random.one_in(5) => Outcome::Refused,
            _ if self.has_faults && !is_retriable && self.random.one_in(8) => key.set(Outcome::Refused),
            _ => key.set(Outcome::Done),
        };
        self.step(node, Input::Request(Request::Answer(call.answer(outcome))));
    }

    /// Changes an event so that no correct participant would send it.
    fn forge_event(&mut self) {
        let Some((mut from, to, Message::Event(mut event))) = self.random.try_pick(&self.network) else {
            return;
        };
        let machine = &self.hosts[&to].machine;
        let name = event.saga;
        event.low_watermark = machine.forgotten_below(name.initiator);
        if name.saga < event.low_watermark || self.missing.contains_key(&to) {
            return;
        }
        let known = machine.sagas().find(|(other, _)| *other == name).map(|(_, state)| state.facts);
        let of_initiator = machine.sagas().filter(|(other, _)| other.initiator == name.initiator).count();
        if known.is_none() && of_initiator == self.config.max_sagas {
            return;
        }
        let unless_new = |reason| if known.is_some() { Rejection::Contradiction } else { reason };
        let steps = &self.truths[&name].graph.steps;
        let is_open = |at: &usize| !known.unwrap_or_default().done.contains(step_id(*at));
        let own = (0..steps.len()).filter(is_open).find(|at| steps[*at].service == to);
        let mut reason = Rejection::Contradiction;
        match (self.random.index(12), own) {
            (0, _) => {
                from = self.random.pick(&[STRANGER, to]);
                reason = Rejection::NotAParticipant;
            }
            (1, _) => {
                event.saga.initiator = STRANGER;
                reason = Rejection::NotAParticipant;
            }
            (2, _) => {
                event.fingerprint = !event.fingerprint;
                reason = unless_new(Rejection::UnknownDefinition);
            }
            (3, _) => {
                event.input = vec![7; 3];
                reason = unless_new(Rejection::BeyondLimit);
            }
            (4, _) if to == name.initiator => {
                event.saga.saga = SagaId(9999);
                reason = Rejection::UnknownSaga;
            }
            (5, _) if known.is_some() && machine.end(name).is_none() => {
                event.low_watermark = SagaId(name.saga.0 + 1);
            }
            (6, _) => event.facts.cancel_requested = Some(Cause::Refused(step_id(0))),
            (7 | 8, Some(own)) => event.facts.done.insert(step_id(own)),
            (9, _) => {
                event.facts.cause = Some(Cause::Cancelled);
                event.facts.failed = StepSet::EMPTY;
            }
            (10, _) if !steps[steps.len() - 1].after.is_empty() => {
                event.facts.done = StepSet::of(step_id(steps.len() - 1));
            }
            _ => event.facts.done.insert(step_id(steps.len())),
        }
        let rejection = Notice::Rejected { from, reason };
        self.assert_dropped(to, Input::Message { from, message: Message::Event(event) }, Some(rejection));
    }

    /// An answer that no correct application gives, or one for a forgotten saga.
    fn forge_answer(&mut self, node: NodeId) {
        let machine = &self.hosts[&node].machine;
        let sagas: Vec<_> = machine.sagas().map(|(name, state)| (name, state.facts)).collect();
        let Some((name, facts)) = self.random.try_pick(&sagas).filter(|_| !self.missing.contains_key(&node))
        else {
            return;
        };
        let graph = &self.truths[&name].graph;
        let at = self.random.index(graph.steps.len());
        let is_due = graph.steps[at].after.iter().all(|on| facts.done.contains(*on));
        let is_done = facts.done.contains(step_id(at));
        let mut key = name.key(step_id(at));
        let low_watermark = machine.forgotten_below(name.initiator);
        let (action, outcome, reason) = match self.random.index(6) {
            0 if low_watermark.0 > 0 => {
                key.saga.0 = low_watermark.0 - 1;
                (Action::Do, Outcome::Done, None)
            }
            0 => {
                key.saga.0 = 9999;
                (Action::Do, Outcome::Done, Some(Rejection::UnknownSaga))
            }
            _ if graph.steps[at].service != node => (Action::Do, Outcome::Done, Some(Rejection::UnknownStep)),
            1 | 2 if !is_due => (
                Action::Do,
                self.random.pick(&[Outcome::Done, Outcome::Refused]),
                Some(Rejection::UnexpectedAnswer),
            ),
            1..4 if is_done && !facts.is_compensating() => {
                (Action::Do, Outcome::Refused, Some(Rejection::Contradiction))
            }
            4 if !facts.is_compensating() => {
                (Action::Undo, Outcome::Undone, Some(Rejection::UnexpectedAnswer))
            }
            _ => (Action::Do, Outcome::Unseen, Some(Rejection::UnexpectedAnswer)),
        };
        let answer = Request::Answer(Answer { key, attempt: 0, action, outcome });
        self.assert_dropped(
            node,
            Input::Request(answer),
            reason.map(|reason| Notice::Rejected { from: node, reason }),
        );
    }

    fn assert_dropped(&mut self, node: NodeId, input: InputOf<Machine>, notice: Option<Notice<Vec<u8>>>) {
        let host = self.hosts.get_mut(&node).unwrap();
        let before = host.machine.clone();
        let outputs = host.step(input.clone());
        assert_eq!(outputs.notices, notice.as_slice(), "the notices for {input:?}");
        assert!(host.machine == before && outputs.sent.is_empty(), "{input:?} must change nothing");
    }

    fn restart(&mut self, node: NodeId) {
        let mut config = self.config.clone();
        self.missing.remove(&node);
        if self.has_faults && self.random.one_in(8) {
            let at = self.random.index(self.graphs.len());
            self.missing.insert(node, at);
            config.definitions.remove(at);
        }
        let outputs = self.hosts.get_mut(&node).unwrap().restart(Member { me: node, config: config.into() });
        let view = self.view(node);
        view.judge_restart(&outputs.notices);
        view.judge_timers();
        self.follow(node, outputs, false);
    }

    fn view(&self, node: NodeId) -> View<'_> {
        let graphs = self.graphs.iter().enumerate().filter(|(at, _)| self.missing.get(&node) != Some(at));
        View {
            me: node,
            host: &self.hosts[&node],
            config: &self.config,
            deployed: graphs.map(|(_, graph)| graph).collect(),
        }
    }

    fn step(&mut self, node: NodeId, input: InputOf<Machine>) {
        let expectation = self.view(node).expect(&input);
        if expectation.is_accepted() {
            self.note_input(node, &input);
        }
        let max_effects =
            if self.has_faults && self.random.one_in(20) { self.random.index(7) } else { usize::MAX };
        let outputs = self.hosts.get_mut(&node).unwrap().step_until(input.clone(), max_effects);
        let is_cut = outputs.is_cut;
        if !is_cut {
            let view = self.view(node);
            view.judge_step(&expectation, &outputs, &input);
            view.judge_timers();
        }
        let is_unseen =
            matches!(&input, Input::Request(Request::Answer(answer)) if answer.outcome == Outcome::Unseen);
        self.follow(node, outputs, is_unseen);
        if is_cut {
            self.run.reach(CUT);
            self.restart(node);
        }
    }

    /// Notes what a valid input makes true, even if its participant crashes.
    fn note_input(&mut self, node: NodeId, input: &InputOf<Machine>) {
        let own = |saga: &SagaId| GlobalSagaId { initiator: node, saga: *saga };
        let state = |name| self.hosts[&node].machine.sagas().find(|(other, _)| *other == name);
        match input {
            Input::Request(Request::Begin { saga, definition, version, input, .. })
                if state(own(saga)).is_none() =>
            {
                let graph =
                    self.graphs.iter().find(|graph| (graph.id, graph.version) == (*definition, *version));
                let graph = graph.unwrap().clone();
                let keys = vec![Key::default(); graph.steps.len()];
                let truth =
                    Truth { graph, input: input.clone(), keys, ends: BTreeMap::new(), requested: Vec::new() };
                self.truths.insert(own(saga), truth);
            }
            Input::Request(Request::Cancel { saga, .. }) => {
                self.truths.get_mut(&own(saga)).unwrap().requested.push(Cause::Cancelled);
            }
            Input::Timer(Timer::Deadline { saga }) => {
                self.truths.get_mut(saga).unwrap().requested.push(Cause::DeadlineExceeded);
            }
            Input::Request(Request::Resolve { saga, step, resolution, .. }) => {
                let outcome = match resolution {
                    Resolution::Retry => return,
                    Resolution::WithoutEffect => Outcome::Refused,
                    _ if state(*saga).unwrap().1.facts.is_compensating() => Outcome::Undone,
                    _ => Outcome::Done,
                };
                self.truths.get_mut(saga).unwrap().keys[usize::from(step.0)].set(outcome);
            }
            _ => {}
        }
    }

    /// `is_unseen`: whether the step has handled the answer to a probe that has found nothing.
    fn follow(&mut self, node: NodeId, outputs: Outputs<Machine>, is_unseen: bool) {
        self.network.extend(outputs.sent.into_iter().map(|(to, message)| (node, to, message)));
        for notice in outputs.notices {
            match notice {
                Notice::Call(call) => {
                    self.truths.get_mut(&saga_of(&call)).unwrap().judge_call(node, &call, is_unseen);
                    self.calls.push((node, call));
                }
                Notice::Ended { saga, end } => {
                    self.truths.get_mut(&saga).unwrap().judge_end(node, end);
                    self.run.reach(if end == End::Completed { COMPLETED } else { COMPENSATED });
                }
                Notice::Rejected { .. } => {
                    assert!(self.missing.contains_key(&node), "a valid input must be accepted: {notice:?}");
                }
                _ => {}
            }
        }
    }
}

/// The end of the faults.
impl World<'_> {
    fn heal(&mut self) {
        self.has_faults = false;
        self.missing.clone().into_keys().for_each(|node| self.restart(node));
        let begun = NODES.iter().flat_map(|node| {
            self.hosts[node].machine.sagas().map(|(name, _)| name).filter(|name| name.initiator == *node)
        });
        let open: Vec<_> = begun.collect();
        self.exchange_events();
        open.iter().for_each(|name| self.judge_cancellation(*name));
        // Each round finishes a step of each saga, in one of two directions. A probe and a failed attempt take further ones.
        for _ in 0..40 {
            self.work(&open);
        }
        for (node, host) in &self.hosts {
            host.assert_durable();
            assert!(host.timers.is_empty(), "no timer must remain at {node}: {:?}", host.timers);
            let retained = host.machine.sagas().find(|(name, _)| open.contains(name));
            assert_eq!(retained, None, "{node} must forget each saga once the faults have ended");
        }
        for (name, truth) in
            self.truths.iter().filter(|(name, truth)| open.contains(name) || !truth.ends.is_empty())
        {
            let mut participants = truth.graph.steps.iter().map(|step| step.service).chain([name.initiator]);
            assert!(
                participants.all(|node| truth.ends.contains_key(&node)),
                "all must report the end of {name}"
            );
        }
    }

    fn exchange_events(&mut self) {
        self.expire(|timer| matches!(timer, Timer::Resend { .. }));
        for _ in 0..100 {
            for (from, to, message) in take(&mut self.network) {
                self.step(to, Input::Message { from, message });
            }
        }
        assert!(self.network.is_empty(), "the participants must come to rest");
    }

    fn expire(&mut self, is_wanted: fn(&Timer) -> bool) {
        for node in NODES {
            for timer in self.hosts[&node].timers.clone().into_keys().filter(is_wanted) {
                if self.hosts[&node].timers.contains_key(&timer) {
                    self.step(node, Input::Timer(timer));
                }
            }
        }
    }

    /// A cancellation that has reached everybody is in time if a compensatable step is not done.
    fn judge_cancellation(&self, name: GlobalSagaId) {
        let machine = &self.hosts[&name.initiator].machine;
        let Some((_, state)) = machine.sagas().find(|(other, _)| *other == name) else { return };
        let truth = &self.truths[&name];
        let mut steps = truth.graph.steps.iter().zip(&truth.keys);
        let is_in_time = steps.any(|(step, key)| step.kind == Kind::Compensatable && !key.was_done);
        let is_due = is_in_time && state.facts.cancel_requested.is_some();
        assert!(!is_due || state.facts.is_compensating(), "the cancellation of {name} must take effect");
    }

    fn work(&mut self, open: &[GlobalSagaId]) {
        self.expire(|timer| matches!(timer, Timer::Step { .. }));
        for node in NODES {
            let sagas = self.hosts[&node].machine.sagas();
            let stuck = sagas.flat_map(|(saga, state)| state.stuck.iter().map(move |step| (saga, step)));
            for (saga, step) in stuck.collect::<Vec<_>>() {
                let retry = Request::Resolve { id: ID, saga, step, resolution: Resolution::Retry };
                self.step(node, Input::Request(retry));
            }
        }
        for _ in 0..20 {
            for (node, call) in take(&mut self.calls) {
                self.answer(node, &call);
            }
        }
        self.exchange_events();
        for name in open {
            if self.hosts[&name.initiator].machine.end(*name).is_some() {
                self.step(name.initiator, Input::Request(Request::Forget { id: ID, saga: name.saga }));
            }
        }
        for (node, call) in take(&mut self.calls) {
            self.answer(node, &call);
        }
    }
}

const fn saga_of(call: &Call<Vec<u8>>) -> GlobalSagaId {
    GlobalSagaId { initiator: call.key.owner, saga: call.key.saga }
}

impl Key {
    fn set(&mut self, outcome: Outcome) -> Outcome {
        self.was_done |= outcome == Outcome::Done;
        self.outcome = Some(outcome);
        outcome
    }

    fn has_effect(&self) -> bool {
        self.outcome == Some(Outcome::Done)
    }

    /// Whether it has its effect, or a late call may still cause it.
    fn may_have_effect(&self) -> bool {
        self.has_effect() || (self.was_called && self.outcome.is_none())
    }
}

impl Truth {
    fn judge_call(&mut self, node: NodeId, call: &Call<Vec<u8>>, is_unseen: bool) {
        let at = usize::from(call.key.step.0);
        let step = &self.graph.steps[at];
        assert_eq!((node, call.task, &call.input), (step.service, step.task, &self.input), "the arguments");
        assert!(self.ends.is_empty(), "{call:?} must precede the end");
        assert!(self.graph.dependencies(at).all(|on| self.keys[on].was_done), "{call:?} must be due");
        let probes = step.policy.on_unknown_outcome == OnUnknownOutcome::Probe;
        let is_allowed = match call.action {
            Action::Do => !probes || is_unseen || !self.keys[at].was_called,
            Action::Probe => probes,
            _ => {
                let is_last = !self.graph.dependents(at).any(|later| self.keys[later].may_have_effect());
                let is_past_pivot =
                    self.graph.pivot().is_some_and(|pivot| self.keys[pivot].may_have_effect());
                step.kind == Kind::Compensatable && is_last && !is_past_pivot
            }
        };
        assert!(is_allowed, "{call:?} must have the action that is due");
        self.keys[at].was_called |= call.action == Action::Do;
    }

    fn judge_end(&mut self, node: NodeId, end: End) {
        let is_true = match end {
            End::Completed => self.keys.iter().all(Key::has_effect),
            End::Compensated { cause } => {
                let is_request = matches!(cause, Cause::Cancelled | Cause::DeadlineExceeded);
                !self.keys.iter().any(Key::may_have_effect)
                    && (!is_request || self.requested.contains(&cause))
            }
        };
        assert!(is_true, "{end:?} must be true");
        assert!(self.ends.values().all(|other| *other == end), "all participants must report {end:?}");
        self.ends.insert(node, end);
    }
}
