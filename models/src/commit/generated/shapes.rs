//! Changes of the work's type between two starts. A drawn value describes its own type, so one Rust type stands for all of them.

use std::sync::Arc;

use quorate::Payload;
use quorate::commit::participant::{Entry, Request as Reply};
use quorate::commit::{Config, Message, Mode, Outcome, Participant, TxId, Vote};
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId};
use quorate::internal::commit::{Catalog, Host, Request, ShapeError, Slot, Stored};
use quorate::machine::Input;
use quorate::time::Time;
use serde::ser::{SerializeStruct, SerializeStructVariant, SerializeTupleStruct, SerializeTupleVariant};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::process::{DiskOf, Process};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ME: NodeId = NodeId(1);
const COORDINATOR: NodeId = NodeId(2);

pub(super) const CHANGES: Generator = Generator {
    claim: "a start is refused exactly if its type reads unfinished work as other values",
    must_reach: &["a changed type of work is refused"],
    run: run_changes,
};

type Served = Host<Value, Participant<Value>>;

/// A core inside some containers, the outermost last.
#[derive(Clone, Debug, PartialEq)]
struct Value {
    containers: Vec<u32>,
    core: Core,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Core {
    Byte,
    Unsigned,
    Signed,
    Float,
    Text,
    Unit,
    Fields([&'static str; 2]),
    Variant(u32, &'static str),
    /// A tuple of this many numbers, and whether they are signed.
    Wide(usize, bool),
}

/// How the same bytes look to two types, and whether the second one is refused.
const PAIRS: [(Core, Core, bool); 14] = [
    (Core::Unit, Core::Unit, false),
    // A shape has at most 1,024 names. Beyond that, nothing is checked.
    (Core::Wide(1000, false), Core::Wide(1000, true), true),
    (Core::Wide(1025, false), Core::Wide(1025, true), false),
    (Core::Byte, Core::Unsigned, false),
    (Core::Unsigned, Core::Signed, true),
    (Core::Signed, Core::Unsigned, true),
    (Core::Unsigned, Core::Text, true),
    (Core::Float, Core::Signed, true),
    (Core::Fields(["account", "cents"]), Core::Fields(["account", "cents"]), false),
    (Core::Fields(["account", "cents"]), Core::Fields(["account", "amount"]), false),
    (Core::Fields(["account", "cents"]), Core::Fields(["cents", "account"]), true),
    (Core::Variant(1, "Debit"), Core::Variant(1, "Debit"), false),
    (Core::Variant(1, "Debit"), Core::Variant(1, "Credit"), true),
    (Core::Variant(0, "Debit"), Core::Variant(0, "Credit"), true),
];

/// One store has a series of types, so the shape of finished work must not linger.
fn run_changes(run: &mut Run) {
    let mut dice = run.dice();
    let containers = Vec::from_iter((0..dice.roll(0..=4)).map(|_| dice.roll(0..=10)));
    let value = |core| Value { containers: containers.clone(), core };
    let mut disk = Image::default();
    for number in 1..=6 {
        run.count_events(1);
        let (stored, read, is_refused) = dice.pick(&PAIRS);
        let tx = TxId { coordinator: COORDINATOR, number };
        let mode = Mode::PresumedNothing;
        let from_coordinator = |message| Input::Message { from: COORDINATOR, message };
        let reply = |reply| Input::Request(Request::Participant(Slot::MAIN, reply));
        let inputs = [
            from_coordinator(Message::Prepare {
                tx,
                mode,
                peers: [ME].into_iter().collect(),
                work: value(stored),
            }),
            reply(Reply::Vote { tx, vote: Vote::Yes }),
            from_coordinator(Message::Decision { tx, mode, outcome: Outcome::Commit }),
            reply(Reply::Done { tx }),
        ];
        let mut process = start(disk, &mut dice).expect("finished work allows any type");
        for (step, input) in inputs.into_iter().enumerate() {
            process.step(input, Time::ZERO);
            while process.next_output(Time::ZERO).is_some() {}
            assert!(start(process.disk.clone(), &mut dice).is_ok(), "an unchanged type is accepted");
            let result = start(read_as(&process.disk, &value(read)), &mut dice);
            // Only between the vote and the end does a resource get the stored work.
            let expected = is_refused && matches!(step, 1 | 2);
            let refuses = matches!(result, Err(ShapeError::Changed(_)));
            assert_eq!(
                refuses,
                expected,
                "whether {:?} is refused as {read:?}, after step {step}",
                value(stored)
            );
            if refuses {
                run.reach("a changed type of work is refused");
            }
        }
        disk = process.disk;
    }
}

fn start(disk: DiskOf<Served>, dice: &mut Dice) -> Result<Process<Served>, ShapeError> {
    let config = Config::new(ClusterId(7), [ME, COORDINATOR]);
    let catalog = Catalog::load(&disk, 1)?;
    let mut host = Served::recover(ME, &Arc::new(config), catalog, [].into_iter(), &disk)?;
    host.track_shapes(&disk)?;
    let mut process = Process::new(ME, host, disk, dice.fork());
    process.step(Input::Start, Time::ZERO);
    Ok(process)
}

/// The disk as another type decodes it.
fn read_as(disk: &DiskOf<Served>, value: &Value) -> DiskOf<Served> {
    let convert = |stored: &_| {
        let mut stored = Clone::clone(stored);
        if let Stored::Main(
            Entry::Preparing { work, .. }
            | Entry::Prepared { work, .. }
            | Entry::Decided { work: Some(work), .. },
        ) = &mut stored
        {
            *work = value.clone();
        }
        Some(stored)
    };
    disk.filter_map(|cell| Some(cell.clone()), convert).expect("each record is converted")
}

impl Payload for Value {
    fn size_bytes(&self) -> usize {
        1
    }
}

/// Each container with a second place has a signed number there. So a shape that confuses two places accepts a change that it must refuse.
impl Serialize for Value {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        assert!(!out.is_human_readable(), "a shape describes the value as postcard stores it");
        let mut inner = self.clone();
        let Some(container) = inner.containers.pop() else { return self.core.serialize(out) };
        match container {
            0 => out.serialize_some(&inner),
            1 => out.serialize_newtype_struct("Work", &inner),
            2 => out.serialize_newtype_variant("Work", 1, "Newtype", &inner),
            3 => out.collect_seq([&inner, &inner]),
            4 => out.collect_map([(&inner, -1)]),
            5 => out.collect_map([(-1, &inner)]),
            6 => (-1, &inner).serialize(out),
            7 => {
                let mut fields = out.serialize_tuple_struct("Work", 2)?;
                fields.serialize_field(&inner)?;
                fields.serialize_field(&-1)?;
                fields.end()
            }
            8 => {
                let mut fields = out.serialize_tuple_variant("Work", 2, "Tuple", 2)?;
                fields.serialize_field(&-1)?;
                fields.serialize_field(&inner)?;
                fields.end()
            }
            9 => {
                let mut fields = out.serialize_struct_variant("Work", 3, "Struct", 2)?;
                fields.serialize_field("number", &-1)?;
                fields.serialize_field("inner", &inner)?;
                fields.end()
            }
            _ => (None::<u8>, std::marker::PhantomData::<u8>, &inner).serialize(out),
        }
    }
}

impl Serialize for Core {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Byte => out.serialize_u8(1),
            Self::Unsigned => out.serialize_u64(1),
            Self::Signed => out.serialize_i64(1),
            Self::Float => out.serialize_f32(1.0),
            Self::Text => out.serialize_str(""),
            Self::Unit => out.serialize_unit(),
            Self::Variant(index, name) => out.serialize_unit_variant("Core", index, name),
            Self::Wide(length, is_signed) => {
                let mut fields = out.serialize_tuple_struct("Core", length)?;
                (0..length).try_for_each(|_| {
                    fields.serialize_field(&if is_signed { Self::Signed } else { Self::Byte })
                })?;
                fields.end()
            }
            Self::Fields(names) => {
                let mut fields = out.serialize_struct("Core", 2)?;
                names.into_iter().try_for_each(|name| fields.serialize_field(name, &1_u64))?;
                fields.end()
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        Err(serde::de::Error::custom("a disk in memory decodes nothing"))
    }
}
