//! The keys of the rows that a command has changed. A command may change a whole table, so beyond
//! `MAX_MEMORY_BYTES` they move into a temporary file.

use rusqlite::Connection;
use rusqlite::types::ValueRef;

use crate::temporary;

const MAX_MEMORY_BYTES: usize = 1 << 20;
/// Roughly what a `Vec` and its allocation cost beside the content.
const OVERHEAD_BYTES: usize = 48;

/// A list of keys, in the order of the changes. It begins in `file`, and continues in `recent`.
#[derive(Default)]
pub(super) struct Keys {
    /// A temporary database with a connection of its own, because a hook must not use the connection that calls
    /// it. The rowid of a key is its position in the list, from 1.
    file: Option<Connection>,
    count_in_file: usize,
    recent: Vec<Vec<u8>>,
    recent_bytes: usize,
    /// A hook cannot return an error, so we keep it until the keys are needed.
    failure: Option<rusqlite::Error>,
}

impl Keys {
    pub(super) const fn len(&self) -> usize {
        self.count_in_file + self.recent.len()
    }

    pub(super) fn push<'a>(&mut self, table: usize, key: impl IntoIterator<Item = ValueRef<'a>>) {
        if self.failure.is_some() {
            return;
        }
        let entry = encode(table, key);
        self.recent_bytes += entry.len() + OVERHEAD_BYTES;
        self.recent.push(entry);
        if self.recent_bytes > MAX_MEMORY_BYTES {
            self.failure = self.move_to_file().err();
        }
    }

    /// Keeps only the first `len` keys.
    pub(super) fn truncate(&mut self, len: usize) {
        self.recent.truncate(len.saturating_sub(self.count_in_file));
        if let Some(file) = self.file.as_ref().filter(|_| len < self.count_in_file) {
            self.count_in_file = len;
            if let Err(error) =
                file.execute("DELETE FROM entry WHERE rowid > ?", [(len as u64).cast_signed()])
            {
                self.failure = Some(error);
            }
        }
    }

    /// Calls `visit` once with each distinct table and key. Integer keys are sorted, so that a large command
    /// reads each page of its table only once.
    pub(super) fn for_each_distinct(
        mut self,
        mut visit: impl FnMut(usize, &[ValueRef<'_>]) -> rusqlite::Result<()>,
    ) -> rusqlite::Result<()> {
        self.failure.take().map_or(Ok(()), Err)?;
        let mut visit = |entry: &[u8]| {
            // Only a corrupt temporary file can make an entry unreadable. That is an error of this node.
            let corrupt = || rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_CORRUPT);
            let (table, key) =
                decode(entry).ok_or_else(|| rusqlite::Error::SqliteFailure(corrupt(), None))?;
            visit(table, &key)
        };
        if self.file.is_none() {
            self.recent.sort_unstable();
            self.recent.dedup();
            return self.recent.iter().try_for_each(|entry| visit(entry));
        }
        let mut query = self.move_to_file()?.prepare("SELECT bytes FROM entry GROUP BY bytes")?;
        let mut rows = query.query([])?;
        while let Some(row) = rows.next()? {
            visit(row.get_ref(0)?.as_blob()?)?;
        }
        Ok(())
    }

    fn move_to_file(&mut self) -> rusqlite::Result<&Connection> {
        let file = self.file.take().map_or_else(create_file, Ok)?;
        let file = self.file.insert(file);
        self.count_in_file += self.recent.len();
        self.recent_bytes = 0;
        let mut insert = file.prepare("INSERT INTO entry VALUES (?)")?;
        for entry in self.recent.drain(..) {
            insert.execute([entry])?;
        }
        Ok(file)
    }
}

fn create_file() -> rusqlite::Result<Connection> {
    // An empty name gives a database in a temporary file, which SQLite deletes when the connection closes.
    let file = Connection::open("")?;
    temporary::configure(&file)?;
    file.execute_batch("PRAGMA journal_mode = OFF; BEGIN; CREATE TABLE entry (bytes)")?;
    Ok(file)
}

/// Writes the table's index, and then each value as a letter for its type and a number. The number of a text or
/// a blob is its length, and its bytes follow.
fn encode<'a>(table: usize, key: impl IntoIterator<Item = ValueRef<'a>>) -> Vec<u8> {
    let mut entry = Vec::with_capacity(24);
    entry.extend((table as u64).to_be_bytes());
    for value in key {
        let (kind, number, bytes) = match value {
            ValueRef::Null => (b'n', 0, &[][..]),
            ValueRef::Integer(number) => (b'i', number.cast_unsigned(), &[][..]),
            ValueRef::Real(number) => (b'r', number.to_bits(), &[][..]),
            ValueRef::Text(bytes) => (b't', bytes.len() as u64, bytes),
            ValueRef::Blob(bytes) => (b'b', bytes.len() as u64, bytes),
        };
        entry.push(kind);
        entry.extend(number.to_be_bytes());
        entry.extend(bytes);
    }
    entry
}

fn decode(mut entry: &[u8]) -> Option<(usize, Vec<ValueRef<'_>>)> {
    let table = usize::try_from(take_number(&mut entry)?).ok()?;
    let mut key = Vec::new();
    while let Some(&kind) = entry.split_off_first() {
        let number = take_number(&mut entry)?;
        key.push(match kind {
            b'n' => ValueRef::Null,
            b'i' => ValueRef::Integer(number.cast_signed()),
            b'r' => ValueRef::Real(f64::from_bits(number)),
            b't' => ValueRef::Text(entry.split_off(..usize::try_from(number).ok()?)?),
            b'b' => ValueRef::Blob(entry.split_off(..usize::try_from(number).ok()?)?),
            _ => return None,
        });
    }
    Some((table, key))
}

fn take_number(entry: &mut &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(entry.split_off(..8)?.try_into().ok()?))
}
