//! The two [forms](crate::crdt::packing) of lists and histories.
//!
//! Both forms are a struct of two fields. In the packed form, the first field is a *marker*: a value that
//! would be invalid in the plain form, and that encodes the format version. So an older release rejects a
//! packed value, and this release can tell from the first field how to decode the second.
//!
//! Another marker introduces a history that comes with the shape of its store (see `crdt/shape.rs`).

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;

use serde::de::{Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::ser::{SerializeSeq, SerializeStruct};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use smallvec::SmallVec;

use super::runs::Runs;
use super::{is_ascending, require};
use crate::clock::{Actor, CausalContext, Dot, DotRange, Epoch};
use crate::crdt::List;
use crate::crdt::dot_set::DotSet;
use crate::crdt::kernel::History;
use crate::crdt::list::{Place, Places};
use crate::crdt::packing::Form;
use crate::crdt::shape::{Shape, is_walk};
use crate::crdt::store::Derived;
use crate::crdt::table::Table;
use crate::id::NodeId;

/// The marker of the packed form is this actor with no entries or events, which is invalid in the plain form.
/// The epoch is the format version.
const MARKER: Actor = Actor { node: NodeId(0), epoch: Epoch(2) };
const NO_EVENTS: DotRange = DotRange { actor: MARKER, first: 0, last: 0 };
const HAS_SHAPE: DotRange = DotRange { actor: Actor { epoch: Epoch(3), ..MARKER }, ..NO_EVENTS };

/// A list with at most this many continuations (consecutive insertions, see `list/place.rs`) gains little
/// from packing, so we write it in the plain form.
const FEW_CONTINUATIONS: usize = 8;

const LIST: Layout = Layout { name: "List", fields: &["items", "places"] };
const HISTORY: Layout = Layout { name: "History", fields: &["seen", "overtaken"] };

/// Entries grouped by actor. Each stores the difference between its sequence number and the previous entry's,
/// which encodes in fewer bytes.
type ByActor<V> = Vec<(Actor, Vec<(u64, V)>)>;

#[derive(Serialize, Deserialize)]
struct PackedList<Items, Heads> {
    items: Column<Items>,
    heads: Column<Heads>,
    continuations: Runs,
}

type DecodedList<T> = PackedList<Vec<T>, Vec<Place>>;

/// `values` is written from [`TableValues`], and read into a `Vec`.
#[derive(Serialize, Deserialize)]
struct Column<Values> {
    dots: Runs,
    values: Values,
}

/// Serialises the values of a table as one sequence. Saving a text serialises each character several times,
/// and a loop over each block costs much less than a flattened iterator.
struct TableValues<'a, V>(&'a Table<V>);

impl<V: Serialize> Serialize for TableValues<'_, V> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        let mut values = sink.serialize_seq(Some(self.0.value_slices().map(<[V]>::len).sum()))?;
        for block in self.0.value_slices() {
            block.iter().try_for_each(|value| values.serialize_element(value))?;
        }
        values.end()
    }
}

impl<T: Serialize> Serialize for List<T> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        if is_walk::<Sink>() {
            return TableValues(&self.items).serialize(sink);
        }
        let Places { heads, continuations } = &self.places;
        let has_runs = self.form.0 == Form::Values || continuations.keys().nth(FEW_CONTINUATIONS).is_some();
        if !self.form.0.packs_for(&sink) || !has_runs {
            return LIST.write(
                sink,
                Form::Plain,
                &by_actor(self.items.iter()),
                &by_actor(self.places.iter()),
            );
        }
        let marker: ByActor<T> = alloc::vec![(MARKER, Vec::new())];
        let continuations = Runs::of_table(continuations);
        let packed = PackedList { items: column(&self.items), heads: column(heads), continuations };
        LIST.write(sink, Form::Packed, &marker, &packed)
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for List<T> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        let marker = |items: &ByActor<T>| {
            matches!(&items[..], [(MARKER, entries)] if entries.is_empty()).then_some(Marker::Packed)
        };
        Self::checked(LIST.read(source, marker)?).map_err(Error::custom)
    }
}

