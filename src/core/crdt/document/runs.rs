//! The packed form of a record: its [encoding](super::coding), with the runs of its lists abbreviated.
//!
//! This works on bytes, so a replica packs and unpacks the fields that it does not know. After [`PACKED`], there are two more elements:
//!
//! | tag | then | stands for |
//! |---|---|---|
//! | [`ITEMS`] | a count, a length, and the values | entries of that length, each one insertion after the previous entry |
//! | [`CONTINUATIONS`] | a count | that many copies of [`CONTINUATION`] |

use alloc::vec::Vec;

use serde::Deserialize;

use super::coding::{Coding, END, NEW_ACTOR, Tag};
use crate::clock::Actor;
use crate::crdt::packing::Form;

/// The first byte of the packed form. It is not a valid tag, so an older release rejects the record instead
/// of misreading it.
const PACKED: u8 = 0x82;
const ITEMS: u8 = 0x40;
const CONTINUATIONS: u8 = 0x41;

/// The limit on the entries in one run. Without it, a few corrupt bytes could make us allocate any amount of
/// memory.
const MAX_COUNT: u8 = 64;
/// The longest value whose length postcard encodes in a single byte.
const MAX_LENGTH: u8 = 127;
/// The dots of consecutive list insertions are 2 apart, which postcard's zigzag encoding writes as 4.
const STEP: u8 = 4;
const VALUE: u8 = Tag::Value as u8;
/// The encoded entry for a list position that is the right child of the previous insertion, as when text is
/// typed from left to right.
const CONTINUATION: &[u8] = &[Tag::Place as u8, STEP, 4, 2, 0, 2, 0];

/// Packs the plain encoding of a record. Returns `None` if the result would not be shorter.
pub(super) fn pack(plain: &[u8]) -> Option<Vec<u8>> {
    let mut packed = alloc::vec![PACKED];
    let mut rest = plain;
    while !rest.is_empty() {
        let element = first_element(rest)?;
        // Counts the consecutive elements that begin with `start`. That prefix includes the length, so they
        // are all the same size and we can step through them in fixed chunks.
        let count_like = |start: &[u8]| {
            let similar = rest.chunks_exact(element.len()).take_while(|other| other.starts_with(start));
            similar.zip(1..=MAX_COUNT).last().map_or(1, |(_, count)| count)
        };
        let mut count = 1;
        if element == CONTINUATION {
            count = count_like(CONTINUATION);
            packed.extend([CONTINUATIONS, count]);
        } else if let Some(start @ &[VALUE, STEP, length @ ..=MAX_LENGTH]) = element.first_chunk() {
            count = count_like(start);
            packed.extend([ITEMS, count, length]);
            let items = rest.chunks_exact(element.len()).take(count.into());
            packed.extend(items.flat_map(|item| &item[start.len()..]));
        } else {
            packed.extend(element);
        }
        rest = rest.get(usize::from(count) * element.len()..)?;
    }
    (packed.len() < plain.len()).then_some(packed)
}

/// Returns the plain encoding of `bytes`, expanding them if they are packed, and which form they were in.
pub(super) fn unpack(bytes: Vec<u8>) -> Coding<(Vec<u8>, Form)> {
    match bytes.strip_prefix(&[PACKED]) {
        Some(packed) => Ok((expand(packed).ok_or("a packed record is damaged")?, Form::Packed)),
        None => Ok((bytes, Form::Plain)),
    }
}

fn expand(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut plain = Vec::new();
    loop {
        match *rest {
            [] => return Some(plain),
            [CONTINUATIONS, count @ 1..=MAX_COUNT, ref after @ ..] => {
                (0..count).for_each(|_| plain.extend(CONTINUATION));
                rest = after;
            }
            [ITEMS, count @ 1..=MAX_COUNT, length @ ..=MAX_LENGTH, ref values @ ..] => {
                rest = values;
                for _ in 0..count {
                    plain.extend([VALUE, STEP, length]);
                    plain.extend(rest.split_off(..usize::from(length))?);
                }
            }
            _ => plain.extend(rest.split_off(..first_element(rest)?.len())?),
        }
    }
}

/// The bytes of the first element of a plain encoding, including its tag: an entry, a key, a field name or
/// `END`.
fn first_element(bytes: &[u8]) -> Option<&[u8]> {
    let (&tag, body) = bytes.split_first()?;
    let rest = match tag {
        END => body,
        _ if tag == Tag::Key as u8 || tag == Tag::Field as u8 => skip::<&[u8]>(body)?,
        _ if tag < NEW_ACTOR => skip::<(i64, &[u8])>(body)?,
        _ => skip::<(Actor, i64, &[u8])>(body)?,
    };
    bytes.get(..bytes.len() - rest.len())
}

fn skip<'a, V: Deserialize<'a>>(bytes: &'a [u8]) -> Option<&'a [u8]> {
    postcard::take_from_bytes::<V>(bytes).ok().map(|(_, rest)| rest)
}
