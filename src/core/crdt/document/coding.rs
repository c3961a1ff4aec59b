//! The encoding of a record's fields. It is self-describing enough that a replica can find the entries and
//! keys of a field without knowing the field's type.
//!
//! A store is a sequence of elements, and then the byte 0. Each element begins with its [`Tag`]:
//!
//! | element | after the tag |
//! |---|---|
//! | an entry | its actor, if the tag has [`NEW_ACTOR`]; its sequence number minus the previous entry's; the bytes of its value |
//! | a key, a field | the bytes of the key or the name; a store |
//!
//! Elements are sorted by kind, then by dot or by bytes. A field without elements is left out. Numbers, keys
//! and values are in postcard's format, and each byte string is prefixed with its length.

use alloc::vec::Vec;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Unread;
use crate::clock::Dot;
use crate::crdt::flag::{GrowFlag, TwoPhaseFlag};
use crate::crdt::map::{Slot, Tenant};
use crate::crdt::record_map::{RecordMap, Versions};
use crate::crdt::register::Writes;
use crate::crdt::serial::Lenient;
use crate::crdt::store::{DotMap, Entries};
use crate::crdt::{
    AddWinsSet, BoundedCounter, DisableWinsFlag, DotStore, EnableWinsFlag, GCounter, GSet, List, LwwMap,
    LwwRegister, LwwSet, MaxRegister, MinRegister, MvRegister, OrMap, PnCounter, RemoveWinsSet, TwoPhaseSet,
};

pub(super) type Coding<T = ()> = Result<T, &'static str>;

pub(super) const END: u8 = 0;
/// Added to an entry's tag if its actor differs from the previous entry's. The actor then follows the tag.
pub(super) const NEW_ACTOR: u8 = 8;
/// The limit on how deeply stores may be nested. Decoding is recursive, so without a limit a few bytes could
/// overflow the stack.
const MAX_DEPTH: usize = 32;

const MISFIT: &str = "a field does not fit its type: restore the type, and add a field with a new name";
const UNSORTED: &str = "the entries, keys or fields of a record are not sorted";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Tag {
    Value = 1,
    /// An entry of a counter, which a pruning may replace by a sum.
    Total = 2,
    /// A position in a list. It has its own tag because, unlike a value, it stays as a tombstone when the
    /// list is removed.
    Place = 3,
    Key = 4,
    Field = 5,
}

/// A store that can be a field.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a field of a record",
    note = "use a type of `quorate::crdt`, such as `LwwRegister<V>`, or `Document<T>` for a struct",
    note = "its keys and values must implement `Serialize` and `Deserialize`"
)]
#[doc(hidden)]
pub trait Coded: Sized {
    fn write(&self, writer: &mut Writer) -> Coding;
    fn read(reader: &mut Reader<'_>) -> Coding<Self>;
}

pub(super) fn encode(store: &impl Coded) -> Coding<Vec<u8>> {
    encode_with(|writer| store.write(writer))
}

pub(super) fn encode_with(write: impl FnOnce(&mut Writer) -> Coding) -> Coding<Vec<u8>> {
    let mut writer = Writer::default();
    write(&mut writer)?;
    writer.bytes.push(END);
    Ok(writer.bytes)
}

pub(super) fn decode<S: Coded>(bytes: &[u8]) -> Coding<S> {
    let mut reader = Reader { bytes, previous: Dot::default(), depth: 0 };
    let store = reader.store()?;
    reader.bytes.is_empty().then_some(store).ok_or("bytes follow a record")
}

fn append(value: &(impl Serialize + ?Sized), bytes: &mut Vec<u8>) -> Coding {
    postcard::to_extend(value, bytes).map_err(|_| "postcard cannot encode a record")
}

/// Appends a key or a value, after checking that it reads back unchanged. The read-back check of the whole
/// record cannot do that for us, because it sees the record only as opaque bytes.
fn append_checked<V: Serialize + DeserializeOwned>(value: &V, bytes: &mut Vec<u8>) -> Coding {
    crate::wire::check(value).map_err(|_| "a key or a value does not read back as written")?;
    append(value, bytes)
}

fn parse<V: DeserializeOwned>(bytes: &[u8]) -> Coding<V> {
    parse_if_known(bytes)?.ok_or(MISFIT)
}

/// Decodes a key or a value. Returns `None` if `V` itself rejects it, as an enum does with a variant from a
/// later release. Bytes that do not have the shape of `V` at all are an error.
pub(super) fn parse_if_known<V: DeserializeOwned>(bytes: &[u8]) -> Coding<Option<V>> {
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(Some(value)),
        // A value may contain a record, which rejects a field of another type. That is no unknown variant.
        Err(postcard::DeserializerError::Custom(_)) if postcard::from_bytes::<Lenient<V>>(bytes).is_err() => {
            Ok(None)
        }
        _ => Err(MISFIT),
    }
}