impl<T> List<T> {
    fn checked(
        read: Read<ByActor<T>, ByActor<Place>, DecodedList<T>, NoShape>,
    ) -> Result<Self, &'static str> {
        let PackedList { items, heads, continuations } = match read {
            Read::Plain(items, places) => return Ok(Self::indexed(entries(items)?, entries(places)?)),
            Read::Packed(packed) => packed,
            Read::Shaped(none) => match none {},
        };
        let heads = heads.dots.into_table(|_| heads.values)?;
        let continuations = continuations.into_table(|count| alloc::vec![(); count])?;
        let places = Places::checked(heads, continuations).ok_or("a run of places has two beginnings")?;
        // Don't build the index here. A delta does not need one, and a state builds it afterwards in
        // `set_form`.
        let mut list = Self::unindexed(items.dots.into_table(|_| items.values)?, places);
        list.form.0 = if list.places.is_empty() { Form::Values } else { Form::Packed };
        Ok(list)
    }
}

fn column<V>(table: &Table<V>) -> Column<TableValues<'_, V>> {
    Column { dots: Runs::of_table(table), values: TableValues(table) }
}

fn by_actor<V>(ascending: impl Iterator<Item = (Dot, V)>) -> ByActor<V> {
    let mut actors = ByActor::new();
    let mut previous = 0;
    for (dot, value) in ascending {
        match actors.last_mut() {
            Some((actor, entries)) if *actor == dot.actor => entries.push((dot.seq - previous, value)),
            _ => actors.push((dot.actor, alloc::vec![(dot.seq, value)])),
        }
        previous = dot.seq;
    }
    actors
}

fn entries<V, C: FromIterator<(Dot, V)>>(actors: ByActor<V>) -> Result<C, &'static str> {
    require(is_ascending(actors.iter().map(|(actor, _)| actor)), "the actors of a list are not sorted")?;
    require(actors.iter().all(|(_, entries)| !entries.is_empty()), "an actor of a list has no entry")?;
    let with_dots = |(actor, entries): (Actor, Vec<(u64, V)>)| {
        let mut seq = 0u64;
        entries.into_iter().map(move |(distance, value)| {
            seq =
                seq.checked_add(distance).filter(|_| distance > 0).ok_or("entries are not sorted by dot")?;
            Ok((Dot { actor, seq }, value))
        })
    };
    actors.into_iter().flat_map(with_dots).collect()
}

/// Has the same binary encoding as a `CausalContext`, but is not validated, so that it can also hold the
/// marker of the packed form.
#[derive(Serialize, Deserialize)]
#[serde(rename = "CausalContext")]
struct Ranges {
    runs: SmallVec<DotRange, 1>,
}

/// The first field of a serialised `History`: the seen events, or a marker.
struct Seen(Result<CausalContext, Marker>);

#[derive(Clone, Copy)]
enum Marker {
    Packed,
    Shaped,
}

/// Fails to decode, where no shape may occur.
#[derive(Deserialize)]
enum NoShape {}

impl<'de> Deserialize<'de> for Seen {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        if source.is_human_readable() {
            return CausalContext::deserialize(source).map(Ok).map(Self);
        }
        let Ranges { runs } = Ranges::deserialize(source)?;
        match runs[..] {
            [NO_EVENTS] => Ok(Self(Err(Marker::Packed))),
            [HAS_SHAPE] => Ok(Self(Err(Marker::Shaped))),
            _ => CausalContext::checked(runs).map(Ok).map(Self).map_err(Error::custom),
        }
    }
}

impl Serialize for History {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        if !self.form.0.packs_for(&sink) {
            return HISTORY.write(sink, Form::Plain, &self.seen, &self.overtaken);
        }
        let packed = (Runs::of_context(&self.seen), Runs::of_context(&self.overtaken.as_context()));
        HISTORY.write(sink, Form::Packed, &Ranges { runs: [NO_EVENTS].into() }, &packed)
    }
}

impl<'de> Deserialize<'de> for History {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        read_history(source, |none: NoShape| match none {}).map(|read| read.history)
    }
}

/// A history, and the shape of its store if that is serialised too.
pub(super) struct Shaped<H, S> {
    pub(super) history: H,
    pub(super) shape: Option<S>,
}

impl Serialize for Shaped<&History, Cow<'_, Shape>> {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        let Some(shape) = &self.shape else { return self.history.serialize(sink) };
        HISTORY.write(sink, Form::Packed, &Ranges { runs: [HAS_SHAPE].into() }, &(shape, self.history))
    }
}

impl<'de> Deserialize<'de> for Shaped<History, Shape> {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        read_history(source, |(shape, history)| Self { history, shape: Some(shape) })
    }
}

