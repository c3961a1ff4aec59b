//! Bounded fan-out: with more than [`Config::fan_out`](super::Config::fan_out) other members, changes travel along a spanning tree.
//!
//! The members, sorted by id, form a tree like a heap in an array. A replica relays what is new to it to its
//! other neighbours in the tree. Then an *echo* (a `Holders` message) crosses each edge once in each
//! direction. It names the *holders*: the members that have had exactly the sender's digest. So a change
//! costs three messages per member.
//!
//! **Convergence does not rely on the tree.** A neighbour may confirm a change and crash before it relays the
//! change. So a replica stops syncing only once *all* members are holders. Until then, it asks the remaining
//! members directly, a few at a time, and each answer names further holders.
//!
//! **A report can be stale, because a holder may since have been restored from a backup.** So after each
//! start, we compare digests with every member directly. The *baseline* is our digest once we have everything
//! that they had at that time. We trust a report about a member only after that member has itself sent us a
//! digest that covers the baseline. So the node that was restored last keeps asking until all members have
//! reached its baseline. Any digest beyond that baseline arose after the last restore, so reports about it
//! are true.
//!
//! **Replicas that reach only a server** have no working tree, and never stop asking. A rotation through
//! many members would rarely come to the server. So in each interval they also ask their *contact*: the member
//! that they last heard from. That one exchange carries the changes in both directions.
//!
//! **Reports are not used for garbage collection**, which asks each member for its own digest.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;

use super::short::Body;
use super::{AntiEntropy, Digest, EpochEnds, Purpose};
use crate::crdt::{Delta, DotStore};
use crate::id::NodeId;
use crate::machine::Context;

/// A replica has a contact only if a rotation through the members takes more than this many intervals.
const MAX_ROTATION_INTERVALS: usize = 8;

/// The in-memory state for relaying along the tree. It stays empty in a group that is small enough to send to
/// all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Relay<S> {
    /// What we have joined since the last push and must relay, by sender. The delta is empty if the news was
    /// not a delta but, for example, a patch or a membership decision.
    pub(super) news: BTreeMap<NodeId, Delta<S>>,
    pub(super) echo: Echo,
    /// The members with which we have caught up since our start: each has sent us a digest, and we have
    /// everything in it.
    pub(super) compared: BTreeSet<NodeId>,
    /// Our digest at the time when `compared` last grew (see the module header).
    baseline: Digest,
    /// Where `next_to_ask` continues its round-robin over the members.
    asked: Option<NodeId>,
    contact: Contact,
}

/// The search for a member that we can reach (see the module header).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
enum Contact {
    /// We have asked nobody since our start.
    #[default]
    Unsought,
    /// We have asked a few members, without a reply so far.
    AskedFew,
    /// We have asked every member once, without a reply so far.
    AskedAll,
    Found(NodeId),
}

/// Which members are known to have our current digest, and how far we have got in reporting that along the
/// tree. Reset whenever our digest changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Echo {
    holders: BTreeSet<NodeId>,
    /// The nodes from which we have received a `Holders` report. `sent` has the neighbours to which we have
    /// sent ours.
    received: BTreeSet<NodeId>,
    sent: BTreeSet<NodeId>,
}

impl<S: DotStore> AntiEntropy<S> {
    fn is_relaying(&self) -> bool {
        self.others().nth(self.config.fan_out).is_some()
    }

    fn rotates_slowly(&self) -> bool {
        self.others().nth(self.config.fan_out.saturating_mul(MAX_ROTATION_INTERVALS)).is_some()
    }

    /// Our parent and children in the relay tree. In a small group, all other members.
    pub(super) fn neighbours(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.others().collect();
        let width = self.config.fan_out;
        if nodes.len() <= width {
            return nodes;
        }
        nodes.push(self.me);
        nodes.sort_unstable();
        let at = nodes.partition_point(|node| *node < self.me);
        let parent = at.checked_sub(1).and_then(|before| nodes.get(before.checked_div(width)?));
        let children = nodes.iter().skip(at.saturating_mul(width).saturating_add(1)).take(width);
        parent.into_iter().chain(children).copied().collect()
    }

    /// Queues what `from` has sent us, to be relayed with the next push. If `delta` is `None`, the neighbours
    /// get only our digest, and then ask for what they lack.
    pub(super) fn note_news(&mut self, from: NodeId, delta: Option<&Delta<S>>) {
        if self.is_relaying() {
            let news = self.relay.news.entry(from).or_default();
            delta.into_iter().for_each(|delta| news.join(delta));
        }
    }

