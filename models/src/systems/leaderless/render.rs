//! Short forms of messages and records, for traces.

use quorate::durable::Record;
use quorate::internal::hidden::leaderless::{Body, Cell, Entry, Tag};
use quorate::leaderless::Version;

use super::LeaderlessSpec;
use super::spec::Node;
use quorate_check::spec::Shown;

pub(super) fn summary(node: &Node) -> String {
    format!("{:?}", node.status())
}

pub(super) fn show(shown: &Shown<'_, LeaderlessSpec>) -> String {
    match shown {
        Shown::Message(message) => match &message.body {
            Body::ReadTag { key, .. } => format!("ReadTag k{key}"),
            Body::Tag { tag: found, .. } => format!("Tag {}", tag(found)),
            Body::Read { key, .. } => format!("Read k{key}"),
            Body::Value { key, version, .. } => format!("Value {}", register(*key, version)),
            Body::Write { key, version, .. } => format!("Write {}", register(*key, version)),
            Body::Written { .. } => "Written".to_owned(),
            Body::Join { replaces, .. } => format!("Join as {}, replacing {replaces:?}", message.store),
            Body::Known { registered, .. } => format!("Known as {registered:?}"),
            Body::Chunk { entries: all, .. } => format!("Chunk [{}]", entries(all)),
            other => format!("{other:?}"),
        },
        Shown::Record(Record::Append { entries: all, .. }) => entries(all),
        Shown::Record(Record::Put { value: Cell::Membership(it), .. }) => {
            format!("{} {:?}, run {}, knows {:?}", it.store, it.standing, it.run, it.stores)
        }
        _ => shown.debug(),
    }
}

fn tag(tag: &Tag) -> String {
    format!("({}, {}, {}.{})", tag.counter, tag.node, tag.write.run, tag.write.sequence)
}

fn register(key: u8, version: &Version<u64>) -> String {
    format!("k{key} = {:?} at {}", version.value, tag(&version.tag))
}

fn entries(all: &[Entry<u8, u64>]) -> String {
    Vec::from_iter(all.iter().map(|entry| register(entry.key, &entry.version))).join(", ")
}
