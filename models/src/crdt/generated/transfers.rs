//! State transfer: a replica fetches what it lacks in chunks. The judges read the messages, as a receiver does.

use quorate::crdt::sync::{AntiEntropy, Notice};
use quorate::crdt::{LwwRegister, MapOp, OrMap};
use quorate::durable::{Image, Recover};

use super::{Dice, Generator, Network, Run, at_most, repeat, weight};

pub(super) type Notes = Network<OrMap<usize, LwwRegister<String>>>;

const SENDER: usize = 0;
const RECEIVER: usize = 1;
/// The documented limits of the window.
const WINDOW_BYTES: usize = 32 << 10;
const WINDOW_CHUNKS: usize = 8;
/// Both sides drop a transfer after so many intervals without a message.
const ABANDONED_INTERVALS: usize = 120;
const STEPS: usize = 300;

const REPORTED: &str = "a later chunk reports the loss of one";
const ABANDONED: &str = "both sides abandon a transfer";
const REPLACED: &str = "another member replaces a dead sender";

pub(super) const LINKS: Generator = Generator {
    claim: "a transfer fills its window, repeats only what a fault costs, and ends on time",
    must_reach: &[REPORTED, ABANDONED],
    run: |run| repeat(run, 16, 40, transfer_once),
};

pub(super) const SENDERS: Generator = Generator {
    claim: "a replica fetches a long state from one member, or from another if that one dies",
    must_reach: &[REPLACED],
    run: |run| repeat(run, 2, 40, fetch_from_many),
};

pub(super) const FAULTS: Generator = Generator {
    claim: "transfers survive any faults",
    must_reach: &[],
    run: |run| repeat(run, 1, STEPS, transfer_under_faults),
};

pub(super) const FSYNCS: Generator = Generator {
    claim: "no offer or chunk reveals a change before it is durable",
    must_reach: &[],
    run: |run| repeat(run, 2, 10, transfer_during_fsyncs),
};

pub(super) fn write(network: &mut Notes, node: usize, key: usize, bytes: usize) {
    network.change(node, MapOp::Update(key, note(key, bytes)));
}

/// Its period is no divisor of a chunk, so a chunk in the wrong place changes the text.
fn note(key: usize, bytes: usize) -> String {
    format!("{key:06},").repeat(bytes.div_ceil(7))
}

/// The messages of a transfer that the judges count.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Part {
    Offer { length: usize },
    Chunk,
}

impl Part {
    pub(super) fn of(bytes: &[u8]) -> Option<Self> {
        // The version, the kind of the message, the epoch, the number and the bit of the transfer, and the kind of the part.
        type Head = (u8, u32, u64, u64, bool, u32);

        match postcard::take_from_bytes::<Head>(bytes).ok()? {
            ((_, 2, _, _, _, 0), rest) => Some(Self::Offer { length: postcard::from_bytes(rest).ok()? }),
            ((_, 2, _, _, _, 1), _) => Some(Self::Chunk),
            _ => None,
        }
    }
}

/// It happens before one message of a transfer.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Loss,
    Duplicate,
    /// The message arrives behind the others that are on their way.
    Overtaken,
    Restart(usize),
    HungDisk(usize),
    /// The link loses all messages for so many intervals.
    Outage(usize),
    Abandonment,
}

/// A transfer to a replica with an empty disk, and what it has cost.
struct Link {
    network: Notes,
    notes: Vec<String>,
    /// The most chunks on their way.
    window: usize,
    /// The chunks that the offer has announced.
    needed: usize,
    /// The chunks of each hop that had some.
    bursts: Vec<usize>,
    /// The intervals in which no message was on its way.
    stalls: usize,
}