/// Reads a history in any form. `shaped` converts what follows the marker of a shape.
fn read_history<'de, Source: Deserializer<'de>, WithShape: Deserialize<'de>>(
    source: Source,
    shaped: impl FnOnce(WithShape) -> Shaped<History, Shape>,
) -> Result<Shaped<History, Shape>, Source::Error> {
    let read: Read<Seen, DotSet, (Runs, Runs), WithShape> =
        HISTORY.read(source, |Seen(seen)| seen.as_ref().err().copied())?;
    let history = match read {
        Read::Plain(Seen(seen), overtaken) => History::new(seen.unwrap_or_default(), overtaken),
        Read::Packed((seen, overtaken)) => {
            let seen = seen.into_context().map_err(Error::custom)?;
            let overtaken = overtaken.into_context().map_err(Error::custom)?;
            History { form: Derived(Form::Packed), ..History::new(seen, overtaken.into()) }
        }
        Read::Shaped(read) => return Ok(shaped(read)),
    };
    Ok(Shaped { history, shape: None })
}

/// The struct name and the two field names that serde sees in the plain form.
#[derive(Clone, Copy)]
struct Layout {
    name: &'static str,
    fields: &'static [&'static str; 2],
}

enum Read<First, Second, Packed, WithShape> {
    Plain(First, Second),
    Packed(Packed),
    Shaped(WithShape),
}

impl Layout {
    fn write<Sink: Serializer>(
        self,
        sink: Sink,
        form: Form,
        first: &impl Serialize,
        second: &impl Serialize,
    ) -> Result<Sink::Ok, Sink::Error> {
        let mut fields = sink.serialize_struct(self.name, self.fields.len())?;
        fields.serialize_field(self.fields[0], first)?;
        fields.serialize_field(if form == Form::Packed { "packed" } else { self.fields[1] }, second)?;
        fields.end()
    }

    fn read<
        'de,
        Source: Deserializer<'de>,
        First: Deserialize<'de>,
        Second: Deserialize<'de>,
        Packed: Deserialize<'de>,
        WithShape: Deserialize<'de>,
    >(
        self,
        source: Source,
        marker: fn(&First) -> Option<Marker>,
    ) -> Result<Read<First, Second, Packed, WithShape>, Source::Error> {
        source.deserialize_struct(
            self.name,
            self.fields,
            EitherForm { layout: self, marker, rest: PhantomData },
        )
    }
}

struct EitherForm<First, Second, Packed, WithShape> {
    layout: Layout,
    marker: fn(&First) -> Option<Marker>,
    rest: PhantomData<(Second, Packed, WithShape)>,
}

#[derive(Deserialize)]
#[serde(field_identifier)]
enum Field {
    #[serde(rename = "items", alias = "seen")]
    First,
    #[serde(rename = "places", alias = "overtaken")]
    Second,
    #[serde(rename = "packed")]
    Packed,
    #[serde(other)]
    Other,
}

impl<
    'de,
    First: Deserialize<'de>,
    Second: Deserialize<'de>,
    Packed: Deserialize<'de>,
    WithShape: Deserialize<'de>,
> Visitor<'de> for EitherForm<First, Second, Packed, WithShape>
{
    type Value = Read<First, Second, Packed, WithShape>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "struct {}", self.layout.name)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let first = fields.next_element()?.ok_or_else(|| Error::invalid_length(0, &self))?;
        let read = match (self.marker)(&first) {
            Some(Marker::Packed) => fields.next_element()?.map(Read::Packed),
            Some(Marker::Shaped) => fields.next_element()?.map(Read::Shaped),
            None => fields.next_element()?.map(|second| Read::Plain(first, second)),
        };
        read.ok_or_else(|| Error::invalid_length(1, &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let mut first = None;
        let mut second = None;
        let mut packed = None;
        while let Some(field) = fields.next_key()? {
            match field {
                Field::First if first.is_none() => first = Some(fields.next_value()?),
                Field::Second if second.is_none() => second = Some(fields.next_value()?),
                Field::Packed if packed.is_none() => {
                    packed = Some(match first.as_ref().and_then(self.marker) {
                        Some(Marker::Shaped) => Read::Shaped(fields.next_value()?),
                        _ => Read::Packed(fields.next_value()?),
                    });
                }
                Field::Other => _ = fields.next_value::<IgnoredAny>()?,
                _ => return Err(Error::custom("a field is repeated")),
            }
        }
        let first = first.ok_or_else(|| Error::missing_field(self.layout.fields[0]))?;
        if (self.marker)(&first).is_some() {
            return packed.ok_or_else(|| Error::missing_field("packed"));
        }
        second
            .map(|second| Read::Plain(first, second))
            .ok_or_else(|| Error::missing_field(self.layout.fields[1]))
    }
}
