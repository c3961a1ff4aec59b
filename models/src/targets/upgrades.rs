//! Fuzzing of a participant's store when the type of its work changes (schema evolution).

use std::collections::BTreeMap;
use std::sync::Arc;

use arbitrary::{Arbitrary, Unstructured};
use quorate::Payload;
use quorate::commit::participant::Entry;
use quorate::commit::{self, Config, Mode, Participant, TxId};
use quorate::durable::{DurableState, IDENTITY, Identity, Image, JOURNAL, Record, RecoverError};
use quorate::id::{CellId, ClusterId, LogId, NodeId};
use quorate::internal::commit::{AdapterCell, Catalog, Host, ShapeError, Slot, Stored, discard_finished};
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::ensure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const COORDINATOR: NodeId = NodeId(0);
const ME: NodeId = NodeId(1);
const CLUSTER: ClusterId = ClusterId(1);
/// The cell that holds the shape of the work.
const SHAPE: CellId = CellId(14);
/// The index under which a shape stores the encoding of a number or a text.
const LEAF: u32 = u32::MAX;

/// The first byte selects the part.
///
/// # Errors
/// The violated property.
#[inline]
pub fn commit_upgrades(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[changed_shape, finished_work])
}

/// Work with each form of serde's data model.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary)]
enum Work {
    Audit,
    Deposit(Cents),
    Adjust(i64, String),
    Transfer { account: u32, memo: Option<char> },
    Batch(Vec<Row>),
    Limits(BTreeMap<u8, i8>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary)]
struct Cents(u64);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary)]
struct Row {
    key: ((), bool),
    span: Span,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary)]
struct Span(Open, i16);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Arbitrary)]
struct Open;

impl Payload for Work {
    fn size_bytes(&self) -> usize {
        0
    }
}

/// The indices that lead to a position, the index of the position, and its name.
type Label = (&'static [u32], u32, &'static str);

impl Work {
    /// The names that this value uses, written by hand.
    fn labels(&self) -> Vec<Label> {
        let (always, has_more, more): (&[Label], bool, &[Label]) = match self {
            Self::Audit => (&[(&[], 0, "Audit")], false, &[]),
            Self::Deposit(_) => (&[(&[], 1, "Deposit"), (&[1], LEAF, "unsigned")], false, &[]),
            Self::Adjust(..) => {
                (&[(&[], 2, "Adjust"), (&[2, 0], LEAF, "signed"), (&[2, 1], LEAF, "bytes")], false, &[])
            }
            Self::Transfer { memo, .. } => (
                &[(&[], 3, "Transfer"), (&[3], 0, "account"), (&[3], 1, "memo"), (&[3, 0], LEAF, "unsigned")],
                memo.is_some(),
                &[(&[3, 1, 0], LEAF, "bytes")],
            ),
            Self::Batch(rows) => (
                &[(&[], 4, "Batch")],
                !rows.is_empty(),
                &[
                    (&[4, 0], 0, "key"),
                    (&[4, 0], 1, "span"),
                    (&[4, 0, 0, 1], LEAF, "unsigned"),
                    (&[4, 0, 1, 1], LEAF, "signed"),
                ],
            ),
            Self::Limits(limits) => (
                &[(&[], 5, "Limits")],
                !limits.is_empty(),
                &[(&[5, 0, 0], LEAF, "unsigned"), (&[5, 0, 1], LEAF, "i8")],
            ),
        };
        [always, if has_more { more } else { &[] }].concat()
    }
}

/// The key of a position in a stored shape: XXH3 of each index, seeded with the key of its parent.
fn path_key(path: &[u32]) -> u64 {
    path.iter().fold(0, |seed, index| xxh3_64_with_seed(&index.to_le_bytes(), seed))
}

/// The cell of a program whose work had these names.
fn shape_cell(labels: &[Label]) -> Result<AdapterCell, String> {
    let mut names = BTreeMap::<u64, Vec<(u32, &str)>>::new();
    for (path, index, name) in labels {
        names.entry(path_key(path)).or_default().push((*index, name));
    }
    let has_overflowed = false;
    convert(&(names, has_overflowed)).map(AdapterCell::Shape)
}

