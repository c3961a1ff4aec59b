//! The transactions that wait for the coordinator's congestion window (see `commit/congestion.rs`), which
//! would refuse them.
//!
//! They hold no locks, and their vote timeout has not started, so we serve them in order of arrival. A
//! transaction that has waited for about one `vote_timeout` is refused as `Full`.

use alloc::collections::{BTreeMap, VecDeque};

use crate::commit::congestion::timing;
use crate::commit::coordinator::Request;
use crate::commit::{Config, Nodes};
use crate::id::{NodeId, RequestId};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Backlog<W> {
    /// The ticks of the host after which a transaction is refused.
    max_age: u32,
    /// The most transactions in one queue. They count against the driver's limit on callers, so one queue
    /// must leave some of that to the others.
    max_queue: usize,
    /// A queue for each set of resources, so that a slow resource does not delay the transactions that do not
    /// use it. Empty queues are removed.
    queues: BTreeMap<Nodes, VecDeque<Waiting<W>>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Waiting<W> {
    id: RequestId,
    request: Request<W>,
    age: u32,
}

impl<W> Backlog<W> {
    pub(super) fn new(config: &Config) -> Self {
        let max_age = timing(config).intervals(config.vote_timeout.min).max(1);
        Self { max_age, max_queue: config.max_transactions.div_ceil(4), queues: BTreeMap::new() }
    }

    pub(super) fn len(&self) -> usize {
        self.queues.values().map(VecDeque::len).sum()
    }

    /// Returns `request` if the coordinator may handle it now, and queues it otherwise.
    pub(super) fn admit(
        &mut self,
        request: Request<W>,
        has_room: impl Fn(NodeId) -> bool,
    ) -> Option<Request<W>> {
        let (Request::Begin { id, branches, .. } | Request::BeginInOrder { id, branches, .. }) = &request
        else {
            return Some(request);
        };
        let nodes: Nodes = branches.iter().map(|(node, _)| *node).collect();
        if !self.queues.contains_key(&nodes) && nodes.iter().copied().all(has_room) {
            return Some(request);
        }
        self.queues.entry(nodes).or_default().push_back(Waiting { id: *id, request, age: 0 });
        None
    }

    /// Takes the oldest transaction whose resources all have free capacity.
    pub(super) fn pop_admitted(&mut self, has_room: impl Fn(NodeId) -> bool) -> Option<Request<W>> {
        let ready = self.queues.iter_mut().filter(|(nodes, _)| nodes.iter().copied().all(&has_room));
        let (_, queue) = ready.min_by_key(|(_, queue)| queue.front().map(|first| first.id))?;
        let admitted = queue.pop_front()?;
        self.queues.retain(|_, queue| !queue.is_empty());
        Some(admitted.request)
    }

    /// Takes a transaction that has waited too long, or that does not fit into its queue.
    pub(super) fn pop_refused(&mut self) -> Option<RequestId> {
        let refused = self.queues.values_mut().find_map(|queue| {
            if queue.len() > self.max_queue {
                queue.pop_back()
            } else if queue.front()?.age >= self.max_age {
                queue.pop_front()
            } else {
                None
            }
        })?;
        self.queues.retain(|_, queue| !queue.is_empty());
        Some(refused.id)
    }

    pub(super) fn on_tick(&mut self) {
        for waiting in self.queues.values_mut().flatten() {
            waiting.age = waiting.age.saturating_add(1);
        }
    }
}
