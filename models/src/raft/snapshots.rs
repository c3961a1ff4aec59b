//! Models how an application saves and restores snapshots. Each snapshot has two chunks, so that a crash can
//! fall between them. The content of a chunk is derived from its snapshot's index, so that we can check that
//! the right bytes come back.

use quorate::Run;
use quorate::durable::Recover as _;
use quorate::id::{NodeId, RequestId};
use quorate::machine::{Effect, Input, Machine as _, Recorder};
use quorate::raft::{Index, Notice, Request};
use quorate::time::Time;

use super::{Application, RaftOf, RaftSpec};
use quorate_check::node::ImageOf;
use quorate_check::spec::Spec as _;
use quorate_check::world::World;

/// The first id of a request about snapshots. All proposals have lower ids.
const FIRST_ID: u64 = 1 << 40;

/// A request to save or read one of the two chunks of a snapshot. It is encoded in the request id, so that
/// the application needs no state to know what to do after the answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Part {
    snapshot: Index,
    is_read: bool,
    is_last: bool,
}

impl Part {
    const fn id(self) -> RequestId {
        RequestId(
            FIRST_ID
                + self.snapshot.0 * 4
                + if self.is_read { 2 } else { 0 }
                + if self.is_last { 1 } else { 0 },
        )
    }

    fn of(id: RequestId) -> Option<Self> {
        let id = id.0.checked_sub(FIRST_ID)?;
        Some(Self { snapshot: Index(id / 4), is_read: id & 2 != 0, is_last: id & 1 != 0 })
    }

    fn data(self) -> Run<u8> {
        Run::one(u8::try_from(self.snapshot.0 * 2 % 256).unwrap_or(0) | u8::from(self.is_last))
    }

    fn request<C>(self) -> Request<C> {
        let Self { snapshot: index, is_read, is_last } = self;
        let (id, chunk) = (self.id(), u64::from(is_last));
        if is_read {
            Request::ReadSnapshot { id, index, chunk }
        } else {
            Request::SaveSnapshot { id, index, chunk, data: self.data(), is_last }
        }
    }
}

/// Whether `id` is that of a request about a snapshot.
pub(super) fn is_about_snapshot(id: RequestId) -> bool {
    Part::of(id).is_some()
}

/// The request to save the first chunk of a snapshot up to `applied`.
pub(super) fn save<C>(applied: u64) -> Request<C> {
    Part { snapshot: Index(applied), is_read: false, is_last: false }.request()
}

impl<A: Application> RaftSpec<A> {
    /// The request to save a snapshot, if the application of `id` may save a newer one.
    pub(super) fn next_snapshot(&self, world: &World<Self>, id: NodeId) -> Option<Request<A::Command>> {
        let node = world.node(id).filter(|_| self.saves_snapshots)?;
        let saved = node.machine.snapshot().map_or(0, |snapshot| snapshot.last.index.0);
        (node.applied > saved).then(|| save(node.applied))
    }

    /// The request to read the first chunk of the snapshot, if the application of `id` is behind that
    /// snapshot. A [`response`] is queued behind the node's pending disk reads, but this request may overtake
    /// them.
    pub(super) fn next_restore(world: &World<Self>, id: NodeId) -> Option<Request<A::Command>> {
        let node = world.node(id)?;
        let snapshot = node.machine.snapshot()?.last.index;
        (node.applied < snapshot.0).then(|| Part { snapshot, is_read: true, is_last: false }.request())
    }
}

/// The application's next request in reaction to `notice`, while it is saving or restoring a snapshot.
pub(super) fn response<C>(notice: &Notice<C>) -> Option<Request<C>> {
    let part = match notice {
        Notice::Restore { snapshot } => {
            return Some(Part { snapshot: snapshot.last.index, is_read: true, is_last: false }.request());
        }
        Notice::SnapshotSaved { id } | Notice::SnapshotChunk { id, .. } => Part::of(*id)?,
        _ => return None,
    };
    match part {
        Part { is_last: false, .. } => Some(Part { is_last: true, ..part }.request()),
        Part { is_read: true, snapshot, .. } => Some(Request::Restored { index: snapshot }),
        Part { .. } => None,
    }
}

/// If `notice` delivers the last chunk of a snapshot, the index up to which the application has now applied
/// everything.
pub(super) fn restored_index<C>(notice: &Notice<C>) -> Option<u64> {
    match notice {
        Notice::SnapshotChunk { id, .. } => {
            Part::of(*id).filter(|part| part.is_last).map(|part| part.snapshot.0)
        }
        _ => None,
    }
}

/// Whether a chunk that the application reads is the one that was saved.
pub(super) fn is_intact<C>(notice: &Notice<C>) -> bool {
    match notice {
        Notice::SnapshotChunk { id, data } => Part::of(*id).is_some_and(|part| part.data() == *data),
        _ => true,
    }
}

/// Saves a snapshot up to `index` on the disk of `node`.
pub(super) fn save_on_disk<A: Application>(
    spec: &RaftSpec<A>,
    node: NodeId,
    index: u64,
    disk: &mut ImageOf<RaftSpec<A>>,
) {
    let Ok(mut raft) = RaftOf::<A>::recover(spec.member(node), disk, index) else { return };
    let mut next = Some(save(index));
    while let Some(request) = next.take() {
        let mut cx = Recorder::new(Time::ZERO, &[]);
        raft.step(Input::Request(request), &mut cx);
        for effect in cx.effects {
            match effect {
                // Ignore errors here. An invalid disk is reported when the world checks its initial state.
                Effect::Persist(record) => _ = disk.apply(record),
                Effect::Notify { notice, .. } => next = spec.response(&notice),
                _ => {}
            }
        }
    }
}
