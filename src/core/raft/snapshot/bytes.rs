//! Serializes the data of a snapshot chunk as one byte string. A derived implementation would visit each byte
//! separately, which is slow.

use alloc::vec::Vec;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Run;
pub(super) use crate::serial::bytes::serialize;

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Run<u8>, D::Error> {
    crate::serial::bytes::deserialize::<Vec<u8>, D>(deserializer).map(Run::from)
}

/// Serializes an `Option<Run<u8>>` as an optional byte string.
pub(super) mod optional {
    use super::{Deserialize, Deserializer, Run, Serialize, Serializer};

    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Whole(#[serde(with = "super")] Run<u8>);

    pub(in crate::raft) fn serialize<S: Serializer>(
        bytes: &Option<Run<u8>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        bytes.clone().map(Whole).serialize(serializer)
    }

    pub(in crate::raft) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Run<u8>>, D::Error> {
        Ok(Option::deserialize(deserializer)?.map(|Whole(bytes)| bytes))
    }
}
