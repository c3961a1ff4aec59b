//! A follower fetches the pages that a leader's snapshot covers.
//!
//! Each chunk of such a snapshot arrives with the number of these pages. The follower withholds it from Raft until it has
//! emitted their records. To Raft, this is only a slow network. So no snapshot is durable or acknowledged without its pages.
//!
//! Pages come from committed entries. So they are valid from any member, and in any term.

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
    /// The requests of members that wait for the disk.
    requests: BTreeMap<NodeId, PageOffset>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Fetch {
    leader: NodeId,
    /// The leader's latest message about its snapshot, and the pages that this covers.
    withheld: raft::Message<Operation>,
    pages: u64,
    /// The number and the first bytes of a page that exceeds one message.
    #[cfg_attr(feature = "check", permute(skip))]
    partial: (u64, Vec<u8>),
    /// The time until a request is repeated. It adapts, so that repetitions do not congest a slow link.
    #[cfg_attr(feature = "check", permute(skip))]
    patience: Duration,
}

/// The follower.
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
        // Raft rejects the leaders of earlier terms and of other clusters.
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

    /// The first byte that this node lacks. The state may have sealed the partial page meanwhile.
    fn next_offset(&self) -> PageOffset {
        let page = self.applier.archive.len();
        let partial = self.transfers.fetch.as_ref().map(|fetch| &fetch.partial).filter(|it| it.0 == page);
        PageOffset { page, byte: partial.map_or(0, |(_, bytes)| bytes.len() as u64) }
    }

    /// The request waits for the earlier records, so the follower's disk sets the pace.
    fn request_pages(&self, cx: &mut impl Context<Self>) {
        let Some(fetch) = self.transfers.fetch.as_ref().filter(|_| !self.has_fetched()) else { return };
        cx.set_timer(Timer::Fetch, Delay::exactly(fetch.patience));
        if !self.applier.is_disk_full {
            cx.send(fetch.leader, Message::FetchPages(self.next_offset()));
        }
    }

    pub(super) fn on_fetch_timeout(&mut self, cx: &mut impl Context<Self>) {
        let leader = self.raft().leader();
        // On a slow link, pages delay the heartbeats, and this node forgets its leader for a while. The fetch must outlast that.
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
        // In this order, the next pages travel while these are written.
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

/// The leader.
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

/// As many pages as fit. Only the first one is cut, if it does not fit alone.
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