fn transfer_once(dice: &mut Dice, run: &mut Run) {
    let mut link = Link::new(dice);
    let faults = [
        Fault::Loss,
        Fault::Duplicate,
        Fault::Overtaken,
        Fault::Restart(dice.index(2)),
        Fault::HungDisk(dice.index(2)),
        Fault::Outage(dice.pick(&[1, 5, ABANDONED_INTERVALS - 3])),
        Fault::Abandonment,
    ];
    match dice.roll(0..=9) {
        0 => link.judge_fast(),
        1 => link.judge_slow(1 + dice.index(3)),
        2 | 3 => link.judge_faults(Fault::Loss, 1, dice, run),
        4 => link.judge_faults(Fault::Loss, 2 + dice.index(3), dice, run),
        _ => link.judge_faults(dice.pick(&faults), 1, dice, run),
    }
    at_most(link.network.rest(), 4, "the intervals from the end of a transfer to silence");
    link.judge_memory();
    link.network.settle();
}

impl Link {
    /// The notes travel as deltas, as a patch, or as a pruned state.
    fn new(dice: &mut Dice) -> Self {
        let (max_bytes, most_chunks) =
            dice.pick(&[(400, 36), (2000, 36), (10_000, 24), (20_000, 12), (70_000, 6)]);
        let (max_recent_deltas, prune_after_epochs) = dice.pick(&[(100, 100), (0, 100), (100, 1)]);
        let mut network = Notes::configured(2, max_bytes, |config| {
            config.set_max_unwritten(1);
            config.max_message_delay = None;
            config.set_max_recent_deltas(max_recent_deltas);
            config.prune_after_epochs = prune_after_epochs;
        });
        let chunk_bytes = max_bytes / 2;
        let bytes = chunk_bytes + dice.index(chunk_bytes * most_chunks);
        let notes = vec![note(0, bytes), note(1, 1)];
        for (key, note) in notes.iter().enumerate() {
            network.run(SENDER, MapOp::Update(key, note.clone()));
        }
        network.rest();
        network.peers[RECEIVER].disk = Image::default();
        for node in [SENDER, RECEIVER] {
            network.options(node).prune_after_epochs = 100;
            network.restart(node);
        }
        network.tick();
        let window = (WINDOW_BYTES / chunk_bytes).clamp(1, WINDOW_CHUNKS);
        Self { network, notes, window, needed: 0, bursts: Vec::new(), stalls: 0 }
    }

    fn has_arrived(&self) -> bool {
        let state = self.network.peers[RECEIVER].machine.state();
        state.range(..self.notes.len()).filter_map(|(_, note)| note.value()).eq(&self.notes)
    }

    /// Delivers hop by hop until the notes have arrived. `before` precedes each message from the first offer on.
    fn finish(&mut self, intervals_per_hop: usize, mut before: impl FnMut(&mut Self)) {
        for _ in 0..1000 {
            if self.has_arrived() {
                return;
            }
            (0..intervals_per_hop).for_each(|_| self.network.tick());
            if self.network.queue.is_empty() {
                self.stalls += 1;
                self.network.tick();
            }
            let parts = Vec::from_iter(self.network.queue.iter().map(|(.., bytes)| Part::of(bytes)));
            let chunks = parts.iter().filter(|part| **part == Some(Part::Chunk)).count();
            self.bursts.extend((chunks > 0).then_some(chunks));
            for part in parts {
                if let Some(Part::Offer { length }) = part {
                    self.needed = self.needed.max(length.div_ceil(self.network.max_bytes / 2));
                }
                if self.needed > 0 {
                    before(self);
                }
                self.network.deliver(1);
            }
        }
        panic!("the transfer does not end");
    }

    /// The window doubles with each round trip, and no timer is needed.
    fn judge_fast(&mut self) {
        self.finish(0, |_| ());
        let mut expected = Vec::new();
        let mut rest = self.needed;
        while rest > 0 {
            let burst = expected.last().map_or(1, |last| 2 * last).min(self.window).min(rest);
            expected.push(burst);
            rest -= burst;
        }
        assert_eq!(
            (&self.bursts, self.stalls),
            (&expected, 0),
            "the chunks of each round trip, and the stalls"
        );
    }

