//! A leader sends its snapshot to a follower. It reads one chunk at a time from disk, but may have several in
//! flight (see `progress/transfer.rs`).

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::{SentChunk, SnapshotInfo};
use crate::Run;
use crate::id::NodeId;
use crate::machine::Context;
use crate::raft::progress::Transfer;
use crate::raft::{Index, Message, Mode, Payload, Raft, Rejection, Role, reject};

impl<C: Payload> Raft<C> {
    /// Whether the peer at `slot` must be sent the snapshot instead of the entry `next`: either that entry
    /// has been compacted away, or a transfer is already in progress.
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

    /// Sends a chunk that was read from disk to the peer that waits for it. `snapshot` is the snapshot that
    /// the chunk belongs to, or `None` if a newer one has replaced it.
    ///
    /// The message need not wait for an fsync, because a snapshot contains only committed entries, and those
    /// stay committed even if we crash.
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
        // If the read returned nothing, leave the retry to the probe timer. Retrying here could loop forever.
        if is_read {
            self.send_entries_after(slot, cx);
        }
    }

    /// Sends the peer at `slot` a probe, if one is due: a message without data that asks whether the last
    /// chunk we sent has arrived. If we have saved a newer snapshot since, starts to send that one instead.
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
                // The probe only describes committed state, so it need not wait for an fsync.
                cx.send_immediate(to, Message::InstallSnapshot { term, session, chunk });
            }
            _ => self.read_chunk_for_peer(slot, cx),
        }
    }

    /// Handles a peer's report that it has all chunks before `next`, of the snapshot that ends at `last`.
    /// `missing` means that the chunk which we sent or probed for has not been stored, so we must resend from
    /// `next`.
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
        // Ignore a reply that is about another snapshot, or that reports neither progress nor a loss. It is a
        // late one, and the chunk that it asks for has already been sent.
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
