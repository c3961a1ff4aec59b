//! Small machines whose steps are the rows of a generated table.

use std::time::Duration;

use quorate::durable::Image;
use quorate_check::prelude::*;
use quorate_check::simulate::Rng;

const CELL: CellId = CellId(0);
const LOG: LogId = LogId(0);
const PHASES: u8 = 3;
/// The most effects between two starts, so that each search ends.
const EFFECTS_MAX: u8 = 4;
/// The notice of each request.
pub(super) const REQUESTED: u8 = u8::MAX;
/// The kind of a message that changes nothing.
pub(super) const IGNORED: u8 = 2;

/// A message: its kind, and its number.
pub(super) type Numbered = (u8, u8);

/// The search that a table is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Judge {
    World,
    /// It has no choices and no torn records. Stateright leaves an ignored message in flight, so it has none of those either.
    Actor,
}

/// For each phase and each kind of input, the next phase and some effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Table {
    pub(super) seed: u64,
    pub(super) judge: Judge,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Tabled {
    #[permute(skip)]
    table: Table,
    me: NodeId,
    phase: u8,
    effects: u8,
    last_index: u64,
    pub(super) steps: u8,
}

impl Tabled {
    pub(super) fn recover(table: Table, me: NodeId, disk: &Image<u8, u8>) -> Self {
        let phase = disk.get(CELL).copied().unwrap_or(0);
        Self { table, me, phase, effects: 0, last_index: disk.last_index(LOG).unwrap_or(0), steps: 0 }
    }

    fn emit(&mut self, effect: u8, row: &mut Rng, cx: &mut impl Context<Self>) {
        let is_for_world = self.table.judge == Judge::World;
        let peer = NodeId(1 - self.me.0);
        let number = self.phase * EFFECTS_MAX + self.effects;
        let kind = below(row, IGNORED + u8::from(is_for_world));
        self.effects += 1;
        match effect {
            0 => cx.persist(Record::Put { cell: CELL, value: self.phase }),
            1 => {
                cx.persist(Record::Append {
                    log: LOG,
                    index: self.last_index + 1,
                    entries: [0, 1].into_iter().collect(),
                });
                self.last_index += 2;
            }
            2..6 => cx.send(peer, (kind, number)),
            6 => cx.send_immediate(peer, (kind, number)),
            7 | 8 => cx.send(self.me, (kind % IGNORED, number)),
            9 => cx.set_timer(kind % 2, Delay::exactly(Duration::from_nanos(kind.into()))),
            10 => cx.cancel_timer(kind % 2),
            11 => cx.notify_immediate(number),
            12 if is_for_world => self.phase = u8::from(cx.choose(2) == 1),
            _ => cx.notify(number),
        }
    }
}

impl Machine for Tabled {
    type Config = ();
    type Message = Numbered;
    type Timer = u8;
    type Request = ();
    type Cell = u8;
    type Entry = u8;
    type Notice = u8;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        // Requests have the long rows, since a long start would leave no effects for other inputs.
        let (column, lengths): (u8, &[u8]) = match input {
            Input::Message { message: (IGNORED, _), .. } | Input::Loaded { .. } => return,
            Input::Message { message: (kind, _), .. } => (kind, &[0, 0, 1, 2]),
            Input::Timer(timer) => (2 + timer, &[1, 2]),
            Input::Start => (4, &[0, 0, 0, 0, 0, 1, 2]),
            Input::Request(()) => {
                cx.notify_immediate(REQUESTED);
                (5, &[2, 3, 3])
            }
        };
        let mut row = Rng::new(self.table.seed, &format!("phase {}, column {column}", self.phase));
        self.steps += 1;
        self.phase = below(&mut row, PHASES);
        let length = *row.pick(lengths).unwrap();
        for place in 0..length.min(EFFECTS_MAX - self.effects) {
            // Effects are held only behind a record, so many rows begin with one.
            let effects = if place == 0 && row.per_mille(500) { 2 } else { 14 };
            self.emit(below(&mut row, effects), &mut row, cx);
        }
    }
}

fn below(rng: &mut Rng, upto: u8) -> u8 {
    rng.below(upto.into()).try_into().unwrap()
}
