//! Validation of topics and wildcard filters, and `Filters`, a trie that finds the filters matching a topic
//! without scanning all of them.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use core::str::Split;

use super::BrokerError;
use super::error::in_range;

pub(super) const MAX_NAME_BYTES: u64 = 255;
/// The most `/`-separated levels in a topic or filter. This bounds the depth of recursion in `Filters`.
const MAX_LEVELS: u64 = 32;
const WILDCARDS: [char; 2] = ['+', '#'];

pub(super) fn check_name(name: &str) -> Result<(), BrokerError> {
    in_range("bytes of the name", name.len() as u64, 1, MAX_NAME_BYTES)
}

pub(super) fn check_topic(topic: &str) -> Result<(), BrokerError> {
    check_levels(topic, !topic.contains(WILDCARDS))
}

pub(in crate::systems::events) fn check_filter(filter: &str) -> Result<(), BrokerError> {
    let is_plain = |level: &str| level == "+" || !level.contains(WILDCARDS);
    check_levels(
        filter,
        filter == "#" || filter.strip_suffix("/#").unwrap_or(filter).split('/').all(is_plain),
    )
}

fn check_levels(name: &str, has_valid_wildcards: bool) -> Result<(), BrokerError> {
    in_range("bytes of the topic", name.len() as u64, 1, MAX_NAME_BYTES)?;
    in_range("levels of the topic", name.split('/').count() as u64, 1, MAX_LEVELS)?;
    has_valid_wildcards.then_some(()).ok_or_else(|| BrokerError::Wildcard { name: name.into() })
}

/// A node in a trie of filters, with one edge for each `/`-separated level. `groups` holds the groups or
/// subscribers whose filter ends at this node, and `children` holds the longer filters by their next level.
/// Empty children are removed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(in crate::systems::events) struct Filters<Id> {
    groups: BTreeSet<Id>,
    children: BTreeMap<String, Self>,
}

impl<Id> Default for Filters<Id> {
    fn default() -> Self {
        Self { groups: BTreeSet::new(), children: BTreeMap::new() }
    }
}

impl<Id: Copy + Ord> Filters<Id> {
    pub(in crate::systems::events) fn insert(&mut self, filter: &str, group: Id) {
        let leaf = filter.split('/').fold(self, |node, level| node.children.entry(level.into()).or_default());
        leaf.groups.insert(group);
    }

    pub(in crate::systems::events) fn remove(&mut self, filter: &str, group: Id) {
        self.prune(filter.split('/'), group);
    }

    /// Removes `group` from the node that `levels` leads to. Returns whether this node is now empty, so that
    /// the parent can remove it.
    fn prune(&mut self, mut levels: Split<'_, char>, group: Id) -> bool {
        match levels.next() {
            None => _ = self.groups.remove(&group),
            Some(level) => {
                if self.children.get_mut(level).is_some_and(|child| child.prune(levels, group)) {
                    self.children.remove(level);
                }
            }
        }
        self.groups.is_empty() && self.children.is_empty()
    }

    pub(in crate::systems::events) fn matching(&self, topic: &str) -> Vec<Id> {
        let mut found = Vec::new();
        self.collect(topic.split('/'), !topic.starts_with('$'), &mut found);
        found
    }

    fn collect(&self, mut levels: Split<'_, char>, wildcards_match: bool, found: &mut Vec<Id>) {
        let wildcard = |level| self.children.get(level).filter(|_| wildcards_match);
        found.extend(wildcard("#").into_iter().flat_map(|rest| &rest.groups));
        let Some(level) = levels.next() else { return found.extend(&self.groups) };
        for child in self.children.get(level).into_iter().chain(wildcard("+")) {
            child.collect(levels.clone(), true, found);
        }
    }
}
