//! What the `Host` needs from its main machine.

use alloc::vec::Vec;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Notice, Request, Slot, Work};
use crate::commit::{Coordinator, Member, Message, Participant, TxId, Vote, coordinator, participant};
use crate::durable::Recover;
use crate::id::NodeId;
use crate::machine::{Input, InputOf};

/// The machine that other nodes see: a coordinator, or the participant of a served resource.
pub trait Main<W: Work>:
    Recover<
        Config = Member,
        Message = Message<W>,
        Cell: Serialize + DeserializeOwned,
        Entry: Clone + Serialize + DeserializeOwned,
    >
{
    fn own_request(request: Request<W>) -> Option<Self::Request>;
    fn host_notice(notice: Self::Notice) -> Notice<W>;
    fn as_coordinator(&self) -> Option<&Coordinator<W>>;
    fn as_participant(&self) -> Option<&Participant<W>>;
    fn participant_entry(entry: Self::Entry) -> Option<participant::Entry<W>>;
    fn unfinished(&self) -> usize;

    fn has_written_off(&self, node: NodeId) -> bool {
        self.as_coordinator().is_some_and(|coordinator| coordinator.is_written_off(node))
    }

    fn has_room_at(&self, nodes: &[NodeId]) -> bool {
        self.as_coordinator().is_none_or(|coordinator| nodes.iter().all(|node| coordinator.admits(*node)))
    }

    /// The transactions that will abort when this machine handles `input`, each with the participant whose
    /// yes vote is missing. This is only used to name that participant in the caller's error.
    fn lacking_votes(&self, _input: &InputOf<Self>) -> Vec<(TxId, NodeId)> {
        Vec::new()
    }

    fn set_standalone(&mut self) {}
}

impl<W: Work> Main<W> for Coordinator<W> {
    fn own_request(request: Request<W>) -> Option<Self::Request> {
        if let Request::Coordinator(request) = request { Some(request) } else { None }
    }

    fn host_notice(notice: Self::Notice) -> Notice<W> {
        Notice::Coordinator(notice)
    }

    fn as_coordinator(&self) -> Option<&Self> {
        Some(self)
    }

    fn as_participant(&self) -> Option<&Participant<W>> {
        None
    }

    fn participant_entry(_: Self::Entry) -> Option<participant::Entry<W>> {
        None
    }

    fn unfinished(&self) -> usize {
        self.in_flight()
    }

    fn lacking_votes(&self, input: &InputOf<Self>) -> Vec<(TxId, NodeId)> {
        match *input {
            Input::Timer(coordinator::Timer::Votes) => self.overdue_votes().collect(),
            Input::Message { from, message: Message::Vote { tx, vote: Vote::No } }
                if self.phase(tx) == Some(coordinator::Phase::Collecting) =>
            {
                alloc::vec![(tx, from)]
            }
            _ => Vec::new(),
        }
    }

    fn set_standalone(&mut self) {
        Self::set_standalone(self);
    }
}

impl<W: Work> Main<W> for Participant<W> {
    fn own_request(request: Request<W>) -> Option<Self::Request> {
        if let Request::Participant(_, request) = request { Some(request) } else { None }
    }

    fn host_notice(notice: Self::Notice) -> Notice<W> {
        Notice::Participant(Slot::MAIN, notice)
    }

    fn as_coordinator(&self) -> Option<&Coordinator<W>> {
        None
    }

    fn as_participant(&self) -> Option<&Self> {
        Some(self)
    }

    fn participant_entry(entry: Self::Entry) -> Option<participant::Entry<W>> {
        Some(entry)
    }

    fn unfinished(&self) -> usize {
        self.in_flight()
    }
}
