//! A machine that appends lines to a journal, and uses each kind of effect.

use quorate::durable::{DurableState, Image, JOURNAL, Record, Recover, RecoverError};
use quorate::id::{CellId, NodeId};
use quorate::machine::{Context, Effect, Input, InputOf, Machine, RecordOf};
use quorate::on_raft::Replicated;
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

use crate::commit::generated::process::TICK;

pub(super) const LEVEL_CELL: CellId = CellId(255);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Notebook {
    me: NodeId,
    length: u64,
    level: u8,
}

/// A request or a message. Each gets one [`Reply`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Order {
    pub(super) id: u32,
    pub(super) task: Task,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Task {
    Write {
        lines: Vec<Line>,
        adds_work: bool,
    },
    Read,
    /// A read through a message to itself.
    Relay,
    /// A read that loads the journal. Its id must be [`RECALL`].
    Recall,
    /// A read after a timer.
    Remind,
    /// Writes a record that does not fit the journal.
    Misfit,
    /// Writes the level of a later release.
    Outgrow,
    /// Confirms a message to its sender. It gets no reply.
    Echo,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Line {
    pub(super) id: u32,
    /// The size that the machine declares.
    pub(super) bytes: usize,
    pub(super) padding: Vec<u8>,
    /// Postcard cannot read a value back that lacks a field.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub(super) is_unreadable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Reply {
    pub(super) id: u32,
    pub(super) length: u64,
    pub(super) level: u8,
}

impl Notebook {
    fn obey(&mut self, Order { id, task }: Order, cx: &mut impl Context<Self>) {
        match task {
            Task::Write { lines, .. } => {
                for line in lines {
                    self.length += 1;
                    cx.persist(Record::append(JOURNAL, self.length, Line { id, ..line }));
                }
            }
            Task::Read => {}
            Task::Relay => return cx.send(self.me, Order { id, task: Task::Read }),
            Task::Recall => return cx.emit(Effect::Load { log: JOURNAL, from: 1, upto: self.length }),
            Task::Remind => {
                [id, u32::MAX].into_iter().for_each(|timer| cx.set_timer(timer, Delay::exactly(TICK)));
                return cx.cancel_timer(u32::MAX);
            }
            Task::Misfit => return cx.persist(Record::append(JOURNAL, self.length + 2, Line::default())),
            Task::Outgrow => cx.persist(Record::Put { cell: LEVEL_CELL, value: Self::LEVEL + 1 }),
            Task::Echo => return,
        }
        // Even an immediate notice must wait for the commit.
        cx.notify_immediate(Reply { id, length: self.length, level: self.level });
    }
}

impl Machine for Notebook {
    /// Its id, and whether it can recover.
    type Config = (NodeId, bool);
    type Message = Order;
    type Timer = u32;
    type Request = Order;
    type Cell = u8;
    type Entry = Line;
    type Notice = Reply;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => {}
            Input::Request(order) => self.obey(order, cx),
            Input::Message { from, message } => {
                let id = message.id;
                self.obey(message, cx);
                if from != self.me {
                    cx.send_immediate(from, Order { id, task: Task::Echo });
                }
            }
            Input::Timer(id) => self.obey(Order { id, task: Task::Read }, cx),
            Input::Loaded { entries, .. } => {
                cx.notify(Reply { id: RECALL, length: entries.len() as u64, level: self.level });
            }
        }
    }
}

/// The id of each order to recall.
pub(super) const RECALL: u32 = 0;

impl Recover for Notebook {
    fn recover(
        (me, recovers): Self::Config,
        stored: &(impl DurableState<u8, Line> + ?Sized),
        _: u64,
    ) -> Result<Self, RecoverError> {
        let length = stored.last_entry(JOURNAL)?.map_or(0, |(index, _)| index);
        recovers
            .then_some(Self { me, length, level: u8::MAX })
            .ok_or(RecoverError::Inconsistent("as planned"))
    }

    fn check_durable_state(&self, _: &Image<u8, Line>) -> Result<(), &'static str> {
        Ok(())
    }
}

impl Replicated for Notebook {
    const LEVEL: u8 = 3;
    const PARTS_LEVEL: Option<u8> = Some(1);

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        record.appended().map(|(_, line)| line.bytes).sum()
    }

    fn adds_work(order: &Order) -> bool {
        matches!(order.task, Task::Write { adds_work: true, .. })
    }

    fn level_cell(level: u8) -> Option<u8> {
        Some(level)
    }

    fn level_in(cell: &u8) -> u8 {
        *cell
    }

    fn set_level(&mut self, level: u8) {
        self.level = level;
    }
}
