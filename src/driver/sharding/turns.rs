//! The choice of a member for each attempt of a call to a group.

use core::time::Duration;
use std::collections::BTreeMap;

use super::shared::Shared;
use crate::driver::service::Condition;
use crate::id::{GroupId, NodeId};

/// The failed attempts of one caller. They are counted for each member, since the order of preference changes between attempts.
#[derive(Default)]
pub(super) struct Turns {
    failures: BTreeMap<(GroupId, NodeId), u32>,
    last: Option<(GroupId, NodeId)>,
}

impl Turns {
    /// The member that has failed least, and the timeout for it.
    pub(super) fn next(&mut self, shared: &Shared, group: GroupId) -> Option<(NodeId, Duration)> {
        // After a restart, a replica answers only once it has applied its whole log.
        let lags = shared.replica(group).is_some_and(|replica| {
            !matches!(replica.health().condition, Condition::Ready | Condition::NoLeader)
        });
        let failures = |node| self.failures.get(&(group, node)).copied().unwrap_or(0);
        let members = shared.members(&shared.layout(), group).into_iter();
        let node = members.min_by_key(|node| (failures(*node), lags && *node == shared.me));
        let next = node.map(|node| (node, shared.timing.attempt_timeout(failures(node))));
        self.last = node.map(|node| (group, node));
        next
    }

    /// Records whether the last member has answered. If so, it stays the first choice until it fails once.
    pub(super) fn end(&mut self, has_answered: bool) {
        match self.last.take() {
            Some(last) if has_answered => {
                self.failures.remove(&last);
                self.failures.values_mut().for_each(|failures| *failures = 1);
            }
            Some(last) => *self.failures.entry(last).or_default() += 1,
            None => {}
        }
    }
}
