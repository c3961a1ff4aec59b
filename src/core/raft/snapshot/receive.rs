//! A follower receives a snapshot from its leader, one chunk at a time, and installs it in place of its log.

use alloc::sync::Arc;

use super::{Incoming, RECEIVING, SnapshotInfo, Source, discard, truncate_chunks};
use crate::Run;
use crate::durable::Record;
use crate::machine::Context;
use crate::raft::append::LeaderSession;
use crate::raft::log::{Log, MAX_SNAPSHOT_INDEX};
use crate::raft::{Index, LOG, Membership, Notice, Outcome, Payload, Raft, Rejection, reject};

/// One chunk of a snapshot, as a leader sends it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on the wire")]
pub struct SentChunk {
    /// The snapshot.
    pub snapshot: SnapshotInfo,
    /// The number of the chunk. The first is 0.
    pub number: u64,
    /// Its bytes. `None` asks whether the chunk has arrived.
    #[cfg_attr(feature = "serde", serde(with = "super::bytes::optional"))]
    pub data: Option<Run<u8>>,
    /// The latest members in the entries that the snapshot contains. `None` if they had never changed.
    pub members: Option<Arc<Membership>>,
}

impl<C: Payload> Raft<C> {
    pub(in crate::raft) fn on_install_snapshot(
        &mut self,
        leader: LeaderSession,
        chunk: SentChunk,
        cx: &mut impl Context<Self>,
    ) {
        let SentChunk { snapshot, number, data, members } = chunk;
        let (from, last) = (leader.id, snapshot.last);
        let stale = LeaderSession { term: self.term, ..leader }.reply(Outcome::Stale);
        if self.follow_sender(leader, last, &[], stale, cx).is_none() {
            return;
        }
        if snapshot.chunks == 0 || !(1..=MAX_SNAPSHOT_INDEX).contains(&last.index.0) {
            return reject(from, Rejection::MalformedEntries, cx);
        }
        if self.log.matches(last) {
            // Our log already covers the snapshot, because the message is late or we got the entries by
            // appends. Don't install it: that would discard the later entries, which we may have
            // acknowledged.
            cx.send(from, leader.reply(Outcome::Matched(last.index)));
            return self.commit_up_to(last.index, cx);
        }
        if last.index <= self.commit {
            return reject(from, Rejection::ContradictsCommitted, cx);
        }
        let received = self.receive_chunk(snapshot, number, data, cx);
        let outcome = if received.chunks < snapshot.chunks {
            Outcome::Chunk { last: last.index, next: received.chunks, missing: received.chunks <= number }
        } else if received.hash == snapshot.hash {
            self.install_snapshot(snapshot, members, cx);
            Outcome::Matched(last.index)
        } else {
            reject(from, Rejection::DamagedSnapshot, cx);
            self.begin_receiving(snapshot, cx);
            Outcome::Chunk { last: last.index, next: 0, missing: true }
        };
        // `send` holds the reply back until the chunk is durable. The leader needs replies to send more
        // chunks, so it cannot outrun our disk.
        cx.send(from, leader.reply(outcome));
    }

    /// Writes the chunk if it is the next one that we need. A chunk of a different snapshot restarts the
    /// transfer. Returns how much of the snapshot we have.
    fn receive_chunk(
        &mut self,
        snapshot: SnapshotInfo,
        number: u64,
        data: Option<Run<u8>>,
        cx: &mut impl Context<Self>,
    ) -> Incoming {
        let source = Source::Leader { snapshot, commit: self.commit };
        match &mut self.snapshots.incoming {
            Some(incoming) if matches!(incoming.source, Source::Leader { snapshot: known, .. } if known == snapshot) =>
            {
                incoming.source = source;
            }
            _ => self.begin_receiving(snapshot, cx),
        }
        let received =
            |raft: &Self| raft.snapshots.incoming.unwrap_or(Incoming { source, chunks: 0, hash: 0 });
        if let Some(data) = data
            && number == received(self).chunks
            && number < snapshot.chunks
        {
            self.write_chunk(data, cx);
        }
        received(self)
    }

    fn begin_receiving(&mut self, snapshot: SnapshotInfo, cx: &mut impl Context<Self>) {
        self.begin_incoming(Source::Leader { snapshot, commit: self.commit }, cx);
    }

    /// Replaces our log with a snapshot that has arrived completely. The order of the records matters. The
    /// first one makes the snapshot current, and if we crash after it, recovery finishes the installation
    /// (see `snapshot/recovery.rs`).
    fn install_snapshot(
        &mut self,
        snapshot: SnapshotInfo,
        members: Option<Arc<Membership>>,
        cx: &mut impl Context<Self>,
    ) {
        let last = snapshot.last;
        let previous = self.replace_snapshot(snapshot, members.clone(), last, cx);
        cx.persist(Record::Truncate { log: LOG, from: 0 });
        // The store now expects the next append at the index where the old log started. Discarding up to
        // `last` moves that to the index after the snapshot.
        cx.persist(discard(last));
        cx.persist(Record::Remove { cell: RECEIVING });
        if let Some(previous) = previous {
            truncate_chunks(previous, cx);
        }
        let before = Arc::clone(self.membership());
        self.log = Log::of_snapshot(last, members, last);
        self.commit = last.index;
        self.pending_apply_read = None;
        if *self.membership() != before {
            self.notify_members(cx);
        }
        cx.notify(Notice::Restore { snapshot });
    }

    /// Whether we are waiting for the application to restore the snapshot. It has to, because the next entry
    /// to apply is no longer in the log.
    pub(crate) fn is_restoring(&self) -> bool {
        self.applying < self.log.start().index
    }

    /// The application has restored the snapshot that ends at `index`, so we continue to deliver committed
    /// entries from there.
    pub(in crate::raft) fn on_restored(&mut self, index: Index, cx: &mut impl Context<Self>) {
        let current = self.snapshot().map(|snapshot| snapshot.last).filter(|last| last.index == index);
        if self.is_restoring()
            && let Some(last) = current
        {
            self.applying = index;
            self.on_delivered(last, cx);
            self.notify_committed(cx);
        } else if self.layer.is_on_disk {
            // A replica with its state on disk also sends `Restored` to resume delivery after
            // `pause_delivery`.
            self.repeat_empty_read(cx);
        }
    }
}
