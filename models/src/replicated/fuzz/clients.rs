//! The decoder of a node's port for clients.

use std::collections::BTreeMap;

use quorate::internal::replicated::client::{ToNode, decode_request, encode_value};
use quorate::replicated::Encoded;
use quorate::wire::{self, Encoding};
use quorate_check::fuzz::Outcome;
use serde::{Deserialize, Serialize};

/// The first byte of postcard with a checksum, and of CBOR.
const MARKS: [u8; 2] = [0xCC, 0xCB];
/// No value that a node accepts has more `Nested` commands inside each other.
const MAX_DEPTH: usize = 64;

/// A command with everything that makes a decoder recurse or loop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Command {
    Nested(Box<Command>),
    Batch(Vec<Command>),
    Units(Vec<()>),
    Named { key: String, value: Option<Box<Command>> },
    Map(BTreeMap<u8, Command>),
    Number(i64),
}

/// Decodes the bytes as a client's message, and as a command in each encoding. Then nests a command by the first byte.
///
/// # Errors
/// A command was accepted that the log could not hold, or a limit is in the wrong place.
#[inline]
pub fn clients(bytes: &[u8]) -> Outcome {
    let mut values = Vec::from(MARKS.map(|mark| raw(&[&[mark], bytes].concat())));
    if let Ok(ToNode::Write { command: value, .. } | ToNode::Read { query: value, .. }) = wire::decode(bytes)
    {
        values.push(value);
    }
    let depth = usize::from(bytes.first().copied().unwrap_or(0));
    let nested = (0..depth).fold(Command::Number(7), |inner, _| Command::Nested(inner.into()));
    let encoded = encode_value(Encoding::Checked, &nested).ok_or("a nested command cannot be encoded")?;
    // The innermost variant and its number are two more levels.
    if decode_request(&encoded) != (depth + 2 <= MAX_DEPTH).then_some(nested) {
        return Err(format!("a command of depth {depth} gets the wrong verdict"));
    }
    values.push(encoded);

    let mut accepted = 0;
    for command in values.iter().filter_map(decode_request::<Command>) {
        let stored = Encoding::Checked.encode(&command).map_err(|error| format!("{command:?}: {error}"))?;
        if Encoding::decode(&stored).as_ref() != Ok(&command) {
            return Err(format!("{command:?} changes on its way into the log"));
        }
        accepted += 1;
    }
    Ok(accepted)
}

/// `bytes` as a client would send them. An `Encoded` has the wire format of a byte vector.
fn raw(bytes: &[u8]) -> Encoded {
    postcard::from_bytes(&postcard::to_vec(bytes).expect("bytes encode")).expect("bytes decode")
}
