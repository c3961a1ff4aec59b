//! Groups actions into events, and reorders traces so that they have fewer events.
//!
//! A step that writes a record is often followed by a flush (fsync), and then by the node receiving a message
//! from itself. The model treats these as three actions, because other actions may come between them, but a
//! reader thinks of them as one. So an *event* is an action together with the flushes and inbox reads of the
//! same node that directly follow it. Reports give both the number of actions and the number of events.

use quorate::id::NodeId;

use super::Trace;
use crate::world::Action;

impl<M, T, R> Trace<Action<M, T, R>> {
    /// The number of events. An action is one event together with the flushes and inbox reads of the same node that
    /// directly follow it.
    #[must_use]
    pub fn event_count(&self) -> usize {
        count_events(&self.actions)
    }
}

/// The number of events in `actions`.
pub(crate) fn count_events<M, T, R>(actions: &[Action<M, T, R>]) -> usize {
    let pairs = actions.windows(2);
    let follow = pairs.filter(|pair| matches!(pair, [before, action] if is_same_event(before, action)));
    actions.len() - follow.count()
}

/// Whether `action` belongs to the same event as the action directly before it.
pub(crate) fn is_same_event<M, T, R>(before: &Action<M, T, R>, action: &Action<M, T, R>) -> bool {
    local_work_node(action).is_some_and(|node| before.node() == Some(node))
}

/// The node of a flush or an inbox read; `None` for other actions.
const fn local_work_node<M, T, R>(action: &Action<M, T, R>) -> Option<NodeId> {
    match action {
        Action::Flush(node) | Action::Inbox(node, ..) => Some(*node),
        _ => None,
    }
}

/// If the action at `at` is a flush or an inbox read, returns the index to which it could be moved so that it
/// directly follows the previous action of its node, and so joins that event. `None` if it is already there,
/// or is another kind of action.
pub(crate) fn merge_position<A, M, T, R>(
    items: &[A],
    at: usize,
    action: impl Fn(&A) -> &Action<M, T, R>,
) -> Option<usize> {
    let node = local_work_node(action(items.get(at)?))?;
    let last = items.get(..at)?.iter().rposition(|item| action(item).node() == Some(node))?;
    (last + 1 < at).then_some(last + 1)
}

/// Moves the item at `from` to the earlier index `to`.
pub(crate) fn move_item<A: Clone>(items: &[A], from: usize, to: usize) -> Vec<A> {
    let mut items = items.to_vec();
    if let Some(part) = items.get_mut(to..=from) {
        part.rotate_right(1);
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    type Plain = Action<u8, u8, u8>;

    fn fire(node: u64) -> Plain {
        Action::Fire(NodeId(node), 0, Default::default())
    }

    const fn flush(node: u64) -> Plain {
        Action::Flush(NodeId(node))
    }

    #[test]
    fn a_flush_right_after_a_step_belongs_to_the_same_event() {
        assert_eq!(count_events(&[fire(0), flush(0), flush(0), fire(1)]), 2);
        assert_eq!(count_events(&[fire(0), fire(1), flush(0), fire(0)]), 4, "something comes between");
        assert_eq!(count_events::<u8, u8, u8>(&[]), 0);
    }

    #[test]
    fn a_late_flush_is_moved_behind_its_nodes_last_step() {
        let items = [fire(0), fire(1), fire(2), flush(0)];
        assert_eq!(merge_position(&items, 3, |item| item), Some(1));
        let nearer_now = move_item(&items, 3, 1);
        assert_eq!(nearer_now, [fire(0), flush(0), fire(1), fire(2)]);
        assert_eq!(count_events(&nearer_now), 3);
        assert_eq!(
            (merge_position(&nearer_now, 1, |item| item), merge_position(&items, 2, |item| item)),
            (None, None)
        );
    }
}
