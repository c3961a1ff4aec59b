//! The model of orchestrated sagas: an orchestrator, its services, their configurations and bounds.

use std::sync::Arc;

use quorate::durable::{Recover, RecoverError};
use quorate::either::Either;
use quorate::id::{ClusterId, NodeId};
use quorate::saga::{Config, Definition, EPOCH, Epoch, Member, Message, SagaId, service};
use serde::{Deserialize, Serialize};

use super::application::{self, AllowedRequests, NodeRequest};
use super::coverage;
use super::liveness;
use super::render;
use super::{History, Input, Nodes, ORCHESTRATOR, Plan, canonicalize, properties};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{Frozen, ImageOf, Node};
use quorate_check::spec::{Event, NoticeOf, Observation, PhaseLabel, Property, Shown, Spec, Waiver};
use quorate_check::world::{ActionOf, World};

/// The cluster id of the model.
const CLUSTER: ClusterId = ClusterId(1);

/// An orchestrator with definitions, a number of services, and the requests that they may receive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SagaSpec {
    /// The sagas as plain data.
    pub plans: Vec<Plan>,
    /// The definition of each plan. Sagas use them round-robin.
    pub definitions: Vec<Definition>,
    /// The configuration of the orchestrator in each epoch (each restart begins a new one). The last
    /// configuration also applies to all later epochs.
    pub configs_by_epoch: Vec<Arc<Config>>,
    /// The configuration of each service.
    pub service_configs: Vec<Arc<service::Config>>,
    /// The requests that applications and operators may send.
    pub allowed_requests: AllowedRequests,
    /// The outcomes that the world must reach.
    pub expect: Vec<Expect>,
    /// Whether answers to calls of earlier epochs stay in flight, although a correct orchestrator ignores them.
    pub keeps_late_answers: bool,
}

/// An outcome that a world must reach; otherwise its check would be vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// A saga is completed.
    Completed,
    /// A saga is compensated.
    Compensated,
    /// An operator is notified of a stuck step.
    Stuck,
    /// A saga is compensated because its pivot was refused.
    PivotRefused,
    /// A saga resumes when its definition is deployed again.
    DefinitionRestored,
    /// A service answers a call of a later epoch.
    LaterEpoch,
    /// A service reports a step as undone that it has not reported as done.
    Tombstone,
    /// A saga is forgotten.
    Forgotten,
}

impl SagaSpec {
    /// Sagas of these plans, in turn. If a plan is invalid, the world has no nodes.
    #[must_use]
    pub fn new(plans: Vec<Plan>) -> Self {
        let defined = plans.iter().enumerate().map(|(place, plan)| plan.define(place, 1));
        let definitions = defined.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        Self::of(plans, definitions)
    }

    /// A saga that consists of two subsagas in sequence.
    #[must_use]
    pub fn of_subsagas(first: &Plan, second: &Plan) -> Self {
        match first.join_subsagas(second) {
            Ok((plan, definition)) => Self::of(vec![plan], vec![definition]),
            Err(_) => Self::of(Vec::new(), Vec::new()),
        }
    }

    fn of(plans: Vec<Plan>, definitions: Vec<Definition>) -> Self {
        let services = plans.iter().flat_map(|plan| &plan.steps).map(|step| step.service).max().unwrap_or(0);
        let config = Config::new(CLUSTER, definitions.iter().cloned());
        let guards = (0..services).map(|_| Arc::new(service::Config::new(CLUSTER)));
        Self {
            plans,
            definitions,
            configs_by_epoch: vec![Arc::new(config)],
            service_configs: guards.collect(),
            allowed_requests: AllowedRequests { sagas: 1, ..AllowedRequests::default() },
            expect: Vec::new(),
            keeps_late_answers: false,
        }
    }

    /// Changes the configuration of the orchestrator.
    #[must_use]
    pub fn configured(mut self, mut change: impl FnMut(&mut Config)) -> Self {
        self.configs_by_epoch.iter_mut().for_each(|config| change(Arc::make_mut(config)));
        self
    }

    /// Changes the configuration of each service.
    #[must_use]
    pub fn with_service_config(mut self, mut change: impl FnMut(&mut service::Config)) -> Self {
        self.service_configs.iter_mut().for_each(|config| change(Arc::make_mut(config)));
        self
    }

