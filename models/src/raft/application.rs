//! Applications that are replicated with Raft: their invariants are checked in the worlds of Raft.

use std::fmt::Debug;

use quorate::Payload;
use quorate::id::{NodeId, RequestId};
use quorate::raft::{Notice, Request};
use serde::{Deserialize, Serialize};

use super::answers::command_of;
use super::{Command, RaftSpec};
use quorate_check::spec::{Data, Property, Value};
use quorate_check::world::World;

/// A replicated state machine, added to a world of Raft by [`RaftSpec::with_application`].
///
/// Each node has a replica, which processes the node's notices in [`on_notice`](Self::on_notice). The application
/// stores the replica together with the index up to which it has applied, so a crash reverts neither. Replicas that
/// have applied the same entries must be equal ([`REPLICAS_AGREE`](super::properties::REPLICAS_AGREE)).
///
/// The worlds of Raft are reduced, which is sound only if the application follows these rules:
/// - Neither commands nor replicas name nodes, and all nodes are treated alike.
/// - Nothing here depends on messages in flight or on budgets spent, other than the number of requests
///   ([`Spec::faults_are_invisible`](quorate_check::spec::Spec::faults_are_invisible)).
pub trait Application: Clone + Debug + Send + Sync + 'static {
    /// The commands that are replicated.
    type Command: Payload + Value + Ord + Data;
    /// The state of one node's replica. It begins as its default.
    type Replica: Value + Default;

    /// The requests that `leader` may receive next. It leads, or believes that it does.
    fn requests(
        &self,
        world: &World<RaftSpec<Self>>,
        leader: NodeId,
        requests: &mut Vec<Request<Self::Command>>,
    );

    /// The command of the proposal `id`, if the id determines it. Then the answers to proposals are checked.
    fn requested(&self, _id: RequestId) -> Option<Self::Command> {
        None
    }

    /// Processes a notice of the replica's node, in the same way for leaders and followers.
    ///
    /// # Errors
    /// The name of the violated property, one of [`properties`](Self::properties).
    fn on_notice(
        &self,
        replica: &mut Self::Replica,
        notice: &Notice<Self::Command>,
    ) -> Result<(), &'static str>;

    /// The properties of the application, apart from the agreement of replicas. The replicas are in
    /// [`History::replicas`](super::History::replicas).
    fn properties(&self) -> Vec<Property<RaftSpec<Self>>> {
        Vec::new()
    }

    /// A short form of a command, for traces.
    fn show(&self, command: &Self::Command) -> String {
        format!("{command:?}")
    }
}

/// No application: commands are bytes, each requested once, and no replica applies them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct NoApplication;

impl Application for NoApplication {
    type Command = Command;
    type Replica = ();

    /// A command that was not requested before.
    fn requests(&self, world: &World<RaftSpec>, _leader: NodeId, requests: &mut Vec<Request<Command>>) {
        let id = RequestId(world.spent().requests);
        requests.push(Request::Propose { id, commands: command_of(id).into_iter().collect() });
    }

    fn requested(&self, id: RequestId) -> Option<Command> {
        command_of(id)
    }

    fn on_notice(&self, (): &mut (), _notice: &Notice<Command>) -> Result<(), &'static str> {
        Ok(())
    }

    fn show(&self, command: &Command) -> String {
        format!("c{command}")
    }
}

/// An application whose commands differ in size, for testing limits in bytes: the first command has two
/// bytes, and the others have one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Sizes;

impl Application for Sizes {
    type Command = Vec<u8>;
    type Replica = ();

    fn requests(&self, world: &World<RaftSpec<Self>>, _leader: NodeId, requests: &mut Vec<Request<Vec<u8>>>) {
        let serial = u8::try_from(world.spent().requests).unwrap_or(u8::MAX);
        let command = if serial == 0 { vec![0, 0] } else { vec![serial] };
        requests.push(Request::Propose { id: RequestId(0), commands: [command].into_iter().collect() });
    }

    fn on_notice(&self, (): &mut (), _notice: &Notice<Vec<u8>>) -> Result<(), &'static str> {
        Ok(())
    }
}

/// Whether the replicas of `A` have any state. If not, the world is about Raft alone, and also checks its
/// availability properties and operator mistakes.
pub(super) const fn has_state<A: Application>() -> bool {
    size_of::<A::Replica>() > 0
}