    /// Updates the holders and the baseline (see the module header) after `from` has sent its digest. `mine`
    /// is our current digest.
    pub(super) fn note_digest(&mut self, from: NodeId, mine: Digest) {
        if !self.is_relaying() {
            return;
        }
        if self.rotates_slowly() {
            self.relay.contact = Contact::Found(from);
        }
        if self.is_equal(from) {
            self.relay.echo.holders.insert(from);
        } else {
            self.relay.echo.holders.remove(&from);
        }
        let Relay { compared, baseline, .. } = &mut self.relay;
        let before = compared.len();
        for (peer, digest) in &self.known {
            if !compared.contains(peer) && !mine.lacks(digest) {
                compared.insert(*peer);
            }
        }
        if compared.len() > before {
            *baseline = mine;
        }
    }

    pub(super) fn on_holders(
        &mut self,
        from: NodeId,
        digest: Digest,
        mut holders: BTreeSet<NodeId>,
        cx: &mut impl Context<Self>,
    ) {
        self.on_exchange(from, digest, Purpose::Push, super::Changes::None, EpochEnds::default(), cx);
        if self.is_relaying() && self.is_equal(from) {
            holders.retain(|node| *node != self.me && self.is_replica(*node));
            self.relay.echo.holders.extend(holders);
            self.relay.echo.received.insert(from);
        }
    }

    /// Tells a neighbour which members have our digest, as soon as all our other neighbours have reported
    /// theirs to us. The report then covers our whole side of the tree.
    pub(super) fn echo(&mut self, cx: &mut impl Context<Self>) {
        // During an fsync, `cx.send` would queue the report in memory. Skip it for now: this runs again after
        // every step.
        if self.unwritten > 0 || !self.is_relaying() {
            return;
        }
        let neighbours = self.neighbours();
        for peer in &neighbours {
            let Echo { received, sent, .. } = &mut self.relay.echo;
            if neighbours.iter().all(|other| other == peer || received.contains(other)) && sent.insert(*peer)
            {
                self.send_holders(*peer, cx);
            }
        }
    }

    /// Follows an answer to `peer` with the list of members that have our digest. That helps only if `peer`
    /// has the same digest, and the list names somebody else too.
    pub(super) fn share_holders(&mut self, peer: NodeId, cx: &mut impl Context<Self>) {
        let holders = &self.relay.echo.holders;
        if holders.len() > 1 && holders.contains(&peer) {
            self.send_holders(peer, cx);
        }
    }

    fn send_holders(&mut self, to: NodeId, cx: &mut impl Context<Self>) {
        let report = self.shortened(Body::Holders(self.relay.echo.holders.clone()), self.digest(), cx);
        cx.send(to, report);
    }

    /// Whether we must ask `peer` for its digest: its last one differs from ours, and either no trusted
    /// report says that it has caught up, or garbage collection needs its own confirmation.
    pub(super) fn needs_digest(&self, peer: NodeId) -> bool {
        !self.is_equal(peer) && (!self.is_holder(peer) || self.is_awaited(peer))
    }

    fn is_holder(&self, peer: NodeId) -> bool {
        let Relay { echo, compared, baseline, .. } = &self.relay;
        echo.holders.contains(&peer)
            && compared.contains(&peer)
            && self.known.get(&peer).is_some_and(|digest| !digest.lacks(baseline))
    }

    /// The members to ask in this sync interval.
    pub(super) fn next_to_ask(&mut self) -> Vec<NodeId> {
        let must_poll = self.must_poll();
        let pending: Vec<NodeId> =
            self.others().filter(|peer| must_poll || self.needs_digest(*peer)).collect();
        let width = self.config.fan_out;
        if pending.len() <= width.saturating_mul(MAX_ROTATION_INTERVALS) {
            return self.rotate(pending, width);
        }
        // Until we have heard from somebody, try the member with the lowest id. That is usually the server,
        // because only that member collects garbage.
        let contact = match self.relay.contact {
            Contact::Found(contact) => Some(contact),
            Contact::AskedFew => {
                self.relay.contact = Contact::AskedAll;
                return pending;
            }
            Contact::Unsought => {
                self.relay.contact = Contact::AskedFew;
                self.others().min()
            }
            Contact::AskedAll => self.others().min(),
        };
        let mut asked = self.rotate(pending, width.saturating_sub(1).max(1));
        asked.extend(contact.filter(|contact| !asked.contains(contact)));
        asked
    }

    /// The next `width` of the `pending` members, in rotation.
    fn rotate(&mut self, mut pending: Vec<NodeId>, width: usize) -> Vec<NodeId> {
        let last = take(&mut self.relay.asked).unwrap_or(self.me);
        if pending.len() <= width {
            return pending;
        }
        pending.sort_unstable_by_key(|peer| (*peer <= last, *peer));
        self.relay.asked = pending.first().copied();
        // Ask members whose ids are far apart, rather than consecutive ones. Each answer names *holders*:
        // members that have had the same digest, and that we then need not ask (see the module header).
        // Members with distant ids are in different parts of the relay tree, so their answers overlap less.
        // They are also less likely to have failed together.
        let stride = pending.len().div_ceil(width.max(1));
        pending.into_iter().step_by(stride).collect()
    }
}
