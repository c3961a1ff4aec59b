//! Checks a graceful shutdown under `on_raft`: the first of two replicas is told to retire while it leads,
//! possibly with a step that is not committed yet.

use quorate::durable::{Recover, RecoverError};
use quorate::id::NodeId;
use quorate::ledger::Output;
use quorate::on_raft::{Managed, Member, Message, Notice, OnRaft, Request};
use quorate::raft;

use super::levels::{Stamper, raft_member, registered_disk};
use crate::support::waivers;
use quorate_check::check::{Bounds, Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, InitialState, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

/// A replica that still leads does not report `Retired` before it has answered the requests that it accepted.
const ANSWERED: &str = "a leader answers its pending steps before it retires";
/// After it has reported `Retired`, a replica does not run the machine again.
const IDLE: &str = "a retired replica runs no machine";

const RETIRING: NodeId = NodeId(0);

type Replica = Managed<OnRaft<Stamper>>;

/// The bound of the world.
#[derive(Clone, Debug)]
pub(super) struct RetirementSpec {
    max_term: u64,
}

/// What the application of the retiring replica has done and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Application {
    /// The term in which the application made its one request, and whether it has been answered.
    request: Option<(raft::Term, bool)>,
    is_retiring: bool,
    has_transferred: bool,
    is_retired: bool,
}

waivers::without_symmetry!(Application);

pub(super) fn world(level: Level) -> (RetirementSpec, Limits) {
    (RetirementSpec { max_term: by_level(level, 1, 2, 3) }, Limits::faults(2, 0, 0))
}

fn runs_machine(world: &World<RetirementSpec>) -> bool {
    world.node(RETIRING).is_some_and(|node| node.machine.node().machine().is_some())
}

impl Spec for RetirementSpec {
    type Machine = Replica;
    type History = Application;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Replica, RecoverError> {
        let mut member = Member::new(raft_member(node), NodeId(99), ());
        member.max_level = 0;
        member.compact_after_bytes = u64::MAX;
        Replica::recover(member, disk, 0)
    }

    fn check_durable_state(&self, replica: &Replica, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        replica.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request<()>>) {
        if node == RETIRING && runs_machine(world) && !world.history().is_retiring {
            requests.push(Request::Retire);
            requests.extend(world.history().request.is_none().then_some(Request::Inner(())));
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Application) -> Result<(), &'static str> {
        if seen.node != RETIRING {
            return Ok(());
        }
        let raft = seen.after.node().raft();
        match seen.event {
            Event::Requested(Request::Retire) => history.is_retiring = true,
            Event::Requested(_) => history.request = Some((raft.term(), false)),
            _ => {}
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::Inner(_)) => {
                    history.request = history.request.map(|(term, _)| (term, true));
                }
                Output::Notify(Notice::Retired) => {
                    // A leader that was deposed meanwhile cannot answer.
                    ensure(!raft.is_leader() || history.request != Some((raft.term(), false)), ANSWERED)?;
                    history.is_retired = true;
                }
                Output::Send { message: Message::Raft(raft::Message::TimeoutNow { .. }), .. } => {
                    history.has_transferred = true;
                }
                _ => {}
            }
        }
        if matches!(seen.event, Event::Crashed) {
            *history = Application::default();
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(ANSWERED),
            Property::always(IDLE, |world| !(runs_machine(world) && world.history().is_retired)),
            Property::sometimes(
                "a leader retires after asking its successor to campaign",
                |world: &World<Self>| world.history().has_transferred && world.history().is_retired,
            ),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::ON_RAFT
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disks = vec![(registered_disk(NodeId(0)), 0), (registered_disk(NodeId(1)), 0)];
        vec![InitialState { disks, ..InitialState::default() }]
    }

    fn exceeded_bound(&self, replica: &Replica) -> Option<&'static str> {
        (replica.node().raft().term().0 > self.max_term).then_some("terms")
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("terms", Some(self.max_term))])
    }

    /// The checker may treat a step that sends nothing and its fsync as one action, because each property is
    /// about a single replica.
    fn flushes_atomically(&self) -> bool {
        true
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }
}
