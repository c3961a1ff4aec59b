//! Revisions, lease ids, ranges of keys, and one version of a key.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::Bytes;

/// The logical time of a keyspace. It begins at 1, and each write that changes a key raises it by one. A revision is never
/// issued twice, so it serves as a fencing token.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct Revision(pub u64);

impl Revision {
    /// The following revision.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(crate) const fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// The id of a lease, which is never 0. The ids that the keyspace chooses are greater than 2^56, and never repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct LeaseId(pub u64);

/// One key, or an interval of keys in the order of their bytes. Text and bytes convert into the range of that one key.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
pub struct KeyRange {
    #[serde(with = "serde_bytes")]
    pub(super) start: Vec<u8>,
    #[serde(with = "serde_bytes")]
    pub(super) end: Vec<u8>,
}

impl KeyRange {
    /// A range as etcd encodes it: an empty `range_end` means only `key`, and one zero byte means all keys from `key` on.
    pub fn new(key: impl Into<Vec<u8>>, range_end: impl Into<Vec<u8>>) -> Self {
        Self { start: key.into(), end: range_end.into() }
    }

    /// Only this key.
    pub fn key(key: impl Into<Vec<u8>>) -> Self {
        Self::new(key, [])
    }

    /// The keys that begin with `prefix`.
    pub fn prefix(prefix: impl Into<Vec<u8>>) -> Self {
        let prefix = prefix.into();
        let Some(last) = prefix.iter().rposition(|&byte| byte < u8::MAX) else {
            return Self::starting_at(prefix);
        };
        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        Self::new(prefix, end)
    }

    /// The keys from `start` on, and before `end`.
    pub fn between(start: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        match end.into() {
            // No valid key is below an `end` that is empty or a single zero byte, so the range is empty.
            // etcd's encoding gives those two values a special meaning (see `new`), so use another empty
            // range instead.
            end if end[..] <= [0][..] => Self::new([1], [1]),
            end => Self { end, ..Self::starting_at(start) },
        }
    }

    /// The keys from `start` on.
    pub fn starting_at(start: impl Into<Vec<u8>>) -> Self {
        let start = start.into();
        Self::new(if start.is_empty() { alloc::vec![0] } else { start }, [0])
    }

    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::starting_at([])
    }

    /// Whether `key` is in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        *key >= *self.start && self.ends_after(key)
    }

    pub(super) fn ends_after(&self, key: &[u8]) -> bool {
        match self.end[..] {
            [] => *key <= *self.start,
            [0] => true,
            _ => *key < *self.end,
        }
    }

    pub(crate) const fn is_one_key(&self) -> bool {
        self.end.is_empty()
    }

    /// The longest prefix that all keys of the range share.
    pub(crate) fn common_prefix(&self) -> &[u8] {
        let is_common = |length: usize| {
            let end = Self::prefix(&self.start[..length]).end;
            self.is_one_key() || end == [0] || (self.end != [0] && self.end <= end)
        };
        let (mut common, mut too_long) = (0, self.start.len() + 1);
        while common + 1 < too_long {
            let middle = common.midpoint(too_long);
            *(if is_common(middle) { &mut common } else { &mut too_long }) = middle;
        }
        &self.start[..common]
    }
}

macro_rules! one_key_from {
    ($($key:ty),*) => {$(
        impl From<$key> for KeyRange {
            fn from(key: $key) -> Self {
                Self::key(AsRef::<[u8]>::as_ref(&key))
            }
        }
    )*};
}
one_key_from!(&str, String, &String, &[u8], Vec<u8>, &Vec<u8>);

impl<const N: usize> From<&[u8; N]> for KeyRange {
    fn from(key: &[u8; N]) -> Self {
        Self::key(*key)
    }
}

/// One version of a key. Clones share the bytes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct KeyValue(
    /// [`Stamps`] and the length of the key, then the key and the value: one allocation for each version.
    Arc<[u8]>,
);

/// The creation revision, the modification revision, the version and the lease.
type Stamps = [u64; 4];
const HEADER_BYTES: usize = 40;

impl KeyValue {
    /// Creates the version of `key` that replaces `previous`, or the first version if the key does not exist.
    pub(super) fn after(
        previous: Option<&Self>,
        revision: Revision,
        key: &[u8],
        value: &[u8],
        lease: Option<LeaseId>,
    ) -> Self {
        let (created, version) = previous.map_or((revision, 0), |it| (it.create_revision(), it.version()));
        Self::pack([created.0, revision.0, version.saturating_add(1), lease.map_or(0, |it| it.0)], key, value)
    }

    pub(super) fn tombstone(revision: Revision, key: &[u8]) -> Self {
        Self::pack([0, revision.0, 0, 0], key, &[])
    }

    pub(super) fn without_value(&self) -> Self {
        Self::pack(self.stamps(), self.key(), &[])
    }

    fn pack([created, modified, version, lease]: Stamps, key: &[u8], value: &[u8]) -> Self {
        let header = [created, modified, version, lease, key.len() as u64].map(u64::to_le_bytes);
        Self([header.as_flattened(), key, value].concat().into())
    }

    fn word(&self, at: usize) -> u64 {
        u64::from_le_bytes(self.0.as_chunks().0[at])
    }

    fn stamps(&self) -> Stamps {
        [0, 1, 2, 3].map(|at| self.word(at))
    }

    fn key_end(&self) -> usize {
        HEADER_BYTES + usize::try_from(self.word(4)).unwrap_or(0)
    }

    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.0[HEADER_BYTES..self.key_end()]
    }

    /// The value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.0[self.key_end()..]
    }

    /// The revision that created the key, after its last deletion.
    #[must_use]
    pub fn create_revision(&self) -> Revision {
        Revision(self.word(0))
    }

    /// The revision that wrote this version.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        Revision(self.word(1))
    }

    /// The number of puts since the key was created, including that one. It is 0 in the event of a deletion.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.word(2)
    }

    /// The lease with which the key ends.
    #[must_use]
    pub fn lease(&self) -> Option<LeaseId> {
        Some(LeaseId(self.word(3))).filter(|lease| lease.0 != 0)
    }
}

impl Serialize for KeyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.stamps(), Bytes::new(self.key()), Bytes::new(self.value())).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KeyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stamps, key, value): (_, serde_bytes::ByteBuf, serde_bytes::ByteBuf) =
            Deserialize::deserialize(deserializer)?;
        Ok(Self::pack(stamps, &key, &value))
    }
}

impl fmt::Debug for KeyValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [created, modified, version, _] = self.stamps();
        write!(f, "\"{}\" = \"{}\" ", self.key().escape_ascii(), self.value().escape_ascii())?;
        write!(f, "(created {created}, modified {modified}, version {version}")?;
        self.lease().map_or(Ok(()), |lease| write!(f, ", {lease}"))?;
        f.write_str(")")
    }
}

impl fmt::Debug for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.start.escape_ascii())?;
        match self.end[..] {
            [] => Ok(()),
            [0] => f.write_str(".."),
            _ => write!(f, "..\"{}\"", self.end.escape_ascii()),
        }
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "revision {}", self.0)
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lease {:x}", self.0)
    }
}
