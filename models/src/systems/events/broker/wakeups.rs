//! The wake-ups that one entry causes.

use quorate::events::EventLog;
use quorate::events::broker::{BrokerAnswer, BrokerQuery, MessageId};
use quorate::internal::events::{Interest, Interests};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate_check::spec::ensure;

use super::backlogs::{ask, matches, status};

pub(super) const WOKEN: &str = "an entry wakes exactly the subscribers and consumers that it concerns";

const FILTERS: [&str; 3] = ["a", "+/b", "#"];
const GROUPS: [&str; 3] = ["g", "h", "all"];

/// `published` has the topics of the messages that the entry at `index` has stored.
pub(super) fn check(
    before: &EventLog,
    index: Index,
    published: &[&str],
    after: &EventLog,
) -> Result<(), &'static str> {
    let mut interests = Interests::default();
    FILTERS.into_iter().for_each(|filter| _ = interests.insert(Interest::Topics(filter.into()), filter));
    GROUPS.into_iter().for_each(|group| _ = interests.insert(Interest::Group(group.into()), group));
    let answer = after.query(interests.query(Index(index.0 - 1)));
    let woken: Vec<_> = interests.concerned(Some(&answer)).copied().collect();

    // A message that is evicted at once concerns all subscribers, because they must report it as missed.
    let page =
        ask(after, BrokerQuery::Topics { filter: "#".into(), after: MessageId { index, offset: u32::MAX } });
    let is_evicted = matches!(page, Some(BrokerAnswer::Topics(page)) if page.evicted.index == index);
    for filter in FILTERS {
        let is_concerned = is_evicted || published.iter().any(|topic| matches(filter, topic));
        ensure(woken.contains(&filter) == is_concerned, WOKEN)?;
    }
    for group in GROUPS {
        let old = status(before, group);
        let new = status(after, group);
        let has_work = new.is_none_or(|new| new.ready > 0);
        let is_concerned = old.is_some_and(|old| old.ready == 0) && has_work;
        ensure(if woken.contains(&group) { old != new } else { !is_concerned }, WOKEN)?;
    }
    Ok(())
}
