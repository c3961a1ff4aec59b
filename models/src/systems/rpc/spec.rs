//! The nodes of a world, and the requests of their applications.

use std::sync::Arc;
use std::time::Duration;

use quorate::durable::{Recover, RecoverError};
use quorate::id::{NodeId, RequestId};
use quorate::rpc::{CallError, Cause, Config, Incarnation, Notice, Request, RpcNode, Timer};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::properties::{self, History};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Observation, Property, Spec, Waiver};
use quorate_check::world::{Action, ActionOf, World};

/// A call with this bit in its number runs until it is abandoned.
pub(super) const HANGS: u64 = 1 << 62;

/// RpcNodes that call each other.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RpcSpec {
    /// The configuration of each node.
    pub configs: Vec<Arc<Config>>,
    /// The pairs of caller and callee.
    pub routes: Vec<(NodeId, NodeId)>,
    /// The most calls of a search.
    pub calls: u64,
    /// Whether callers cancel calls.
    pub cancels: bool,
    /// Whether clocks advance. A call times out after one step of its clock.
    pub has_clocks: bool,
    /// The timers that expire.
    pub timers: Vec<Timer>,
    /// The most sessions that one run opens.
    pub sessions: u64,
}

impl RpcSpec {
    /// Node 0 makes this many calls to node 1. No timer expires.
    #[must_use]
    pub fn new(calls: u64) -> Self {
        let mut config = Config::default();
        config.session_timeout = 2 * config.retry_interval;
        Self {
            configs: [config.clone(), config].map(Arc::new).into(),
            routes: vec![(NodeId(0), NodeId(1))],
            calls,
            cancels: false,
            has_clocks: false,
            timers: Vec::new(),
            sessions: u64::MAX,
        }
    }

    /// Changes the configuration of all nodes.
    #[must_use]
    pub fn configured(mut self, change: fn(&mut Config)) -> Self {
        self.configs.iter_mut().for_each(|config| change(Arc::make_mut(config)));
        self
    }
}

pub(super) fn call(
    world: &World<RpcSpec>,
    (from, to): (NodeId, NodeId),
    number: u64,
    timeout: Duration,
) -> Request<u64> {
    let deadline = world.node(from).map_or(Time::ZERO, |node| node.now).after(timeout);
    Request::Call { id: RequestId(number), to, deadline, request: number }
}

impl Spec for RpcSpec {
    type Machine = RpcNode<u64>;
    type History = History;

    fn nodes(&self) -> usize {
        self.configs.len()
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<RpcNode<u64>, RecoverError> {
        let config =
            (0..).zip(&self.configs).find(|(at, _)| *at == node.0).map(|(_, config)| Arc::clone(config));
        RpcNode::recover(Incarnation::new(config.unwrap_or_default(), 0), disk, 0)
    }

    fn check_durable_state(&self, machine: &RpcNode<u64>, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<u64>>) {
        let number = world.history().calls.len() as u64;
        for route in self.routes.iter().filter(|route| route.0 == node && number < self.calls) {
            requests.push(call(world, *route, number, Duration::from_nanos(1)));
        }
        if self.cancels {
            requests.extend(
                world.history().open(node).map(|call| Request::Cancel { id: RequestId(call.number) }),
            );
        }
    }

    fn response(&self, notice: &Notice<u64>) -> Option<Request<u64>> {
        match *notice {
            Notice::Called { from, call, request, .. } if request & HANGS == 0 => {
                Some(Request::Reply { to: from, call, result: Ok(request) })
            }
            Notice::Abandoned { from, call } => {
                Some(Request::Reply { to: from, call, result: Err(CallError::MayHaveRun(Cause::Cancelled)) })
            }
            _ => None,
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        history.observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        properties::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        properties::fairness(action)
    }

    /// Each node has stored the id of its first run.
    fn prologue(&self, _: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        offered.iter().find(|action| matches!(action, Action::Flush(_))).cloned()
    }

    fn exceeded_bound(&self, machine: &RpcNode<u64>) -> Option<&'static str> {
        (machine.usage().sessions_opened > self.sessions).then_some("sessions")
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([
            ("calls", Some(self.calls)),
            ("sessions", Some(self.sessions).filter(|most| *most < u64::MAX)),
        ])
    }

    fn ticks(&self) -> &[i64] {
        if self.has_clocks { &[1] } else { &[] }
    }

    fn can_expire(&self, _: NodeId, timer: &Timer) -> bool {
        self.timers.contains(timer)
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }
}