    /// Changes the definitions with each restart: one entry for each epoch.
    #[must_use]
    pub fn with_deployments(mut self, lives: &[Vec<Definition>]) -> Self {
        let Some(first) = self.configs_by_epoch.first().cloned() else { return self };
        let of = |definitions: &Vec<Definition>| {
            let mut config = (*first).clone();
            config.definitions.clone_from(definitions);
            Arc::new(config)
        };
        self.configs_by_epoch = lives.iter().map(of).collect();
        self
    }

    /// The definition of a saga. Sagas use the definitions in turn.
    #[must_use]
    pub fn definition(&self, saga: SagaId) -> Option<&Definition> {
        let turn = saga.0.saturating_sub(1).checked_rem(self.definitions.len() as u64)?;
        usize::try_from(turn).ok().and_then(|at| self.definitions.get(at))
    }

    /// The configuration for an orchestrator that starts with `epoch` on its disk.
    fn config_after(&self, epoch: u64) -> Option<Arc<Config>> {
        let at =
            usize::try_from(epoch).unwrap_or(usize::MAX).min(self.configs_by_epoch.len().saturating_sub(1));
        self.configs_by_epoch.get(at).cloned()
    }
}

impl Spec for SagaSpec {
    type Machine = Nodes;
    type History = History;

    fn nodes(&self) -> usize {
        if self.definitions.is_empty() { 0 } else { 1 + self.service_configs.len() }
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Nodes, RecoverError> {
        let config = if node == ORCHESTRATOR {
            let epoch = match disk.get(EPOCH) {
                Some(Either::Left(quorate::saga::Cell::Epoch(epoch))) => *epoch,
                _ => Epoch(0),
            };
            self.config_after(epoch.0).map(|config| Either::Left(Member { me: node, config }))
        } else {
            let guard =
                usize::try_from(node.0).ok().and_then(|at| self.service_configs.get(at.checked_sub(1)?));
            guard.cloned().map(|config| Either::Right(service::Member { me: node, config }))
        };
        Nodes::recover(config.ok_or_else(|| RecoverError::config("there is no such node"))?, disk, applied)
    }

    fn check_durable_state(&self, machine: &Nodes, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<NodeRequest>) {
        application::requests(self, world, node, requests);
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(self, seen, history)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn vocabulary(&self) -> Vocabulary {
        coverage::vocabulary()
    }

    fn phase(&self, machine: &Self::Machine) -> &'static str {
        coverage::phase(machine)
    }

    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        coverage::input(before, event)
    }

    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        coverage::outcome(notice)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness(action)
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        render::show(shown)
    }

    fn summary(&self, machine: &Self::Machine) -> String {
        render::summary(machine)
    }

    fn phase_label(&self, machine: &Self::Machine) -> Option<PhaseLabel> {
        render::phase_label(machine)
    }

    fn bounds(&self) -> Bounds {
        let menu = &self.allowed_requests;
        let most = |of: fn(&super::PlanStep) -> u16| {
            let steps = self.plans.iter().flat_map(|plan| &plan.steps);
            steps.map(of).max().map(u64::from)
        };
        Bounds::from([
            ("sagas", Some(menu.sagas)),
            ("attempts", most(|step| step.attempts.0)),
            ("undo_attempts", most(|step| step.attempts.1)),
            ("resolutions", Some(menu.resolutions).filter(|most| *most < u64::MAX)),
        ])
    }

    /// Answers to calls of earlier epochs have no effect: the orchestrator's durable epoch is higher and never
    /// decreases.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &Message<Input>) -> bool {
        if self.keeps_late_answers {
            return false;
        }
        match (message, receiver.disk().get(EPOCH)) {
            (Message::Answer(answer), Some(Either::Left(quorate::saga::Cell::Epoch(epoch)))) => {
                answer.epoch < *epoch
            }
            _ => false,
        }
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// Rewrites the node's log to a canonical form (see `canonicalize.rs`). That changes the log's length, so
    /// we skip it if `max_log_entries` is low enough for the world to reach a compaction.
    fn canonicalize(
        &self,
        id: NodeId,
        node: &Node<Self>,
        history: &History,
    ) -> Option<(Node<Self>, History)> {
        let short = |most: u64| most < 1 << 16;
        let shortened = self.configs_by_epoch.iter().any(|config| short(config.max_log_entries()))
            || self.service_configs.iter().any(|config| short(config.max_log_entries()));
        if shortened {
            return None;
        }
        canonicalize::canonicalize(id, node).map(|node| (node, history.clone()))
    }
}
