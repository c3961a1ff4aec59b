//! One node of bare Raft. `testing::Node` has no codec, so we step the machine through our own ledger.

use std::collections::{BTreeSet, VecDeque};

use quorate::durable::{Image, Recover};
use quorate::id::NodeId;
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Codec, Input, InputOf, Machine};
use quorate::raft::{Cell, Entry, Index, LOG, Member};
use quorate::time::Time;
use quorate::wire;

use super::super::disk::corruption::{CORRUPTION, CorruptStore};
use super::super::workload::options::raft_config;
use super::{Blob, CHUNK_BYTES, Dice, MESSAGE_BYTES, Message, Notice, Raft};

type Store = Image<Cell, Entry<Blob>>;

pub(super) struct Process {
    pub(super) raft: Raft,
    pub(super) ledger: LedgerOf<Raft>,
    pub(super) store: Store,
    /// Until then, all messages from and to this node are lost.
    pub(super) isolated_until: Time,
    /// Until then, the disk completes no write and no load.
    pub(super) hangs_until: Time,
    /// The results of the loads in flight. The store may change before they arrive.
    loads: VecDeque<InputOf<Raft>>,
    founders: &'static [NodeId],
    dice: Dice,
}

pub(super) enum Departure {
    Message(NodeId, Message),
    Notice(Notice),
}

impl Process {
    pub(super) fn new(me: NodeId, founders: &'static [NodeId], mut dice: Dice) -> Self {
        Self {
            raft: Raft::create(member(me, founders, &mut dice)).unwrap(),
            ledger: LedgerOf::<Raft>::new(me),
            store: Store::default(),
            isolated_until: Time::ZERO,
            hangs_until: Time::ZERO,
            loads: VecDeque::new(),
            founders,
            dice,
        }
    }

    pub(super) fn step(&mut self, input: InputOf<Raft>, now: Time) {
        let cx = self.ledger.context(now, || self.dice.roll(0..=u32::MAX));
        let mut cx = cx.with_codec(Codec::wire(MESSAGE_BYTES)).with_encoding_check(reads_back);
        self.raft.step(input, &mut cx);
    }

    /// The next output that leaves the node. Loopbacks and loads are handled here.
    pub(super) fn next_departure(&mut self, now: Time) -> Option<Departure> {
        loop {
            match self.ledger.next_output()? {
                Output::Send { to, message } => return Some(Departure::Message(to, message)),
                Output::Notify(notice) => return Some(Departure::Notice(notice)),
                Output::Loopback(message) => self.step(Input::Message { from: self.raft.id(), message }, now),
                Output::Load { log, from, upto } => {
                    let most = self.dice.pick(&[1, 4, usize::MAX]);
                    let entries = self.store.range(log, from..=upto).take(most).cloned().collect();
                    self.loads.push_back(Input::Loaded { log, from, entries });
                }
            }
        }
    }

    /// Completes a load or some writes, unless the disk hangs. Returns whether there was any.
    pub(super) fn use_disk(&mut self, now: Time) -> bool {
        if now < self.hangs_until {
            return false;
        }
        if let Some(loaded) = self.loads.pop_front() {
            self.step(loaded, now);
            return true;
        }
        let records = self.dice.pick(&[1, usize::MAX, usize::MAX]);
        self.write(records)
    }

    /// Crashes, and recovers with new options. `applied` is what the application has kept. One entry may be
    /// unreadable during the recovery, and the result says whether the node has started without it.
    pub(super) fn restart(&mut self, applied: Index) -> bool {
        let surviving_records = self.dice.index(4);
        self.write(surviving_records);
        let me = self.raft.id();
        self.ledger = LedgerOf::<Raft>::new(me);
        self.loads.clear();
        let member = member(me, self.founders, &mut self.dice);
        self.raft = Raft::recover(member.clone(), &self.store, applied.0).unwrap();

        // Prefer the first entries, because those are the trailing ones.
        let count = self.dice.pick(&[0, 3, 3, usize::MAX]);
        let stored: Vec<_> = self.store.log(LOG).take(count).map(|(index, _)| (LOG, index)).collect();
        let Some(victim) = self.dice.try_pick(&stored) else { return false };
        let corrupt = CorruptStore { store: &self.store, unreadable: &BTreeSet::from([victim]) };
        let recovered = Raft::recover(member, &corrupt, applied.0).ok();
        assert!(corrupt.permits(recovered.as_ref(), &self.raft), "{CORRUPTION}: {victim:?}");
        recovered.map(|raft| self.raft = raft).is_some()
    }

    /// Makes up to this many records durable, and returns whether there were any.
    fn write(&mut self, records: usize) -> bool {
        let Some(batch) = self.ledger.begin_batch(records) else { return false };
        self.ledger.batch().for_each(|record| self.store.apply(record.clone()).unwrap());
        self.ledger.complete(batch);
        if !self.ledger.has_pending() && self.dice.one_in(8) {
            assert_eq!(self.raft.check(), Ok(()));
            assert_eq!(self.raft.check_durable_state(&self.store), Ok(()));
        }
        true
    }
}

fn member(me: NodeId, founders: &[NodeId], dice: &mut Dice) -> Member {
    let voters = if founders.contains(&me) { founders } else { &[] };
    let mut config = raft_config(voters, dice);
    // Longer appends and chunks would not fit into a message even by their declared sizes.
    config.max_append_entries = dice.pick(&[1, 3, 5, 5]);
    config.max_append_bytes = dice.pick(&[30, 256, 256]);
    config.max_chunk_bytes = CHUNK_BYTES;
    config.trailing_entries = dice.pick(&[0, 3, 20]);
    let mut member = Member { me, config: config.into() };
    Raft::fit_to_messages(&mut member, MESSAGE_BYTES).unwrap();
    member
}

fn reads_back(message: &Message) -> bool {
    let mut bytes = Vec::new();
    wire::encode(message, usize::MAX, &mut bytes).is_ok() && wire::decode(&bytes).as_ref() == Ok(message)
}
