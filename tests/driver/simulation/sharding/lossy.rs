//! A network that fails chosen calls between nodes, and delivers all other messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Poll, Waker};

use quorate::driver::link::{Destination, Duplex, Link, PeerIdentity, PipeSender, SendFrames, pipe};
use quorate::driver::sharding::Setup;
use quorate::id::{ClusterId, GroupId, NodeId};
use quorate::wire;
use quorate::wire::frame::{self, Address, DEFAULT_MAX_BODY, HEADER_LEN};
use quorate_core::internal::replicated::{Content, Parcel, bytes_of};
use quorate_core::internal::sharding::{BackupCall, Call, Failure, GroupCall, MapCall, Note};

/// How a call fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mishap {
    /// It does not arrive, so the caller waits for its timeout.
    #[default]
    Lost,
    /// It runs, and the caller sees a timeout at once.
    ReplyLost,
    /// It runs, and the callee cannot encode its answer.
    AnswerNotSent,
    /// The callee has no such snapshot or replica, as after a restart.
    Absent,
}

impl Mishap {
    /// These take no time.
    pub const IMMEDIATE: [Self; 3] = [Self::ReplyLost, Self::AnswerNotSent, Self::Absent];
}

/// The calls that take or fetch a snapshot, also that of a survivor.
pub const fn is_for_snapshot(call: &Call) -> bool {
    matches!(call, Call::Backup(_, BackupCall::Capture(_) | BackupCall::Fetch(..)) | Call::Survivor(..))
}

/// The calls that move a rescued shard.
pub const fn is_for_rescue(call: &Call) -> bool {
    matches!(call, Call::Group(_, GroupCall::Step(_)) | Call::Map(MapCall::Command(_) | MapCall::Pause))
}

#[derive(Clone, Default)]
pub struct LossyNetwork(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The connections that each node has not accepted yet.
    backlogs: BTreeMap<NodeId, (VecDeque<Duplex>, Option<Waker>)>,
    plan: Option<Plan>,
}

struct Plan {
    counts: fn(&Call) -> bool,
    counted: usize,
    failing: Range<usize>,
    mishap: Mishap,
    /// The ids of the calls whose outcome is replaced.
    awaited: BTreeSet<u64>,
}

impl LossyNetwork {
    pub fn attach(&self, mut setup: Setup) -> Setup {
        let identity = setup.service.options.identity;
        let link = LossyLink { network: self.clone(), cluster: identity.cluster, me: identity.node };
        setup.service = setup.service.with_link(link);
        setup
    }

    /// Numbers the next calls that `counts` selects from 0, and fails those in the range `failing`.
    pub fn fail(&self, counts: fn(&Call) -> bool, failing: Range<usize>, mishap: Mishap) {
        self.lock().plan = Some(Plan { counts, counted: 0, failing, mishap, awaited: BTreeSet::new() });
    }

    /// Returns whether any call has failed.
    pub fn heal(&self) -> bool {
        self.lock().plan.take().is_some_and(|plan| plan.counted > plan.failing.start)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }
}

impl Plan {
    /// The note that arrives in place of `note`.
    fn alter(&mut self, mut note: Note) -> Option<Note> {
        match &mut note {
            Note::Call(id, call) if (self.counts)(call) => {
                let fails = self.failing.contains(&self.counted);
                self.counted += 1;
                match (self.mishap, call) {
                    _ if !fails => {}
                    (Mishap::Lost, _) => return None,
                    (Mishap::Absent, Call::Backup(backup, BackupCall::Fetch(..))) => *backup ^= 1,
                    (
                        Mishap::Absent,
                        Call::Backup(_, BackupCall::Capture(group)) | Call::Survivor(_, group),
                    ) => {
                        *group = GroupId(u32::MAX);
                    }
                    _ => _ = self.awaited.insert(*id),
                }
            }
            Note::Outcome(id, outcome) if self.awaited.contains(id) => {
                *outcome = Err(if self.mishap == Mishap::AnswerNotSent {
                    Failure::AnswerNotSent
                } else {
                    Failure::SILENCE
                });
            }
            _ => {}
        }
        Some(note)
    }
}

struct LossyLink {
    network: LossyNetwork,
    cluster: ClusterId,
    me: NodeId,
}

impl Link for LossyLink {
    async fn connect(&self, to: &Destination) -> io::Result<Duplex> {
        let (our_sender, their_receiver) = pipe();
        let (their_sender, our_receiver) = pipe();
        let acceptor = {
            let mut state = self.network.lock();
            let (backlog, acceptor) = state.backlogs.entry(to.node()).or_default();
            backlog.push_back(Duplex::new(their_sender, their_receiver));
            acceptor.take()
        };
        acceptor.into_iter().for_each(Waker::wake);
        let address = Address { cluster: self.cluster, sender: self.me, receiver: to.node() };
        let sender =
            LossySender { network: self.network.clone(), address, pipe: our_sender, unsent: Vec::new() };
        Ok(Duplex::new(sender, our_receiver))
    }

    async fn accept(&self) -> io::Result<(PeerIdentity, Duplex)> {
        let next = poll_fn(|cx| {
            let mut state = self.network.lock();
            let (backlog, acceptor) = state.backlogs.entry(self.me).or_default();
            *acceptor = Some(cx.waker().clone());
            backlog.pop_front().map_or(Poll::Pending, Poll::Ready)
        });
        Ok((PeerIdentity::Unverified, next.await))
    }
}

struct LossySender {
    network: LossyNetwork,
    address: Address,
    pipe: PipeSender,
    /// The start of the next frame.
    unsent: Vec<u8>,
}

impl LossySender {
    fn next_frame(&mut self) -> Option<Vec<u8>> {
        const BODY_LENGTH: Range<usize> = 8..12;
        let length =
            HEADER_LEN + u32::from_le_bytes(self.unsent.get(BODY_LENGTH)?.try_into().unwrap()) as usize;
        (length <= self.unsent.len()).then(|| self.unsent.drain(..length).collect())
    }

    /// The bytes that arrive in place of a frame. `None` leaves the frame as it is.
    fn alter(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut state = self.network.lock();
        let plan = state.plan.as_mut()?;
        let Content::Note(note) = wire::decode::<Parcel>(&bytes[HEADER_LEN..]).ok()?.1 else { return None };
        let mut altered = Vec::new();
        if let Some(note) = plan.alter(wire::decode(bytes_of(&note)).unwrap()) {
            let (parcel, _) = Parcel::note(note.encode(DEFAULT_MAX_BODY).unwrap());
            frame::encode(self.address, &parcel, DEFAULT_MAX_BODY, &mut altered).unwrap();
        }
        Some(altered)
    }
}

impl SendFrames for LossySender {
    async fn send(&mut self, bytes: Vec<u8>) -> io::Result<()> {
        self.unsent.extend(bytes);
        let mut frames = Vec::new();
        while let Some(frame) = self.next_frame() {
            frames.extend(self.alter(&frame).unwrap_or(frame));
        }
        if frames.is_empty() { Ok(()) } else { self.pipe.send(frames).await }
    }
}
