//! Transfers archive pages (see `archive.rs`) to a follower that is about to install a snapshot.
//!
//! A snapshot does not contain the pages that it covers, so each of its chunks arrives with their number. A
//! follower that lacks some holds the chunk back from Raft, fetches the pages, and persists them first. So a
//! snapshot never becomes durable, and is never acknowledged, without its pages. To Raft, this looks like a
//! slow network.
//!
//! Pages derive from committed entries, so they are valid whichever member sends them, and in any term.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use super::application::Application;
use super::archive::{ARCHIVE, page_in, size_of_page};
use super::{Halt, Message, Notice, Operation, PageOffset, Replica, Timer};
use crate::id::NodeId;
use crate::machine::{Context, Input};
use crate::raft::lagging::Gap;
use crate::raft::{self, Chunk, Entry};
use crate::time::Delay;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Transfers {
    fetch: Option<Fetch>,
    /// At the leader: the first byte that each member has asked for, while we load that page from disk.
    requests: BTreeMap<NodeId, PageOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Fetch {
    leader: NodeId,
    /// The leader's latest `InstallSnapshot`, which we hold back from Raft, and the number of pages that its
    /// snapshot covers.
    withheld: raft::Message<Operation>,
    pages: u64,
    /// The number and the first bytes of a page that exceeds one message.
    #[cfg_attr(feature = "check", permute(skip))]
    partial: (u64, Vec<u8>),
    /// The retransmission timeout. It doubles on each timeout and halves on each reply, so that retries do
    /// not congest a slow link.
    #[cfg_attr(feature = "check", permute(skip))]
    patience: Duration,
}

/// The follower's side of a fetch.
impl<S: Application> Replica<S> {
    /// While this node fetches pages of the [archive](super#the-archive): the number that it has, and the number that it needs.
    pub fn fetched_pages(&self) -> Option<(u64, u64)> {
        self.transfers.fetch.as_ref().map(|fetch| (self.applier.archive.len(), fetch.pages))
    }

    pub(super) fn on_covering_snapshot(
        &mut self,
        leader: NodeId,
        pages: u64,
        message: raft::Message<Operation>,
        cx: &mut impl Context<Self>,
    ) {
        let is_current =
            matches!(message, raft::Message::InstallSnapshot { term, .. } if term >= self.raft().term());
        // Pass the message straight to Raft if we have all its pages, or if Raft will reject it anyway
        // because it is from an earlier term or for another store.
        if pages <= self.applier.archive.len() || !is_current || self.raft().is_for_other_store(&message) {
            return self.pass_snapshot(leader, message, cx);
        }
        if let Some(fetch) = self.transfers.fetch.as_mut().filter(|fetch| fetch.leader == leader) {
            return (fetch.withheld, fetch.pages) = (message, pages);
        }
        let (partial, patience) = ((0, Vec::new()), self.config.retry_interval);
        self.transfers.fetch = Some(Fetch { leader, withheld: message, pages, partial, patience });
        self.request_pages(cx);
    }

    fn pass_snapshot(
        &mut self,
        from: NodeId,
        message: raft::Message<Operation>,
        cx: &mut impl Context<Self>,
    ) {
        self.applier.archive.flush(cx);
        self.applier.step(Input::Message { from, message }, cx);
    }

    /// The first byte of the archive that we lack. We ignore a partly fetched page if our own state has
    /// produced that page in the meantime.
    fn next_offset(&self) -> PageOffset {
        let page = self.applier.archive.len();
        let partial = self.transfers.fetch.as_ref().map(|fetch| &fetch.partial).filter(|it| it.0 == page);
        PageOffset { page, byte: partial.map_or(0, |(_, bytes)| bytes.len() as u64) }
    }

    /// Asks the leader for the next pages. `send` holds the request back until our earlier records are
    /// durable, so pages cannot arrive faster than our disk stores them.
    fn request_pages(&self, cx: &mut impl Context<Self>) {
        let Some(fetch) = self.transfers.fetch.as_ref().filter(|_| !self.has_fetched()) else { return };
        cx.set_timer(Timer::Fetch, Delay::exactly(fetch.patience));
        if !self.applier.is_disk_full {
            cx.send(fetch.leader, Message::FetchPages(self.next_offset()));
        }
    }

    pub(super) fn on_fetch_timeout(&mut self, cx: &mut impl Context<Self>) {
        let leader = self.raft().leader();
        // Give up the fetch only if we know of a different leader. On a slow link, pages delay the
        // heartbeats, so we may have no leader for a while although the fetch is making progress.
        self.transfers.fetch.take_if(|fetch| leader.is_some_and(|leader| leader != fetch.leader));
        if let Some(fetch) = &mut self.transfers.fetch {
            fetch.patience = fetch.patience.saturating_mul(2).min(self.config.request_timeout);
        }
        self.request_pages(cx);
    }

    pub(super) fn on_pages(
        &mut self,
        from: NodeId,
        start: PageOffset,
        pages: Vec<Chunk>,
        is_cut: bool,
        cx: &mut impl Context<Self>,
    ) {
        let is_next = start == self.next_offset();
        let Some(fetch) = self.transfers.fetch.as_mut().filter(|it| it.leader == from && is_next) else {
            return;
        };
        fetch.patience = (fetch.patience / 2).max(self.config.retry_interval);
        let (archive, count) = (&mut self.applier.archive, pages.len());
        let mut bytes = if start.byte > 0 { take(&mut fetch.partial.1) } else { Vec::new() };
        for (at, piece) in pages.into_iter().enumerate() {
            bytes.extend_from_slice(&piece.data);
            if is_cut && at + 1 == count {
                break;
            }
            let page = Chunk::after(archive.hash, take(&mut bytes).into());
            if page.hash != piece.hash {
                let pages = archive.len();
                return self.stop(Halt::ArchiveMismatch(pages), cx);
            }
            archive.push(Arc::new(page));
        }
        fetch.partial = (archive.len(), bytes);
        // Request before we persist, so that the request does not wait for the fsync of these pages. The next
        // pages then travel while these are written.
        self.request_pages(cx);
        self.applier.archive.flush(cx);
    }

    pub(super) fn has_fetched(&self) -> bool {
        self.fetched_pages().is_some_and(|(present, needed)| present >= needed)
    }

    pub(super) fn end_fetch(&mut self, cx: &mut impl Context<Self>) {
        let Some(Fetch { leader, withheld, .. }) = self.transfers.fetch.take() else { return };
        cx.cancel_timer(Timer::Fetch);
        self.pass_snapshot(leader, withheld, cx);
    }
}

/// The leader's side of a fetch.
impl<S: Application> Replica<S> {
    pub(super) fn on_fetch_pages(&mut self, from: NodeId, start: PageOffset, cx: &mut impl Context<Self>) {
        let written = self.applier.archive.written;
        if start.page < written
            && self.raft().membership().get(from).is_some()
            && self.transfers.requests.insert(from, start).is_none_or(|before| before.page != start.page)
        {
            cx.load(ARCHIVE, start.page + 1, written);
        }
    }

    pub(super) fn on_pages_loaded(
        &mut self,
        index: u64,
        entries: &[Entry<Operation>],
        cx: &mut impl Context<Self>,
    ) {
        let Some(page) = index.checked_sub(1) else { return };
        self.on_page_loaded(page, entries.first().and_then(page_in), cx);
        let is_wanted = self.transfers.requests.values().any(|start| start.page == page);
        self.repair.owes_page |= is_wanted && entries.is_empty();
        let max_bytes = self.config.raft.max_append_bytes;
        let raft = &mut self.applier.raft;
        self.transfers.requests.retain(|to, start| {
            if start.page == page
                && let Some(message) = reply(*start, entries, max_bytes)
            {
                // Pages derive from committed entries, and the notice is only a diagnostic, so neither needs
                // to wait for an fsync.
                cx.send_immediate(*to, message);
                if let Some(slot) = raft.membership().slot_of(*to)
                    && let Some(peer) = raft.observe_gap(slot, Gap::Page { page, byte: start.byte }, cx.now())
                {
                    cx.notify_immediate(Notice::Raft(raft::Notice::LongMessagesLost { peer }));
                }
            }
            start.page != page
        });
    }
}

/// Builds a reply with as many pages from `start` on as fit into `max_bytes`. Only the first page is ever
/// split, if it is too large by itself.
fn reply(start: PageOffset, entries: &[Entry<Operation>], max_bytes: usize) -> Option<Message> {
    let mut loaded = entries.iter().map_while(page_in);
    let first = loaded.next()?;
    let from = usize::try_from(start.byte).ok().filter(|from| *from <= first.data.len())?;
    let upto = first.data.len().min(from.saturating_add(max_bytes));
    let is_cut = upto < first.data.len();
    let mut pages = alloc::vec![Chunk { hash: first.hash, data: first.data.part(from..upto) }];
    let mut bytes = upto - from;
    pages.extend(loaded.cloned().take_while(|page| {
        bytes = bytes.saturating_add(size_of_page(page));
        bytes <= max_bytes
    }));
    Some(Message::Pages { start, pages, is_cut })
}