    fn judge_slow(&mut self, intervals_per_hop: usize) {
        self.finish(intervals_per_hop, |_| ());
        assert_eq!(self.bursts.iter().sum::<usize>(), self.needed, "a slow link carries no chunk twice");
    }

    fn judge_faults(&mut self, fault: Fault, count: usize, dice: &mut Dice, run: &mut Run) {
        let messages = 2 * self.notes[0].len() / (self.network.max_bytes / 2) + 2;
        let mut positions = vec![dice.index(messages)];
        while positions.len() < count {
            // A second fault often strikes the repair of the first.
            let gap = dice.pick(&[2, 8, messages]);
            positions.push(positions[positions.len() - 1] + 1 + dice.index(gap));
        }
        let mut position = 0;
        let mut is_reported = false;
        self.finish(0, |link| {
            if positions.contains(&position) && !link.has_arrived() {
                let next = link.network.queue.iter().take(2).map(|(.., bytes)| Part::of(bytes));
                is_reported = fault == Fault::Loss && count == 1 && next.eq([Some(Part::Chunk); 2]);
                link.inject(fault, run);
            }
            position += 1;
        });

        let (repeated, stalls) = match fault {
            Fault::Loss if is_reported => {
                run.reach(REPORTED);
                (self.window, 0)
            }
            Fault::Loss => (count * self.window, 2 * count),
            Fault::Duplicate | Fault::Overtaken => (2 * self.window, 2),
            // The first offer recovers lost replies. That progress delays the next one, which finds the lost chunks.
            Fault::HungDisk(_) | Fault::Outage(_) => (self.window, 3),
            Fault::Restart(_) | Fault::Abandonment => (self.needed + self.window, 4),
        };
        let chunks: usize = self.bursts.iter().sum();
        at_most(
            chunks.saturating_sub(self.needed),
            repeated,
            &format!("the repeated chunks after {fault:?}"),
        );
        at_most(self.stalls, stalls, &format!("the intervals without a message after {fault:?}"));
    }

    fn inject(&mut self, fault: Fault, run: &mut Run) {
        let network = &mut self.network;
        match fault {
            Fault::Loss => drop(network.queue.pop_front()),
            Fault::Duplicate => {
                let copy = network.queue.front().cloned();
                copy.into_iter().for_each(|copy| network.queue.push_front(copy));
                network.deliver(1);
            }
            Fault::Overtaken => network.queue.rotate_left(network.queue.len().min(1)),
            Fault::Restart(node) => network.restart(node),
            Fault::HungDisk(node) => {
                network.peers[node].is_disk_hung = true;
                write(network, node, self.notes.len(), 1);
                network.pass(10);
                network.peers[node].is_disk_hung = false;
                network.write(node, usize::MAX);
            }
            Fault::Outage(intervals) => self.cut_off(intervals),
            Fault::Abandonment => {
                self.abandon();
                run.reach(ABANDONED);
            }
        }
    }

    fn cut_off(&mut self, intervals: usize) {
        for _ in 0..intervals {
            self.network.tick();
            self.network.queue.clear();
        }
    }

    /// Each side retires the other, so only the transfer needs a timer.
    fn abandon(&mut self) {
        self.network.retire(SENDER, RECEIVER);
        self.network.retire(RECEIVER, SENDER);
        self.cut_off(ABANDONED_INTERVALS);
        assert!(self.network.peers.iter().all(|peer| peer.is_idle()), "an abandoned transfer needs no timer");
        self.judge_memory();
        self.network.admit(SENDER, RECEIVER);
        self.network.admit(RECEIVER, SENDER);
    }

    /// A replica holds little more than it would after a restart.
    fn judge_memory(&self) {
        for peer in &self.network.peers {
            let mut run = peer.run.clone();
            run.epoch.0 ^= 1;
            let restarted = AntiEntropy::recover(run, &peer.disk, 0).unwrap();
            let volatile = weight(&peer.machine).saturating_sub(weight(&restarted));
            at_most(volatile, 1500, "the bytes that remain of a transfer");
        }
    }
}