#[derive(Debug, Default)]
#[doc(hidden)]
pub struct Writer {
    bytes: Vec<u8>,
    previous: Dot,
}

impl Writer {
    pub(super) fn entry(&mut self, tag: Tag, dot: Dot, value: &[u8]) -> Coding {
        if dot.actor == self.previous.actor {
            self.bytes.push(tag as u8);
        } else {
            append(&(tag as u8 + NEW_ACTOR, dot.actor), &mut self.bytes)?;
        }
        append(&(dot.seq.wrapping_sub(self.previous.seq).cast_signed(), value), &mut self.bytes)?;
        self.previous = dot;
        Ok(())
    }

    fn entries<'a, V: Serialize + DeserializeOwned + 'a>(
        &mut self,
        tag: Tag,
        mut entries: impl Iterator<Item = (Dot, &'a V)>,
    ) -> Coding {
        let mut bytes = Vec::new();
        entries.try_for_each(|(dot, value)| {
            bytes.clear();
            (if tag == Tag::Value { append_checked } else { append })(value, &mut bytes)?;
            self.entry(tag, dot, &bytes)
        })
    }

    pub(super) fn child(&mut self, tag: Tag, label: &[u8], store: &impl Coded) -> Coding {
        let start = self.bytes.len();
        append(&(tag as u8, label), &mut self.bytes)?;
        let inside = self.bytes.len();
        store.write(self)?;
        // Leave out an empty field. A release that does not know the field writes nothing for it, and all
        // releases must produce the same bytes.
        if tag == Tag::Field && self.bytes.len() == inside {
            self.bytes.truncate(start);
        } else {
            self.bytes.push(END);
        }
        Ok(())
    }
}

#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Reader<'a> {
    bytes: &'a [u8],
    previous: Dot,
    depth: usize,
}

impl<'a> Reader<'a> {
    fn next<V: Deserialize<'a>>(&mut self) -> Coding<V> {
        let (value, rest) = postcard::take_from_bytes(self.bytes).map_err(|_| "a record is damaged")?;
        self.bytes = rest;
        Ok(value)
    }

    /// Skips the next byte if it is `byte`.
    fn skip(&mut self, byte: u8) -> bool {
        self.bytes.strip_prefix(&[byte]).map(|rest| self.bytes = rest).is_some()
    }

    /// Reads a store and the `END` byte that terminates it.
    pub(super) fn store<S: Coded>(&mut self) -> Coding<S> {
        if self.depth == MAX_DEPTH {
            return Err("a record has more than 32 levels of maps and records");
        }
        self.depth += 1;
        let store = S::read(self)?;
        self.depth -= 1;
        self.skip(END).then_some(store).ok_or(MISFIT)
    }

    /// Reads all entries of one kind.
    pub(super) fn entries<V, C: FromIterator<(Dot, V)>>(
        &mut self,
        tag: Tag,
        parse: impl Fn(&[u8]) -> Coding<V>,
    ) -> Coding<C> {
        let mut last = None;
        core::iter::from_fn(|| self.entry(tag).transpose())
            .map(|entry| {
                let (dot, bytes) = entry?;
                if last.replace(dot) < Some(dot) { Ok((dot, parse(bytes)?)) } else { Err(UNSORTED) }
            })
            .collect()
    }

    fn entry(&mut self, tag: Tag) -> Coding<Option<(Dot, &'a [u8])>> {
        if self.skip(tag as u8 + NEW_ACTOR) {
            self.previous.actor = self.next()?;
        } else if !self.skip(tag as u8) {
            return Ok(None);
        }
        self.previous.seq = self.previous.seq.wrapping_add_signed(self.next()?);
        Ok(Some((self.previous, self.next()?)))
    }

    /// Passes each key or each name to `read`, which reads the store that follows it.
    pub(super) fn children(&mut self, tag: Tag, mut read: impl FnMut(&[u8], &mut Self) -> Coding) -> Coding {
        let mut last = None;
        while self.skip(tag as u8) {
            let label: &[u8] = self.next()?;
            if last.replace(label) >= Some(label) {
                return Err(UNSORTED);
            }
            if tag == Tag::Field && self.skip(END) {
                return Err("a record lists an empty field");
            }
            read(label, self)?;
        }
        Ok(())
    }
}

impl<V: Serialize + DeserializeOwned> Entries<V> {
    fn write_as(&self, tag: Tag, writer: &mut Writer) -> Coding {
        writer.entries(tag, self.entries.iter().map(|(dot, value)| (*dot, value)))
    }

    fn read_as(tag: Tag, reader: &mut Reader<'_>) -> Coding<Self> {
        Ok(Self { entries: reader.entries(tag, parse)? })
    }
}

