//! Splits the state of a group into the parts of a snapshot, and restores it from them.

use alloc::boxed::Box;

use serde::{Deserialize, Serialize};

use super::key::Bytes;
use super::member::{Head, Member, Role};
use super::sessions::{Record, Slot};
use super::source::Written;
use super::tree::{Entries, Tree};
use super::{Key, KeyRange};
use crate::replicated::SessionId;

/// A snapshot of a [`Group`](super::Group), around the parts `I` of its application. It shares its memory with the group.
#[derive(Clone, Debug)]
pub struct GroupSnapshot<I> {
    head: Option<(Box<Head>, SessionId)>,
    owned: Entries<Key, KeyRange>,
    journal: Entries<u64, Written>,
    watermarks: Entries<SessionId, u64>,
    records: Entries<Slot, Record>,
    parked: Entries<Key, Bytes>,
    application: I,
}

/// A part of a [`GroupSnapshot`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GroupPart<P>(Part<P>);

/// Self-describing snapshots store the names of these variants and of their fields, so renaming one changes
/// the format.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Part<P> {
    /// Always the first part. The `SessionId` is the highest expired session.
    Head(Box<Head>, SessionId),
    Owned(KeyRange),
    Journal(u64, Written),
    Watermark(SessionId, u64),
    Record(Slot, Record),
    Application(P),
    /// An imported key that is kept from expiring (see `arrival.rs`). Occurs only from level 2 on.
    Parked(Key, Bytes),
}

impl<I> GroupSnapshot<I> {
    pub(super) fn new(member: &Member, application: I) -> Self {
        let journal =
            if let Role::Source(source) = &member.head.role { &source.journal } else { &Tree::default() };
        Self {
            head: Some((Box::new(member.head.clone()), member.sessions.expired)),
            owned: member.owned.0.entries(),
            journal: journal.entries(),
            watermarks: member.sessions.watermarks.entries(),
            records: member.sessions.records.entries(),
            parked: member.parked.entries(),
            application,
        }
    }
}

impl<I: Iterator> Iterator for GroupSnapshot<I> {
    type Item = GroupPart<I::Item>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.head.take().map(|(head, expired)| Part::Head(head, expired)))
            .or_else(|| self.owned.next().map(|(_, range)| Part::Owned(range)))
            .or_else(|| self.journal.next().map(|(number, written)| Part::Journal(number, written)))
            .or_else(|| self.watermarks.next().map(|(session, number)| Part::Watermark(session, number)))
            .or_else(|| self.records.next().map(|(slot, record)| Part::Record(slot, record)))
            .or_else(|| self.parked.next().map(|(key, value)| Part::Parked(key, value)))
            .or_else(|| self.application.next().map(Part::Application))
            .map(GroupPart)
    }
}

impl<P> GroupPart<P> {
    /// Adds this part to `member`, or returns it if it belongs to the application.
    pub(super) fn restore(self, member: &mut Member) -> Option<P> {
        match self.0 {
            Part::Head(head, expired) => (member.head, member.sessions.expired) = (*head, expired),
            Part::Owned(range) => member.owned.add(range),
            Part::Journal(number, written) => {
                if let Role::Source(source) = &mut member.head.role {
                    source.append(number, written);
                }
            }
            Part::Watermark(session, number) => member.sessions.acknowledge(session, number),
            Part::Record(slot, record) => member.sessions.insert(slot, record),
            Part::Parked(key, value) => _ = member.parked.insert(key, value),
            Part::Application(part) => return Some(part),
        }
        None
    }
}
