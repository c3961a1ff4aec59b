//! The commands in stores of format 1: see `docs/operate/upgrading.md`.

use bytes::Bytes;
use quorate::replicated::{Encoded, Operation};
use serde::{Deserialize, Serialize};

use crate::command::{Op, Read};

#[derive(Serialize, Deserialize)]
enum Versioned {
    V1(OldOp),
}

#[derive(Serialize, Deserialize)]
enum OldOp {
    Get(Bytes),
    Set(Bytes, Bytes),
    Del(Vec<Bytes>),
    Incr(Bytes),
}

/// The operation with the same effect as an old command.
pub(crate) fn convert(command: Encoded) -> Option<Operation> {
    let Versioned::V1(old) = command.decode()?;
    let op = match old {
        OldOp::Get(key) => Op::Read(Read::Get(key)),
        OldOp::Set(key, value) => Op::Set(vec![(key, value)]),
        OldOp::Del(keys) => Op::Del(keys),
        OldOp::Incr(key) => Op::Incr { key, by: 1 },
    };
    Some(Operation::Write { command: Encoded::new(&vec![op])?, number: None })
}
