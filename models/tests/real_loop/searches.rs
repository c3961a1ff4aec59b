//! The states at rest that the searches reach.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, Mutex};

use quorate::ledger::Output;
use quorate_check::actor::{LocalAction, MachineActor, crashes};
use quorate_check::check::{Progress, Reductions, RunOptions};
use quorate_check::explore;
use quorate_check::network::Envelope;
use quorate_check::node::Frozen;
use quorate_check::prelude::*;
use quorate_check::stateright::Model;
use quorate_check::stateright::actor::{ActorModel, ActorModelState, Id, LossyNetwork, Network};
use quorate_check::world::Rules;

use super::machine::{IGNORED, Numbered, REQUESTED, Table, Tabled};
use super::{CRASHES, REQUESTS, Rest};

/// A search with more states yields `None`.
const STATES_MAX: u64 = if crate::tier::IS_DEEP { 30_000 } else { 4000 };

pub(super) fn of_world(
    table: Table,
    loses: bool,
    in_flight: Option<u64>,
    reductions: Reductions,
) -> Option<HashSet<Rest>> {
    let spec = Pair { table, loses, rests: Arc::default() };
    let limits = Limits { in_flight, requests: Some(REQUESTS), ..Limits::faults(0, CRASHES, 0) };
    let rules = Rules::new(spec.clone(), limits).with_reductions(reductions);
    let options = RunOptions { threads: 1, max_states: Some(STATES_MAX), ..RunOptions::default() };
    let report = explore::run(rules, &options, &Progress::default());
    assert_eq!(report.violation, None);
    // A search can end before it notices its limit, and the tables must not depend on that race.
    (report.complete && report.unique < STATES_MAX).then(|| spec.rests.lock().unwrap().clone())
}

pub(super) fn of_actors(table: Table, loses: bool) -> Option<HashSet<Rest>> {
    let actor = MachineActor::new(move |me, disk| Ok(Tabled::recover(table, me, disk)))
        .with_requests(|_| vec![()])
        .with_notices(|_| true)
        .with_repeated_notices(usize::MAX);
    let model = ActorModel::new((), ())
        .actors([actor.clone(), actor])
        .init_network(Network::new_unordered_nonduplicating([]))
        .lossy_network(if loses { LossyNetwork::Yes } else { LossyNetwork::No })
        .max_crashes(1);
    let mut open = model.init_states();
    let mut seen = HashSet::new();
    let mut rests = HashSet::new();
    while let Some(state) = open.pop() {
        let notices = state.actor_states.iter().flat_map(|node| node.storage().notices());
        let requests = notices.filter(|notice| **notice == REQUESTED).count() as u64;
        if requests <= REQUESTS
            && crashes(&state) <= CRASHES
            && seen.insert(quorate_check::hash::fingerprint(&state))
        {
            rests.extend(rest_of_actors(&state));
            open.extend(model.next_states(&state));
        }
        if seen.len() as u64 >= STATES_MAX {
            return None;
        }
    }
    Some(rests)
}

fn rest_of_actors(state: &ActorModelState<MachineActor<Tabled>>) -> Option<Rest> {
    let mut actions = state.timers_set.iter().flat_map(|actions| actions.iter());
    let is_idle = actions.all(|action| matches!(action, LocalAction::Expire(_) | LocalAction::Request(_)));
    let id = |id: Id| NodeId(usize::from(id) as u64);
    let nodes = state
        .actor_states
        .iter()
        .map(|it| (it.machine().clone(), it.storage().disk().clone(), it.storage().notices().to_vec()));
    let in_flight = state.network.iter_deliverable().map(|it| Envelope {
        from: id(it.src),
        to: id(it.dst),
        message: *it.msg,
    });
    (is_idle && !state.crashed.contains(&true))
        .then(|| Rest { nodes: nodes.collect(), in_flight: in_flight.collect() })
}

#[derive(Clone)]
struct Pair {
    table: Table,
    loses: bool,
    rests: Arc<Mutex<HashSet<Rest>>>,
}

impl Spec for Pair {
    type Machine = Tabled;
    /// The notices of each node.
    type History = BTreeMap<NodeId, Vec<u8>>;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Tabled, RecoverError> {
        Ok(Tabled::recover(self.table, me, disk))
    }

    fn check_durable_state(&self, _: &Tabled, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    /// The search calls this for each world that it expands, so it also collects them.
    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<()>) {
        requests.push(());
        if me == NodeId(0)
            && world.nodes().iter().all(|node| !node.ledger.has_pending() && node.inbox.is_empty())
        {
            let notices = |id| world.history().get(&id).cloned().unwrap_or_default();
            let nodes = world
                .ids()
                .zip(world.nodes())
                .map(|(id, node)| (node.machine.clone(), node.disk().clone(), notices(id)));
            let rest = Rest { nodes: nodes.collect(), in_flight: world.network().iter().cloned().collect() };
            self.rests.lock().unwrap().insert(rest);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Self::History) -> Result<(), &'static str> {
        for output in seen.outputs {
            if let Output::Notify(notice) = output {
                history.entry(seen.node).or_default().push(*notice);
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn waivers(&self) -> &[Waiver] {
        &[Waiver::Repetition]
    }

    fn loses_messages(&self) -> bool {
        self.loses
    }

    fn makes_choices(&self) -> bool {
        true
    }

    fn is_symmetric(&self) -> bool {
        true
    }

    fn is_without_effect(&self, _: &Frozen<Self>, _: NodeId, (kind, _): &Numbered) -> bool {
        *kind == IGNORED
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn flushes_atomically(&self) -> bool {
        true
    }
}
