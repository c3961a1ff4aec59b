//! Congestion control between a coordinator and its remote resources.
//!
//! A prepare carries its work. If a link is the bottleneck, each retransmission makes the backlog longer,
//! until every prepare arrives after its transaction has aborted. Two rules prevent that, for each link
//! separately (see `link.rs`):
//!
//! - We drop the coordinator's retransmissions while the link has a backlog. To the coordinator this looks
//!   like message loss, so it cannot affect safety.
//! - While a link's window is full, new transactions with that resource wait here. They hold no locks, and
//!   their vote timeout has not started, so we serve them in order of arrival. A transaction that has waited
//!   for about one `vote_timeout` is refused as `Full`.
//!
//! Time is counted in the host's ticks. Nothing here is stored, and a coordinator whose prepares are all
//! answered keeps no state here.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

use super::Slot;
use super::link::{Exchange, Link};
use crate::Payload;
use crate::commit::coordinator::Request;
use crate::commit::{Config, Message};
use crate::id::{NodeId, RequestId};
use crate::window::Timing;

/// The remote resources of a transaction. Each class has its own queue, so that a congested link does not
/// delay the transactions that do not use it.
type Class = Vec<NodeId>;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Congestion<W> {
    timing: Timing,
    /// The most waiting transactions of one class. They count against the driver's limit on callers, so one
    /// class must leave some of that to the others.
    max_queue: usize,
    /// The links that are not idle.
    links: BTreeMap<NodeId, Link>,
    /// Empty queues are removed.
    queues: BTreeMap<Class, VecDeque<Waiting<W>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Waiting<W> {
    id: RequestId,
    request: Request<W>,
    /// The ticks since it arrived.
    age: u32,
}

impl<W: Payload> Congestion<W> {
    pub(super) fn new(config: &Config) -> Self {
        // A vote may take up to two periods of the vote timer. A window of two fifths of that admits enough
        // for a resource whose prepares take most of one period, and its latency stays within one period.
        let timeout = config.vote_timeout.min.saturating_mul(2);
        let interval = config.resend_interval.min.saturating_add(config.resend_interval.max) / 2;
        Self {
            timing: Timing { timeout, interval },
            max_queue: config.max_transactions.div_ceil(4),
            links: BTreeMap::new(),
            queues: BTreeMap::new(),
        }
    }

    /// The number of transactions that wait to begin.
    pub(super) fn waiting(&self) -> usize {
        self.queues.values().map(VecDeque::len).sum()
    }

    /// Returns `request` if the coordinator may handle it now. Otherwise queues it, until
    /// [`pop_admitted`](Self::pop_admitted) or [`pop_refused`](Self::pop_refused) returns it.
    pub(super) fn admit(&mut self, request: Request<W>) -> Option<Request<W>> {
        let Some((id, branches)) = as_begin(&request) else { return Some(request) };
        let nodes = branches.iter().map(|(node, _)| *node);
        let class: Class = nodes.filter(|node| Slot::of(*node).is_none()).collect();
        if self.queues.contains_key(&class) || !self.has_room(&class) {
            self.queues.entry(class).or_default().push_back(Waiting { id, request, age: 0 });
            return None;
        }
        self.on_begin(&request);
        Some(request)
    }

    /// Takes the oldest waiting transaction whose links all have free capacity. The coordinator must handle
    /// it before the next call, because only its messages fill the windows.
    pub(super) fn pop_admitted(&mut self) -> Option<Request<W>> {
        let ready = self.queues.iter().filter(|(class, _)| self.has_room(class));
        let (class, _) = ready.min_by_key(|(_, queue)| queue.front().map(|first| first.id))?;
        let class = class.clone();
        let admitted = self.queues.get_mut(&class)?.pop_front()?;
        self.queues.retain(|_, queue| !queue.is_empty());
        self.on_begin(&admitted.request);
        Some(admitted.request)
    }

    /// Takes a transaction that has waited too long, or that does not fit into its queue.
    pub(super) fn pop_refused(&mut self) -> Option<RequestId> {
        let max_age = self.timing.intervals(self.timing.timeout / 2).max(1);
        let refused = self.queues.values_mut().find_map(|queue| {
            if queue.len() > self.max_queue {
                queue.pop_back()
            } else if queue.front()?.age >= max_age {
                queue.pop_front()
            } else {
                None
            }
        })?;
        self.queues.retain(|_, queue| !queue.is_empty());
        Some(refused.id)
    }

    /// Notes a message for another node, and returns whether to send it. `is_retransmission` says that the
    /// coordinator's resend timer has caused it.
    pub(super) fn try_send(&mut self, to: NodeId, message: &Message<W>, is_retransmission: bool) -> bool {
        match (message, self.links.get_mut(&to)) {
            (Message::Prepare { tx, .. }, Some(link)) if is_retransmission => {
                return link.try_retransmit(*tx, self.timing);
            }
            _ if is_retransmission => {}
            (Message::Prepare { tx, work, .. }, _) => {
                self.links.entry(to).or_default().on_prepare(*tx, work.size_bytes());
            }
            (Message::Announce { tx }, Some(link)) => link.on_announce(*tx),
            (Message::Decision { tx, mode, outcome }, Some(link)) => {
                link.on_decision(*tx, mode.requires_acknowledgement(*outcome));
            }
            // The remaining messages carry no work, except for `OnePhase`, which the `Roster` never asks for.
            _ => {}
        }
        true
    }

    pub(super) fn on_message(&mut self, from: NodeId, message: &Message<W>) {
        let Some(link) = self.links.get_mut(&from) else { return };
        match *message {
            Message::Vote { tx, .. } => link.on_reply(Exchange::Prepare(tx)),
            Message::Acknowledge { tx, .. } => link.on_reply(Exchange::Decision(tx)),
            Message::Inquire { tx, .. } => link.on_inquiry(tx),
            _ => {}
        }
        if link.is_idle() {
            self.links.remove(&from);
        }
    }

    /// Called after the coordinator has handled its resend timer.
    pub(super) fn end_resend_period(&mut self) {
        self.links.values_mut().for_each(Link::end_resend_period);
    }

    pub(super) fn on_tick(&mut self) {
        for waiting in self.queues.values_mut().flatten() {
            waiting.age = waiting.age.saturating_add(1);
        }
        for (node, link) in &mut self.links {
            let has_queue = self.queues.keys().any(|class| class.contains(node));
            link.on_tick(has_queue, self.timing);
        }
        self.links.retain(|_, link| !link.is_idle());
    }

    fn has_room(&self, class: &Class) -> bool {
        class.iter().filter_map(|node| self.links.get(node)).all(Link::has_room)
    }

    fn on_begin(&mut self, request: &Request<W>) {
        let Some((_, branches)) = as_begin(request) else { return };
        for (node, work) in branches {
            if let Some(link) = self.links.get_mut(node) {
                link.on_begin(work.size_bytes());
            }
        }
    }
}

/// The id and the branches of a request that begins a transaction.
fn as_begin<W>(request: &Request<W>) -> Option<(RequestId, &[(NodeId, W)])> {
    match request {
        Request::Begin { id, branches, .. } | Request::BeginInOrder { id, branches, .. } => {
            Some((*id, branches))
        }
        Request::Cancel { .. } | Request::WriteOff { .. } | Request::Query { .. } => None,
    }
}