impl<V: Serialize + DeserializeOwned> Writes<V> {
    fn write_as(&self, tag: Tag, writer: &mut Writer) -> Coding {
        self.unread.write_with(writer, |writer| self.known.write_as(tag, writer))
    }

    fn read_as(_: Tag, reader: &mut Reader<'_>) -> Coding<Self> {
        let mut unread = Unread::NONE;
        let known = Entries { entries: unread.read_values(reader)? };
        Ok(Self { known, unread })
    }
}

impl<K: Serialize + DeserializeOwned + Ord + Clone, S: Coded> DotMap<K, S> {
    fn write_as(&self, tag: Tag, writer: &mut Writer) -> Coding {
        let mut children = Vec::new();
        for (key, store) in self.values.iter() {
            let mut label = Vec::new();
            append_checked(key, &mut label)?;
            children.push((label, store));
        }
        // Sort by the encoded keys rather than by `K`. A replica that does not know the key type can only
        // sort by bytes, and it must produce the same encoding.
        children.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        self.unread.write_with(writer, |writer| {
            children.into_iter().try_for_each(|(label, store)| writer.child(tag, &label, store))
        })
    }

    fn read_as(tag: Tag, reader: &mut Reader<'_>) -> Coding<Self> {
        let mut map = Self::default();
        reader.children(tag, |label, reader| {
            let Some(key) = parse_if_known::<K>(label)? else { return map.unread.read_key(label, reader) };
            let missing = map.values.find(&key).err().ok_or(UNSORTED)?;
            map.values.insert(missing, key, reader.store()?);
            Ok(())
        })?;
        Ok(map)
    }
}

/// Implements [`Coded`] for types that consist of one store.
macro_rules! coded {
    ($($store:ident as $tag:ident, $bounds:tt: $($type:ty),+;)*) => {
        $($(coded!(@ $store, $tag, $bounds, $type);)+)*
    };
    (@ $store:ident, $tag:ident, [$($bounds:tt)*], $type:ty) => {
        impl<$($bounds)*> Coded for $type {
            fn write(&self, writer: &mut Writer) -> Coding {
                self.0.write_as(Tag::$tag, writer)
            }

            fn read(reader: &mut Reader<'_>) -> Coding<Self> {
                $store::read_as(Tag::$tag, reader).map(Self)
            }
        }
    };
}

coded! {
    Writes as Value, [V: Serialize + DeserializeOwned]: MvRegister<V>, LwwRegister<V>, MinRegister<V>, MaxRegister<V>;
    Entries as Value, []: EnableWinsFlag, DisableWinsFlag, GrowFlag, TwoPhaseFlag;
    Entries as Total, []: GCounter, PnCounter, BoundedCounter;
    DotMap as Key, [K: Serialize + DeserializeOwned + Ord + Clone]:
        AddWinsSet<K>, RemoveWinsSet<K>, LwwSet<K>, GSet<K>, TwoPhaseSet<K>;
    DotMap as Key, [K: Serialize + DeserializeOwned + Ord + Clone, S: DotStore + Coded]:
        OrMap<K, S>, LwwMap<K, S>, RecordMap<K, S>;
    DotMap as Key, [S: DotStore + Coded]: Versions<S>;
}

impl<S: DotStore + Coded> Coded for Tenant<S> {
    fn write(&self, writer: &mut Writer) -> Coding {
        self.value.write(writer)
    }

    fn read(reader: &mut Reader<'_>) -> Coding<Self> {
        S::read(reader).map(Self::new)
    }
}

/// A slot is encoded as the entries of its `exists` register, followed by its value as a field with an empty
/// name.
impl<S: DotStore + Coded> Coded for Slot<S> {
    fn write(&self, writer: &mut Writer) -> Coding {
        self.exists.write(writer)?;
        writer.child(Tag::Field, &[], &self.value)
    }

    fn read(reader: &mut Reader<'_>) -> Coding<Self> {
        let mut slot = Self { exists: LwwRegister::read(reader)?, value: S::default() };
        reader.children(Tag::Field, |name, reader| match name {
            [] => reader.store().map(|value| slot.value = value),
            _ => Err(MISFIT),
        })?;
        Ok(slot)
    }
}

impl<T: Serialize + DeserializeOwned> Coded for List<T> {
    fn write(&self, writer: &mut Writer) -> Coding {
        self.unread.write_with(writer, |writer| writer.entries(Tag::Value, self.items.iter()))?;
        writer.entries(Tag::Place, self.places.iter())
    }

    fn read(reader: &mut Reader<'_>) -> Coding<Self> {
        let mut unread = Unread::NONE;
        let items = unread.read_values(reader)?;
        let mut list = Self::indexed(items, reader.entries(Tag::Place, parse)?);
        list.unread = unread;
        Ok(list)
    }
}