/// An earlier program had one name changed, or two fields swapped. A start must refuse exactly the changes that alter values.
fn changed_shape(bytes: &[u8]) -> Outcome {
    let Ok((change, at, work)) = Unstructured::new(bytes).arbitrary::<(u8, u8, Work)>() else { return Ok(0) };
    let mut labels = work.labels();
    let at = usize::from(at) % labels.len();
    let (path, index, _) = labels[at];
    let is_field = !path.is_empty() && index != LEAF;
    let alters_values = match change % 3 {
        0 => {
            labels[at].2 = "earlier";
            !is_field
        }
        1 if is_field => {
            labels.iter_mut().filter(|label| label.0 == path).for_each(|label| label.1 ^= 1);
            true
        }
        _ => false,
    };
    let identity = commit::participant::Cell::Identity(Identity { cluster: CLUSTER, node: ME });
    let mut disk = Image::default();
    for record in [
        Record::Put { cell: IDENTITY, value: Stored::Main(identity) },
        Record::Put { cell: SHAPE, value: Stored::Adapter(shape_cell(&labels)?) },
        Record::append(JOURNAL, 1, Stored::Main(prepared(1, work.clone()))),
    ] {
        disk.apply(record).map_err(|error| format!("{error:?}"))?;
    }
    let config = Arc::new(Config::new(CLUSTER, [COORDINATOR, ME]));
    let catalog = Catalog { store: 0, names: Vec::new() };
    let mut host = Host::<Work, Participant<Work>>::recover(ME, &config, catalog, [].into_iter(), &disk)
        .map_err(|error| error.to_string())?;
    match (host.track_shapes(&disk), alters_values) {
        (Ok(()), false) | (Err(ShapeError::Changed(_)), true) => Ok(1),
        (verdict, _) => Err(format!("{work:?} that was stored with {labels:?} gives {verdict:?}")),
    }
}

fn prepared(number: u64, work: Work) -> Entry<Work> {
    let tx = TxId { coordinator: COORDINATOR, number };
    Entry::Prepared {
        tx,
        mode: Mode::PresumedAbort,
        peers: [ME].into_iter().collect(),
        work,
        heuristic: None,
    }
}

/// Encodes a value, and decodes the bytes as another type.
fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T, String> {
    let bytes = postcard::to_vec(value).map_err(|error| error.to_string())?;
    postcard::from_bytes(&bytes).map_err(|error| error.to_string())
}

/// A journal that can be read with any type of entries.
struct Journal(Vec<Entry<Work>>);

impl<V, E: DeserializeOwned> DurableState<V, E> for Journal {
    fn cell(&self, _: CellId) -> Result<Option<V>, RecoverError> {
        Ok(None)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        for (index, entry) in (1..).zip(&self.0).filter(|(index, _)| log == JOURNAL && *index >= from) {
            if !visit(index, convert(entry).map_err(|_| RecoverError::Unreadable)?) {
                break;
            }
        }
        Ok(())
    }
}

/// A compaction retains the last entry of each transaction, and no work. Beside unfinished work it discards nothing.
fn finished_work(bytes: &[u8]) -> Outcome {
    let mut journal = Journal(Vec::new());
    let mut last_entries = BTreeMap::new();
    let mut has_work = false;
    for chunk @ &[number, kind, ..] in bytes.as_chunks::<8>().0.iter().take(12) {
        let tx = TxId { coordinator: COORDINATOR, number: u64::from(number % 3) };
        let work = Unstructured::new(&chunk[2..]).arbitrary().unwrap_or(Work::Audit);
        let outcome = if number < 128 { commit::Outcome::Commit } else { commit::Outcome::Abort };
        let decided = |work: Option<Work>| {
            let done = work.is_none();
            Entry::Decided { tx, outcome, heuristic_outcome: None, done, position: kind.into(), work }
        };
        let (entry, is_finished) = match kind % 8 {
            0 => (Entry::Preparing { tx, work }, false),
            1 => (prepared(tx.number, work), false),
            2 => (decided(Some(work)), false),
            3 | 4 => (decided(None), true),
            _ => (Entry::Finished { tx, outcome: Some(outcome), heuristic_outcome: None }, true),
        };
        has_work |= !is_finished;
        last_entries.insert(tx, is_finished.then(|| entry.clone()));
        journal.0.push(entry);
    }
    let end = journal.0.len() as u64;
    let expected = last_entries.into_values().collect::<Option<Vec<_>>>().map(|retained| {
        let append = Record::Append { log: JOURNAL, index: end + 1, entries: retained.into() };
        if has_work { vec![append, Record::Discard { log: JOURNAL, upto: end }] } else { Vec::new() }
    });
    let records = discard_finished(&journal, &[Slot::MAIN]).map_err(|error| error.to_string())?;
    let records: Option<Vec<Record<(), Entry<Work>>>> = convert(&records)?;
    ensure(records == expected, "a compaction discards exactly the finished work")?;
    Ok(end)
}
