//! The messages between hosts, each of which runs many Raft groups (multi-Raft).
//!
//! A *letter* is one group's message, and a *parcel* is a batch of letters that travels in one frame.
//! Heartbeats are batched but not merged: each group still sends its own. So a live host does not vouch for
//! its groups, and if one replica stops, its peers notice the silence.
#![allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "no part of the interface"
)]

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::id::{GroupId, NodeId};
use crate::machine::Origin;
use crate::raft;
use crate::replicated::{Encoded, Message};

/// The most short messages in one parcel. Each takes less than 200 bytes.
const LETTERS_MAX: usize = 256;
/// Notes up to this length are sent on the connection for urgent messages, where they do not queue behind
/// bulk data.
const URGENT_NOTE_BYTES: usize = 16 << 10;

/// The message in a frame between two hosts.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Parcel(#[serde(deserialize_with = "check_mark")] u8, pub Content);

/// The first byte of a parcel. No message of a single-group node begins with it, so hosts and such nodes
/// cannot misread each other's messages.
const MARK: u8 = 0x7F;

fn check_mark<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u8, D::Error> {
    Some(u8::deserialize(deserializer)?)
        .filter(|mark| *mark == MARK)
        .ok_or_else(|| D::Error::custom("no parcel"))
}

/// What a parcel carries.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Content {
    Letters(Vec<Letter>),
    /// An unreliable message between hosts, outside of any group.
    Note(Encoded),
}

/// A message of one group. It carries its own `origin`, because each group has its own store id and cluster
/// identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Letter {
    pub group: GroupId,
    pub origin: Option<Origin>,
    pub message: Message,
}

impl Parcel {
    /// A parcel with a note, and whether it is urgent.
    #[must_use]
    pub fn note(bytes: Vec<u8>) -> (Self, bool) {
        let is_urgent = bytes.len() <= URGENT_NOTE_BYTES;
        (Self(MARK, Content::Note(Encoded(bytes.into()))), is_urgent)
    }
}

/// The letters that the groups of a host have sent in one round of its event loop.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Parcels(BTreeMap<(NodeId, Class), Vec<Parcel>>);

/// The priority of a letter. The parcels for one host are sent in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Class {
    Urgent,
    /// Acknowledgements and commit indices.
    Short,
    /// All other letters. Each may fill a whole frame, so it gets its own parcel.
    Bulk,
}

impl Parcels {
    pub fn add(&mut self, to: NodeId, letter: Letter, is_urgent: bool) {
        let class = match letter.message {
            _ if is_urgent => Class::Urgent,
            Message::Raft(raft::Message::AppendEntriesReply { .. } | raft::Message::Commit { .. }) => {
                Class::Short
            }
            _ => Class::Bulk,
        };
        let parcels = self.0.entry((to, class)).or_default();
        match parcels.last_mut() {
            Some(Parcel(_, Content::Letters(letters)))
                if class != Class::Bulk && letters.len() < LETTERS_MAX =>
            {
                letters.push(letter);
            }
            _ => parcels.push(Parcel(MARK, Content::Letters(Vec::from([letter])))),
        }
    }

    /// Removes the next parcels to send. Also returns their receiver, and whether they are urgent.
    pub fn pop(&mut self) -> Option<(NodeId, Vec<Parcel>, bool)> {
        self.0.pop_first().map(|((to, class), parcels)| (to, parcels, class == Class::Urgent))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn urgent_letters_leave_first_and_bulk_ones_alone() {
        let mut parcels = Parcels::default();
        for (count, is_urgent) in [(2, false), (257, true)] {
            let letter = Letter { group: GroupId(1), origin: None, message: Message::Room(9) };
            (0..count).for_each(|_| parcels.add(NodeId(2), letter.clone(), is_urgent));
        }
        let count =
            |parcel: &Parcel| if let Content::Letters(letters) = &parcel.1 { letters.len() } else { 0 };
        let sent = core::iter::from_fn(|| parcels.pop());
        let sent: Vec<(Vec<_>, _)> =
            sent.map(|(_, parcels, is_urgent)| (parcels.iter().map(count).collect(), is_urgent)).collect();
        assert_eq!(sent, [(vec![256, 1], true), (vec![1, 1], false)]);
    }

    #[test]
    fn parcels_keep_their_bytes_and_no_plain_node_reads_them() {
        let letter =
            Letter { group: GroupId(300), origin: Some(Origin::new(5, Some(6))), message: Message::Room(9) };
        let parcels = [Content::Letters(vec![letter]), Content::Note(Encoded([1, 2].into()))]
            .map(|content| Parcel(MARK, content));
        let golden: [&[u8]; 2] = [
            include_bytes!("../../../../tests/data/golden/parcel-letters.bin"),
            include_bytes!("../../../../tests/data/golden/parcel-note.bin"),
        ];
        for (parcel, bytes) in parcels.into_iter().zip(golden) {
            assert_eq!(wire::decode(bytes), Ok(parcel));
            assert!(wire::decode::<Message>(bytes).is_err());
            let mut unmarked = bytes.to_vec();
            unmarked[1] = 0;
            assert!(wire::decode::<Parcel>(&unmarked).is_err());
        }
    }
}
