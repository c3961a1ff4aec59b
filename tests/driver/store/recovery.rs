//! The directory `tests/data/format-3`, and the fuzz target `wal_recovery`, which edits it. Never replace its files.

use std::fs;

use quorate::driver::{Store, WalStore};
use quorate::durable::{DurableState, Identity, Record, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use tempfile::TempDir;

pub(crate) const IDENTITY: Identity = Identity { cluster: ClusterId(1), node: NodeId(2) };

type Files = Vec<(&'static str, Vec<u8>)>;
/// The cells, and the entries with their logs and indices.
type Content = (Vec<Option<String>>, Vec<(u8, u64, String)>);

/// The newest segment comes first, then the head.
pub(crate) fn pinned() -> Files {
    macro_rules! files {
        ($($name:literal),+) => { vec![$(($name, include_bytes!(concat!("../../data/format-3/", $name)).to_vec())),+] };
    }
    files!(
        "000000000009.log",
        "quorate.wal",
        "000000000008.log",
        "000000000007.snap",
        "000000000005.log",
        "quorate.redb"
    )
}

pub(crate) fn pinned_content() -> Content {
    let cells =
        [Some("identity"), Some("term 3"), None, Some("snapshot in 2")].map(|cell| cell.map(str::to_owned));
    let chunk = "chunk".repeat(30);
    let runs = [
        (0, 13..=22, "second"),
        (0, 23..=23, "third"),
        (2, 1..=2, &chunk),
        (2, 3..=3, "end"),
        (3, 1..=1, "other"),
    ];
    let entries = runs
        .into_iter()
        .flat_map(|(log, indices, text)| indices.map(move |at| (log, at, format!("{text} {at}"))));
    (cells.into(), entries.collect())
}

pub(crate) fn unpack(files: &Files) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| fs::write(directory.path().join(name), bytes).unwrap());
    directory
}

pub(crate) fn content(stored: &impl DurableState<String, String>) -> Result<Content, RecoverError> {
    let mut entries = Vec::new();
    for log in 0..4 {
        stored.entries(LogId(log), 0, &mut |index, entry| {
            entries.push((log, index, entry));
            true
        })?;
    }
    Ok(((0..4).map(|cell| stored.cell(CellId(cell))).collect::<Result<_, _>>()?, entries))
}

/// Corrects the checksums of the frames in the newest segment, so that edits reach the code behind them.
fn reseal(files: &mut Files) -> Option<()> {
    let salt = files[1].1.get(32..40)?.to_vec();
    let (segment, mut offset) = (&mut files[0].1, 0);
    loop {
        let place = [&salt[..], b"f\0", &9_u64.to_le_bytes(), &(offset as u64).to_le_bytes()].concat();
        let checksum = |bytes: &[u8]| crc32fast::hash(&[&place, bytes].concat());
        let (header, rest) = segment.get_mut(offset..)?.split_first_chunk_mut::<38>()?;
        let length = usize::try_from(u64::from_le_bytes(*header[18..].first_chunk()?))
            .ok()
            .filter(|length| *length > 0)?;
        header[26..30].copy_from_slice(&checksum(rest.get(..length)?).to_le_bytes());
        let sealed = checksum(&header[10..34]);
        header[34..].copy_from_slice(&sealed.to_le_bytes());
        offset += header.len() + length;
    }
}

/// Edits the pinned directory, and opens it. Returns 1 if it opens.
///
/// The first byte chooses whether checksums are corrected. Each further 4 bytes are an edit: its kind and file, an offset,
/// and a value. Without corrections, a store that opens must be whole. In any case, it must retain the next write.
pub(crate) fn edit_and_open(input: &[u8]) -> Result<u64, String> {
    let Some((mode, edits)) = input.split_first() else { return Ok(0) };
    let (mut files, is_resealed) = (pinned(), mode % 2 == 1);
    for &[kind, low, high, value] in edits.as_chunks().0.iter().take(64) {
        // Edits of the head could hide the loss of the last batches.
        let bytes = &mut files[[0, 0, 0, 0, 2, 3, 4, 5][usize::from(kind % 8)]].1;
        let offset = usize::from(u16::from_le_bytes([low, high])) % (bytes.len() + 1);
        match kind / 8 % 8 {
            0 => bytes.truncate(offset),
            1 => bytes.insert(offset, value),
            2 => bytes.iter_mut().skip(offset).take(value.into()).for_each(|byte| *byte = 0),
            3 => bytes.extend_from_within(offset..bytes.len().min(offset + usize::from(value))),
            _ => bytes.iter_mut().skip(offset).take(1).for_each(|byte| *byte = value),
        }
    }
    if is_resealed {
        reseal(&mut files);
    }
    let directory = unpack(&files);
    let open = || WalStore::<String, String>::open(directory.path(), IDENTITY);
    let Ok(mut store) = open() else {
        let is_unchanged =
            |(name, bytes): &(_, Vec<u8>)| fs::read(directory.path().join(name)).ok().as_ref() == Some(bytes);
        return if files.iter().all(is_unchanged) {
            Ok(0)
        } else {
            Err("a refused store is changed".to_owned())
        };
    };
    let found = content(&store);
    if !is_resealed && found != Ok(pinned_content()) {
        return Err(format!("a damaged store opens with {found:?}"));
    }
    let next = (CellId(9), "next".to_owned());
    store.write(&[Record::Put { cell: next.0, value: next.1.clone() }]).map_err(|error| error.to_string())?;
    drop(store);
    let store = open().map_err(|error| format!("the second opening fails: {error}"))?;
    let is_whole = store.cell(next.0) == Ok(Some(next.1)) && (found.is_err() || content(&store) == found);
    if is_whole { Ok(1) } else { Err("the second opening finds other content".to_owned()) }
}
