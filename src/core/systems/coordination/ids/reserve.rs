//! Reserves ranges of ids through a keyspace, and picks a free worker number for each. `ids.rs` defines
//! range, mark and floor.
//!
//! The key `quorate/ids/NAME` holds the layout and the floor, and `quorate/ids/NAME/DATACENTER/WORKER` holds
//! that worker's mark. No key has a lease. A worker number is free again once the clock has passed its mark.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{IdError, IdLayout, IdRange, Minter};
use crate::config::ConfigError;
use crate::coordination::UnixMillis;
use crate::coordination::keyspace::{Compare, Get, KeyValue, Keyspace, Put, Revision, Txn};
use crate::coordination::wall::{decode, encode, key_of};

#[derive(Serialize, Deserialize)]
struct Header {
    layout: IdLayout,
    /// No range may begin before this time. After a restore, this also protects the workers whose marks are
    /// missing from the backup.
    floor: UnixMillis,
    /// The revision of the restore for which `floor` was computed. If the keyspace reports another one, we
    /// must raise the floor.
    restored: Option<Revision>,
}

/// A transaction that [`Minter::reserve`] asks for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Reservation {
    /// The transaction.
    pub txn: Txn,
    /// The range to [install](Minter::install) if the transaction reports success. Without one, it prepares the keys: reserve again.
    pub range: Option<IdRange>,
}

impl Minter {
    pub(crate) fn key_of(name: &str) -> Result<String, ConfigError> {
        key_of("quorate/ids/", name)
    }

    /// Plans the next range of the id space `name`, from a `view` of the keyspace. With a stale view the transaction fails, or is
    /// refused as compacted: then reserve again. A random `seed` spreads new minters over the free workers.
    ///
    /// Read `now` after the view. Never delete the keys under `quorate/ids/`.
    ///
    /// # Errors
    /// As [`next_range`](Self::next_range). Also, the name has a slash, or the stored ids have another layout.
    pub fn reserve(
        &self,
        view: &Keyspace,
        name: &str,
        seed: u64,
        now: UnixMillis,
    ) -> Result<Reservation, IdError> {
        let (config, key) = (&self.config, Self::key_of(name)?);
        let header: Option<Header> = view.get(key.as_bytes()).map(read).transpose()?;
        if let Some(other) = header.as_ref().filter(|header| header.layout != config.layout) {
            return Err(IdError::OtherLayout(other.layout));
        }
        let entries = view.range(&Get::prefix(format!("{key}/"))).map_err(IdError::Refused)?.entries;
        let marks = entries.iter().map(|entry| Ok((entry.key(), read(entry)?)));
        let marks: BTreeMap<&[u8], UnixMillis> = marks.collect::<Result<_, IdError>>()?;
        config.check_clock(marks.values().max().copied(), now)?;

        let restored = view.status().restored;
        let floor = header.as_ref().map(|header| header.floor).unwrap_or_default();
        if header.is_none_or(|header| header.restored != restored) {
            let floor = restored.map_or(floor, |_| config.floor_after_restore(now).max(floor));
            let header = Header { layout: config.layout, floor, restored };
            return Ok(Reservation { txn: replace(view, &key, &header), range: None });
        }

        let mark_key = |worker| format!("{key}/{}/{worker}", config.datacenter);
        let earliest = self.earliest(now).max(floor);
        let start =
            |worker| marks.get(mark_key(worker).as_bytes()).map_or(earliest, |mark| earliest.max(*mark));
        let (first, workers) =
            (self.range.map_or(seed, |range| range.worker), 1_u64 << config.layout.worker_bits);
        // We need not try every worker number. If we try one more than there are marks, at least one of them
        // has no mark, and so is free.
        let candidates =
            (0..workers.min(marks.len() as u64 + 1)).map(|step| first.wrapping_add(step) % workers);
        let worker = candidates.min_by_key(|worker| start(*worker)).unwrap_or_default();
        let range = self.next_range(worker, Some(start(worker)), now)?;
        Ok(Reservation { txn: replace(view, &mark_key(worker), &range.end), range: Some(range) })
    }
}

fn read<T: DeserializeOwned>(entry: &KeyValue) -> Result<T, IdError> {
    decode(entry.value()).ok_or_else(|| IdError::Unreadable(String::from_utf8_lossy(entry.key()).into()))
}

/// A transaction that stores `value` under `key`. It fails if the key has changed since `view`, or if the
/// keyspace was restored from a backup since then.
fn replace(view: &Keyspace, key: &str, value: &impl Serialize) -> Txn {
    let unchanged = match view.get(key.as_bytes()) {
        Some(entry) => Compare::modified_at(key, entry.mod_revision()),
        None => Compare::absent(key),
    };
    // Read at the revision of `view`, only to detect a restore. A restore compacts all history, so this read
    // would then fail with `Compacted`, and the whole transaction with it.
    let same_history = Get::new(key).at(view.revision()).count_only();
    Txn::new().when(unchanged).then(same_history).then(Put::new(key, encode(value)))
}
