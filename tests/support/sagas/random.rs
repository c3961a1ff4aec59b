//! Sagas of several definitions and versions share a short log, under random faults. Once the faults stop, each saga ends with its
//! guarantees, and with the same outcome at all nodes.

use quorate::saga::choreography::GlobalSagaId;
use quorate::saga::{
    Action, Definition, DefinitionId, End, Kind, OnUnknownOutcome, SagaId, Step, StepGraph, Version,
};

use crate::bench::*;
use crate::dice::Dice;
use crate::faults;
use crate::protocol::JOURNAL;

const SAGAS: u32 = 5;
const DOUBTS: [OnUnknownOutcome; 2] = [OnUnknownOutcome::Probe, OnUnknownOutcome::Retry];

/// A saga that the application may begin, any number of times.
struct Order {
    saga: GlobalSagaId,
    plan: Definition,
    input: u32,
    is_accepted: bool,
}

#[test]
fn sagas_keep_their_guarantees_under_random_faults() {
    let mut compactions = 0;
    let mut completions = Vec::new();
    for seed in crate::tier::seeds(0..1600) {
        let random = &mut Dice::new(seed);
        let (mut bench, mut orders) = prepare(random);
        orders[0].begin(&mut bench);
        for _ in 0..random.index(300) {
            let at = random.index(orders.len());
            next_move(&mut bench, &mut orders[at], random);
        }
        bench.services.fates.clear();
        faults::heal(&mut bench);
        for order in &orders {
            completions.extend(order.judge(&bench).map(|end| end == End::Completed));
            bench.forget(name(order.saga));
        }
        faults::assert_forgotten(&mut bench);
        compactions += usize::from(bench.initiator(SAGA).1.entry(JOURNAL, 1).is_none());
    }
    assert!(compactions >= 10, "only {compactions} runs have compacted the log");
    assert!(completions.contains(&true) && completions.contains(&false));
}

fn prepare(random: &mut Dice) -> (Bench, Vec<Order>) {
    let mut plans =
        [(1, 1), (1, 2), (2, 1)].map(|(id, version)| any_graph(DefinitionId(id), Version(version), random));
    if random.one_in(2) {
        let fixed = random.pick(&[diamond, diamond_with_tail, forward_diamond, two_parallel_steps]);
        plans[0] = fixed(random.pick(&DOUBTS)).with_deadline(LONG);
    }
    let max_sagas = random.pick(&[2, 2, 3]);
    let max_log_entries = 2 * max_sagas * INITIATORS.len() + random.pick(&[0, 0, 3, 15]);
    let mut bench = Bench::with(plans.clone(), |config| {
        config.max_sagas = max_sagas;
        config.set_max_log_entries(max_log_entries as u64);
    });
    for (id, step) in (0..).zip(plans[0].steps()) {
        // A correct service never refuses a retriable step.
        let refusal = if step.kind == Kind::Retriable { Fate::Later } else { Fate::Refused };
        let all = [Fate::Lost, Fate::Unanswered, Fate::Later, refusal];
        for action in [Action::Do, Action::Undo, Action::Probe] {
            let fates: Vec<_> = (0..random.pick(&[0, 0, 0, 1, 3])).map(|_| random.pick(&all)).collect();
            bench.set_fates(id, action, &fates);
        }
    }
    let mut orders = vec![Order { saga: FIRST, plan: plans[0].clone(), input: INPUT, is_accepted: false }];
    for input in 2..=SAGAS {
        let saga = GlobalSagaId { initiator: random.pick(&INITIATORS), saga: SagaId(input.into()) };
        orders.push(Order { saga, plan: random.pick(&plans), input, is_accepted: false });
    }
    (bench, orders)
}

/// Steps at any service that depend on some earlier ones, with a pivot at any place or none.
fn any_graph(id: DefinitionId, version: Version, random: &mut Dice) -> Definition {
    let pivot = random.pick(&[0, 1, 2, 3, 4]);
    let mut outline = StepGraph::new();
    for at in 0..random.pick(&[1, 2, 3, 5, 7]) {
        let kind = match at {
            _ if at < pivot => Kind::Compensatable,
            _ if at == pivot => Kind::Pivot,
            _ => Kind::Retriable,
        };
        let after: Vec<u8> = (0..at).filter(|on| at == pivot || *on == pivot || random.one_in(2)).collect();
        let step = step(random.index(1000) as u64, kind, &after, random.pick(&DOUBTS));
        outline.add_step(Step { service: n(FIRST_SERVICE + random.index(4) as u64), ..step });
    }
    Definition::new(id, version, outline).expect("the definition is valid").with_deadline(LONG)
}

fn next_move(bench: &mut Bench, order: &mut Order, random: &mut Dice) {
    let at = random.index(bench.network.len().max(1));
    match random.index(70) {
        0..32 => faults::next_move(bench, name(order.saga), random),
        32..35 => order.begin(bench),
        35..39 => _ = bench.forget(name(order.saga)),
        39 => _ = bench.cancel_as(name(order.saga)),
        _ if bench.network.is_empty() => {}
        40..43 => _ = bench.network.remove(at),
        43..46 => {
            let duplicate = bench.network[at].clone();
            bench.network.push_back(duplicate);
        }
        _ => {
            bench.network.swap(0, at);
            bench.deliver_one();
        }
    }
}

impl Order {
    fn begin(&mut self, bench: &mut Bench) {
        let name = name(self.saga);
        let is_forgotten =
            self.is_accepted && bench.initiator(name).0.sagas().all(|(other, _)| other != name);
        let id = bench.begin_with(name, self.plan.id(), self.plan.version(), self.input);
        assert!(!(is_forgotten && bench.accepted(id)), "{name:?} begins twice");
        self.is_accepted |= bench.accepted(id);
    }

    /// Returns the end of the saga, if it has begun.
    fn judge(&self, bench: &Bench) -> Option<End> {
        let mut has_begun = self.is_accepted;
        for (key, found) in bench.services.arguments.iter().filter(|(key, _)| *key == self.saga.key(key.step))
        {
            let step = &self.plan.steps()[usize::from(key.step.0)];
            assert_eq!(*found, (step.service, step.task, self.input));
            has_begun = true;
        }
        let end = bench.end_of(name(self.saga), self.plan.steps());
        assert!(end.is_some() || !has_begun, "{:?} must end: {:?}", self.saga, bench.notices);
        end.inspect(|end| bench.services.assert_guarantees(self.saga, &self.plan, *end))
    }
}
