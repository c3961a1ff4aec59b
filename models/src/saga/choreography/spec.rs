//! The model of choreographed sagas: participants, the sagas that they run, their configurations and bounds.

use std::sync::Arc;

use quorate::durable::{Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::saga::choreography::{Config, Member, Participant, Request};
use quorate::saga::{Cause, Definition, SagaId};
use serde::{Deserialize, Serialize};

use super::application::{self, AllowedRequests};
use super::coverage;
use super::liveness;
use super::render;
use super::{History, Plan, canonicalize, observe, properties};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{ImageOf, Node};
use quorate_check::spec::{Event, NoticeOf, Observation, Property, Shown, Spec, Waiver};
use quorate_check::world::{ActionOf, World};

/// The cluster id of the model.
const CLUSTER: ClusterId = ClusterId(1);

/// Participants with sagas, and the requests that they may receive.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChoreographySpec {
    /// The sagas as plain data.
    pub plans: Vec<Plan>,
    /// The definition of each plan. Sagas use them round-robin.
    pub definitions: Vec<Definition>,
    /// The configuration of each participant.
    pub configs: Vec<Arc<Config>>,
    /// The requests that applications and operators may send.
    pub allowed_requests: AllowedRequests,
    /// The outcomes that the world must reach.
    pub expect: Vec<Expect>,
    /// Whether the search rewrites each log to a canonical form, so that nodes whose logs restore the same
    /// state count as equal.
    pub canonical_logs: bool,
}

/// An outcome that a world must reach; otherwise its check would be vacuous.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expect {
    /// A saga is completed.
    Completed,
    /// A saga is compensated.
    Compensated,
    /// A saga is completed although it was cancelled.
    CancelledTooLate,
    /// A saga is compensated because it was cancelled.
    CancelledInTime,
    /// An operator is notified of a stuck step.
    Stuck,
    /// All participants forget a saga.
    Forgotten,
}

impl ChoreographySpec {
    /// A number of participants that run sagas of these plans, in turn. If a plan is invalid, the world has no nodes.
    #[must_use]
    pub fn new(nodes: u64, plans: Vec<Plan>) -> Self {
        let defined = plans.iter().enumerate().map(|(place, plan)| plan.define(place, 1));
        let definitions = defined.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        let nodes = if definitions.is_empty() { 0 } else { nodes };
        let config = Config::new(CLUSTER, (0..nodes).map(NodeId), definitions.iter().cloned());
        let configs = (0..nodes).map(|_| Arc::new(config.clone())).collect();
        let allowed_requests = AllowedRequests { sagas: 1, initiators: 1, ..AllowedRequests::default() };
        Self { plans, definitions, configs, allowed_requests, expect: Vec::new(), canonical_logs: false }
    }

    /// Changes the configuration of each participant.
    #[must_use]
    pub fn configured(mut self, mut change: impl FnMut(&mut Config)) -> Self {
        self.configs.iter_mut().for_each(|config| change(Arc::make_mut(config)));
        self
    }

    /// The definition of a saga. Sagas use the definitions in turn.
    #[must_use]
    pub fn definition(&self, saga: SagaId) -> Option<&Definition> {
        let turn = saga.0.saturating_sub(1).checked_rem(self.definitions.len() as u64)?;
        usize::try_from(turn).ok().and_then(|at| self.definitions.get(at))
    }
}

impl Spec for ChoreographySpec {
    type Machine = Participant<()>;
    type History = History;

    fn nodes(&self) -> usize {
        self.configs.len()
    }

    fn recover(
        &self,
        node: NodeId,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Result<Participant<()>, RecoverError> {
        let config = usize::try_from(node.0).ok().and_then(|at| self.configs.get(at));
        let config = config.cloned().ok_or_else(|| RecoverError::config("there is no such node"))?;
        Participant::recover(Member { me: node, config }, disk, applied)
    }

    fn check_durable_state(
        &self,
        machine: &Participant<()>,
        disk: &ImageOf<Self>,
    ) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<()>>) {
        application::requests(self, world, node, requests);
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        observe::observe(self, seen, history)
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
        liveness::liveness_properties(self)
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

    fn exceeded_bound(&self, machine: &Participant<()>) -> Option<&'static str> {
        let timed_out = machine.sagas().any(|(_, saga)| {
            saga.failed_attempts.iter().any(|tries| tries > 0)
                || !saga.stuck.is_empty()
                || matches!(saga.facts.cause, Some(Cause::Exhausted(_)))
        });
        (!self.allowed_requests.timeouts && timed_out).then_some("timeouts")
    }

    fn bounds(&self) -> Bounds {
        let most = |of: fn(&super::PlanStep) -> u16| {
            self.plans.iter().flat_map(|plan| &plan.steps).map(of).max().map(u64::from)
        };
        Bounds::from([
            ("sagas", Some(self.allowed_requests.sagas.saturating_mul(self.allowed_requests.initiators))),
            ("timeouts", (!self.allowed_requests.timeouts).then_some(0)),
            ("attempts", most(|step| step.attempts.0)),
            ("undo_attempts", most(|step| step.attempts.1)),
            ("resolutions", Some(self.allowed_requests.resolutions).filter(|most| *most < u64::MAX)),
        ])
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// See `canonicalize.rs`. A world sets `canonical_logs` only if that speeds up its search, or if a log
    /// would otherwise grow without limit.
    fn canonicalize(
        &self,
        id: NodeId,
        node: &Node<Self>,
        history: &History,
    ) -> Option<(Node<Self>, History)> {
        if !self.canonical_logs {
            return None;
        }
        canonicalize::canonicalize(id, node).map(|node| (node, history.clone()))
    }
}
