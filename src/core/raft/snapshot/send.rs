//! A leader sends its snapshot to a follower. It reads one chunk at a time, and sends a window of them.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::{SentChunk, SnapshotInfo};
use crate::Run;
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::progress::Transfer;
use crate::raft::{Index, Message, Mode, Payload, Raft, Rejection, Role, reject};

impl<C: Payload> Raft<C> {
    /// Whether the peer at `slot` needs a snapshot before the entry `next`: the one before it is no longer in the log.
    pub(in crate::raft) fn needs_snapshot(&mut self, slot: usize, next: Index) -> bool {
        next <= self.log.start().index
            || self.peer_mut(slot).is_some_and(|(_, progress)| matches!(progress.mode, Mode::Snapshot(_)))
    }

    /// Reads the next chunk for the peer at `slot` from disk. Only one such read is in progress at a time.
    pub(in crate::raft) fn read_chunk_for_peer(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let Some((snapshot, _)) = self.snapshots.current else { return };
        let Some((_, progress)) = self.peer_mut(slot) else { return };
        let chunk = match progress.mode {
            Mode::Snapshot(transfer) if transfer.last == snapshot.last.index => transfer.next_to_send(),
            _ => {
                progress.mode = Mode::Snapshot(Transfer::new(snapshot.last.index));
                0
            }
        };
        if let Role::Leader(leader) = &mut self.role
            && leader.pending_chunk_read.is_none()
        {
            leader.pending_chunk_read = Some((slot, chunk));
            self.load_chunk(cx);
            self.watch_disk(false, cx);
        }
    }

    /// Sends a chunk that was read from disk to the peer that waits for it. `snapshot` is the one that was read, if it is
    /// still current.
    ///
    /// The message is sent immediately: a snapshot contains committed entries only.
    pub(super) fn send_loaded_chunk(
        &mut self,
        snapshot: Option<SnapshotInfo>,
        from: u64,
        data: Option<Run<u8>>,
        cx: &mut impl Context<Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some((slot, chunk)) = leader.pending_chunk_read else { return };
        if chunk.checked_add(1) != Some(from) {
            return;
        }
        leader.pending_chunk_read = None;
        self.watch_disk(true, cx);
        let is_read = data.is_some();
        let (term, members) = (self.term, self.log.memberships().in_snapshot());
        if let Some((to, progress)) = self.peer_mut(slot)
            && let Mode::Snapshot(transfer) = &mut progress.mode
            && let (Some(snapshot), Some(data)) = (snapshot, data)
            && transfer.can_send()
            && (transfer.last, transfer.next_to_send()) == (snapshot.last.index, chunk)
        {
            transfer.record_sent();
            let (session, number) = (progress.session | self.address_of(slot), chunk);
            let chunk = Box::new(SentChunk { snapshot, number, data: Some(data), members });
            cx.send_immediate(to, Message::InstallSnapshot { term, session, chunk });
        }
        // If the read returned nothing, the next timeout repeats it.
        if is_read {
            self.send_entries_after(slot, cx);
        }
    }

    /// Asks the peer at `slot` whether the last chunk has arrived, if a probe is due. If another snapshot has replaced the one that was sent,
    /// its transfer begins instead.
    pub(in crate::raft) fn ask_for_chunk(&mut self, slot: usize, cx: &mut impl Context<Self>) {
        let (term, Some(snapshot)) = (self.term, self.snapshot().copied()) else { return };
        let members = self.log.memberships().in_snapshot();
        let config = Arc::clone(&self.config.0);
        let Some((to, progress)) = self.peer_mut(slot) else { return };
        match &mut progress.mode {
            Mode::Snapshot(transfer) if transfer.last == snapshot.last.index => {
                if !transfer.take_probe(&config) {
                    return;
                }
                let number = transfer.last_sent();
                let session = progress.session | self.address_of(slot);
                let chunk = Box::new(SentChunk { snapshot, number, data: None, members });
                cx.send_immediate(to, Message::InstallSnapshot { term, session, chunk });
            }
            _ => self.read_chunk_for_peer(slot, cx),
        }
    }

    /// The peer at `slot` has all chunks before `next`. If `missing`, the one that it was asked about has not arrived.
    pub(in crate::raft) fn on_chunk_reply(
        &mut self,
        slot: usize,
        from: NodeId,
        last: Index,
        next: u64,
        missing: bool,
        cx: &mut impl Context<Self>,
    ) {
        let chunks =
            self.snapshot().filter(|snapshot| snapshot.last.index == last).map(|snapshot| snapshot.chunks);
        let config = Arc::clone(&self.config.0);
        let Some((_, progress)) = self.peer_mut(slot) else { return };
        let Mode::Snapshot(transfer) = &mut progress.mode else { return };
        // Another reply than these is late, and the chunk that it wants is on its way.
        if transfer.last != last || !(missing || next > transfer.chunk) {
            return;
        }
        if chunks.is_some_and(|chunks| next >= chunks) {
            return reject(from, Rejection::AcknowledgesTooMuch, cx);
        }
        transfer.advanced |= next > transfer.chunk;
        match chunks {
            Some(chunks) if !missing => transfer.acknowledge(next, chunks, &config),
            _ => transfer.rewind(next),
        }
        self.send_entries(slot, cx);
    }
}
