//! Bounded fan-out: with more than [`Config::fan_out`](super::Config::fan_out) other members, changes travel along a spanning tree.
//!
//! The members form a heap in the order of their ids. A replica relays what is new to it to its other neighbours. Then an echo
//! crosses each edge once in each direction, and names the *holders*: the members that have had exactly the sender's digest. So a
//! change costs three messages for each member.
//!
//! **The tree only saves messages.** A neighbour may confirm a change and fail before it relays it. So a replica is silent only once
//! *all* members are holders. Until then, it asks the others directly and in rotation, and each answer names further holders.
//!
//! **A holder may have been restored from a backup.** So each run first compares digests with every member directly. The *baseline*
//! contains all that they had at that time. A report about a member counts only once that member itself has shown the baseline.
//! After the last restore, all members therefore reach the baseline of that run, and reports of later digests are true.
//!
//! **Reports prove no stability.** Garbage collection asks each member for its own digest.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem::take;

use super::short::Body;
use super::{AntiEntropy, Digest, EpochEnds, Purpose};
use crate::crdt::{Delta, DotStore};
use crate::id::NodeId;
use crate::machine::Context;

/// The volatile state of a bounded fan-out. It remains empty in a small group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Relay<S> {
    /// What was joined since the last push, by its sender. The delta is empty for news of another kind.
    pub(super) news: BTreeMap<NodeId, Delta<S>>,
    pub(super) echo: Echo,
    /// The members of which this run has had all that a digest of theirs contained.
    pub(super) compared: BTreeSet<NodeId>,
    /// The own digest when `compared` last grew.
    baseline: Digest,
    /// Where the rotation continues.
    asked: Option<NodeId>,
}

/// What is known about the present digest. Each change resets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Echo {
    holders: BTreeSet<NodeId>,
    /// The nodes that have reported holders, and the neighbours to which this replica has.
    received: BTreeSet<NodeId>,
    sent: BTreeSet<NodeId>,
}

impl<S: DotStore> AntiEntropy<S> {
    fn is_relaying(&self) -> bool {
        self.others().nth(self.config.fan_out).is_some()
    }

    /// The parent and the children in the tree. In a small group, all other members.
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

    /// Notes news for the next push. Without a delta, the neighbours receive the digest, and ask for what they lack.
    pub(super) fn note_news(&mut self, from: NodeId, delta: Option<&Delta<S>>) {
        if self.is_relaying() {
            let news = self.relay.news.entry(from).or_default();
            delta.into_iter().for_each(|delta| news.join(delta));
        }
    }

    /// Notes the digest that `from` has just sent. `mine` is the own one.
    pub(super) fn note_digest(&mut self, from: NodeId, mine: Digest) {
        if !self.is_relaying() {
            return;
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

    /// Reports the holders to each neighbour, once all other neighbours have reported theirs.
    pub(super) fn echo(&mut self, cx: &mut impl Context<Self>) {
        // While the disk writes, the report would wait in memory.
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

    /// Adds the holders to an answer, if they are of use to `peer`.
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

    /// Whether this replica must ask `peer` for its digest.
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
        let mut pending: Vec<NodeId> = self.others().filter(|peer| self.needs_digest(*peer)).collect();
        let last = take(&mut self.relay.asked).unwrap_or(self.me);
        if pending.len() <= self.config.fan_out {
            return pending;
        }
        pending.sort_unstable_by_key(|peer| (*peer <= last, *peer));
        self.relay.asked = pending.first().copied();
        // Members with distant ids know other holders, and are less likely to have failed together.
        let stride = pending.len().div_ceil(self.config.fan_out.max(1));
        pending.into_iter().step_by(stride).collect()
    }
}