fn fetch_from_many(dice: &mut Dice, run: &mut Run) {
    const CHUNK_BYTES: usize = 1000;

    let last = 2 + dice.index(3);
    let mut network = Notes::configured(last + 1, 2 * CHUNK_BYTES, |config| config.max_message_delay = None);
    network.peers[last].is_cut_off = true;
    // With its digest, the note is just above four chunks, or longer.
    let needed = dice.pick(&[5, 5, 9, 20]);
    write(&mut network, 0, 0, (needed - 1) * CHUNK_BYTES);
    network.pass(3);
    network.peers[last].is_cut_off = false;

    let fatal_chunk = dice.one_in(2).then(|| dice.index(needed));
    let mut dead = None;
    let mut chunks = 0;
    let mut intervals = 0;
    while network.peers[last].machine.state().get(&0).is_none() && intervals < 20 {
        let Some((from, _, bytes)) = network.queue.front() else {
            intervals += 1;
            network.tick();
            continue;
        };
        let from = *from;
        if Part::of(bytes) == Some(Part::Chunk) {
            if fatal_chunk == Some(chunks) {
                dead = Some(from);
                network.peers[from].is_cut_off = true;
                network.queue.retain(|(sender, ..)| *sender != from);
                run.reach(REPLACED);
            }
            chunks += 1;
        }
        network.deliver(1);
        assert!(chunks <= 2 * needed, "at most two members send the state");
    }
    assert_eq!(chunks, needed + fatal_chunk.map_or(0, |lost| lost + 1), "the chunks from all members");
    at_most(intervals, if dead.is_some() { 6 } else { 2 }, "the intervals until the state arrives");
    dead.into_iter().for_each(|node| network.peers[node].is_cut_off = false);
    at_most(network.rest(), 4, "the intervals until the waiting senders are silent");
}

/// The sender's disk makes one record durable at a time. Chunks and repeated offers do not wait for the disk.
fn transfer_during_fsyncs(dice: &mut Dice, _: &mut Run) {
    let mut network = Notes::configured(2, 2000, |config| config.max_message_delay = None);
    network.rest();
    network.peers[SENDER].is_disk_hung = true;
    for key in 0..10 {
        write(&mut network, SENDER, key, dice.pick(&[10, 1500, 3000]));
        network.write(SENDER, dice.index(2));
        network.pass(dice.index(4));
        let notices = network.peers[SENDER].notices.iter();
        let durable = notices.filter(|notice| matches!(notice, Notice::Changed { .. })).count();
        at_most(network.peers[RECEIVER].machine.state().len(), durable, "the notes at the receiver");
    }
    network.peers[SENDER].is_disk_hung = false;
    network.write(SENDER, usize::MAX);
    network.rest();
}

fn transfer_under_faults(dice: &mut Dice, _: &mut Run) {
    let mut network = Notes::new(3, 2000);
    let mut written = Vec::new();
    let mut late = Vec::new();
    for _ in 0..STEPS {
        let node = dice.index(3);
        match dice.roll(0..=23) {
            0 => {
                let bytes = dice.index(9000);
                write(&mut network, node, written.len(), bytes);
                written.push(note(written.len(), bytes));
            }
            1 if dice.one_in(3) => network.restart(node),
            2 => late.extend(network.queue.pop_front()),
            3 | 4 => late.extend(network.queue.front().cloned()),
            5..=7 => network.queue.extend(dice.recent(&late, 8)),
            8 | 9 => network.tick(),
            _ => network.deliver(2),
        }
    }
    network.settle();
    let notes = network.peers[0].machine.state().iter().filter_map(|(_, note)| note.value());
    assert!(notes.eq(&written), "each note arrives as it was written");
}
