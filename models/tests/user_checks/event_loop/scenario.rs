//! A spec for small scenarios, each of which is one step function and one claim.

use std::hash::{Hash, Hasher};

use quorate::ledger::Output;
use quorate::machine::Capabilities;
use quorate_check::liveness::LeadsTo;
use quorate_check::prelude::*;

pub(super) const CLAIM: &str = "the claim";
pub(super) const CELL: CellId = CellId(0);
pub(super) const LOG: LogId = LogId(0);
pub(super) const PEER: NodeId = NodeId(1);
pub(super) const SOON: Delay = Delay::exactly(std::time::Duration::from_millis(10));
/// The message that a peer without capabilities cannot receive.
pub(super) const NOVEL: u8 = 99;

#[derive(
    Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Permute, serde::Serialize, serde::Deserialize,
)]
pub(super) enum Letter {
    Plain(u8),
    Skipped(#[serde(skip)] u8),
    Optional {
        #[serde(skip_serializing_if = "Option::is_none")]
        value: Option<u8>,
    },
}

pub(super) type Step = fn(&mut Puppet, InputOf<Puppet>, &mut dyn Context<Puppet>);

/// All nodes of a world have the same function, so comparisons ignore it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Program(pub(super) Step);

impl PartialEq for Program {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Program {}

impl Hash for Program {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Puppet {
    pub(super) me: NodeId,
    /// The value of `CELL` at the start.
    pub(super) recovered: u8,
    pub(super) count: u8,
    #[permute(skip)]
    pub(super) program: Program,
}

impl Machine for Puppet {
    type Config = ();
    type Message = Letter;
    type Timer = u8;
    type Request = u8;
    type Cell = u8;
    type Entry = u8;
    type Notice = u8;

    const CAPABILITIES: Capabilities = Capabilities::bit(32);

    fn for_peer(message: Letter, peer: Capabilities) -> Option<Letter> {
        (message != Letter::Plain(NOVEL) || peer != Capabilities::NONE).then_some(message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        (self.program.0)(self, input, cx);
    }
}

/// Two nodes, of which the first receives the request 0. The history lists all notices.
#[derive(Clone)]
pub(super) struct Scenario {
    pub(super) step: Step,
    pub(super) properties: fn() -> Vec<Property<Self>>,
    pub(super) leads_to: fn() -> Vec<LeadsTo<Self>>,
    /// The request with which the application answers the notice 0.
    pub(super) response: Option<u8>,
    pub(super) count_max: u8,
    pub(super) is_ordered: bool,
    pub(super) is_lossy: bool,
    pub(super) merges: bool,
    /// Claims invisible faults and atomic flushes.
    pub(super) hides_faults: bool,
    pub(super) waivers: &'static [Waiver],
}

pub(super) const SCENARIO: Scenario = Scenario {
    step: |_, _, _| {},
    properties: Vec::new,
    leads_to: Vec::new,
    response: None,
    count_max: u8::MAX,
    is_ordered: false,
    is_lossy: true,
    merges: false,
    hides_faults: false,
    waivers: &[],
};

pub(super) fn claim(holds: fn(&World<Scenario>) -> bool) -> Vec<Property<Scenario>> {
    vec![Property::always(CLAIM, holds)]
}

pub(super) fn limits(requests: u64, crashes: u64) -> Limits {
    Limits { requests: Some(requests), ..Limits::faults(4, crashes, 0) }
}

pub(super) fn count_at(world: &World<Scenario>, node: usize) -> u8 {
    world.nodes()[node].machine.count
}

impl Spec for Scenario {
    type Machine = Puppet;
    type History = Vec<u8>;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Puppet, RecoverError> {
        Ok(Puppet {
            me,
            recovered: disk.get(CELL).copied().unwrap_or(0),
            count: 0,
            program: Program(self.step),
        })
    }

    fn check_durable_state(&self, _: &Puppet, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, me: NodeId, requests: &mut Vec<u8>) {
        requests.extend((me != PEER).then_some(0));
    }

    fn response(&self, notice: &u8) -> Option<u8> {
        self.response.filter(|_| *notice == 0)
    }

    fn observe(&self, seen: &Observation<'_, Self>, notices: &mut Vec<u8>) -> Result<(), &'static str> {
        for output in seen.outputs {
            if let Output::Notify(notice) = output {
                notices.push(*notice);
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        (self.properties)()
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        (self.leads_to)()
    }

    fn waivers(&self) -> &[Waiver] {
        self.waivers
    }

    fn exceeded_bound(&self, puppet: &Puppet) -> Option<&'static str> {
        (puppet.count > self.count_max).then_some("count")
    }

    fn loses_messages(&self) -> bool {
        self.is_lossy
    }

    fn has_ordered_channels(&self) -> bool {
        self.is_ordered
    }

    fn merges_equal_messages(&self) -> bool {
        self.merges
    }

    fn flushes_atomically(&self) -> bool {
        self.hides_faults
    }

    fn faults_are_invisible(&self) -> bool {
        self.hides_faults
    }
}
