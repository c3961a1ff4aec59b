//! Flow control and bounded resources: what a replica sends under load, when it repeats an answer, and what it retains.

use quorate::crdt::sync::Notice;

use super::transfers::{Notes, Part, write};
use super::{Dice, Generator, Run, at_most, repeat, weight};

const HOPS: usize = 80;
const HOPS_PER_INTERVAL: usize = 4;
const MEBIBYTE: usize = 1 << 20;

const CAUGHT_UP: &str = "a replica catches up by transfers under load";

pub(super) const STREAMS: Generator = Generator {
    claim: "a replica keeps up with a stream by pushes, and catches up after a loss",
    must_reach: &[CAUGHT_UP],
    run: |run| repeat(run, 1, HOPS, stream),
};

pub(super) const REPETITIONS: Generator = Generator {
    claim: "a lost answer is repeated after a wait that doubles twice",
    must_reach: &[],
    run: |run| repeat(run, 1, 40, lose_answers),
};

pub(super) const SIZES: Generator = Generator {
    claim: "the log and the retained deltas are bounded in bytes, and use their room",
    must_reach: &[],
    run: |run| repeat(run, 1, 24, overwrite),
};

/// One node or both write in each hop, so each digest is behind the pushes on their way.
fn stream(dice: &mut Dice, run: &mut Run) {
    let mut network = Notes::configured(2, 1200, |config| config.max_message_delay = None);
    network.rest();
    let writers = 1 + dice.index(2);
    let bytes = dice.pick(&[10, 200, 400, 1500]);
    let lost_hop = dice.one_in(2).then(|| dice.index(HOPS / 4));
    let mut chunks = 0;
    let mut longest_lag = 0;
    for hop in 0..HOPS {
        (0..writers).for_each(|node| write(&mut network, node, node * HOPS + hop, bytes));
        if lost_hop == Some(hop) {
            network.queue.clear();
        }
        chunks += network.queue.iter().filter(|(.., bytes)| Part::of(bytes) == Some(Part::Chunk)).count();
        network.hop();
        longest_lag = longest_lag.max(hop + 1 - network.peers[1].machine.state().range(..HOPS).count());
        if hop % HOPS_PER_INTERVAL == 0 {
            network.tick();
        }
    }
    match (bytes, lost_hop) {
        (..600, None) => assert_eq!((chunks, longest_lag), (0, 0), "short changes travel only in pushes"),
        (..600, Some(_)) => at_most(longest_lag, HOPS / 2, "the hops by which a loss delays a short change"),
        _ => at_most(longest_lag, HOPS * 3 / 4, "the hops by which a long change is late"),
    }
    if chunks > 0 && lost_hop.is_some() {
        run.reach(CAUGHT_UP);
    }
    at_most(network.rest(), 8, "the intervals from the end of a stream to silence");
    assert_eq!(network.peers[1].machine.state().len(), writers * HOPS);
}

/// The link loses each message that has the note.
fn lose_answers(dice: &mut Dice, _: &mut Run) {
    const NOTE_BYTES: usize = 500;

    let wait = dice.roll(1..=3);
    let mut network = Notes::configured(2, usize::MAX, |config| {
        config.max_message_delay = None;
        config.set_resend_after_intervals(wait);
    });
    network.rest();
    for key in 0..2 {
        write(&mut network, 0, key, NOTE_BYTES);
        network.queue.clear();
        let mut answered = Vec::new();
        for interval in 0..=11 * wait {
            network.tick();
            for _ in 0..10 {
                let before = network.queue.len();
                network.queue.retain(|(.., bytes)| bytes.len() < NOTE_BYTES);
                answered.extend((network.queue.len()..before).map(|_| interval));
                network.hop();
            }
        }
        assert_eq!(answered, [0, wait, 3 * wait, 7 * wait, 11 * wait], "the intervals with an answer");
        at_most(network.rest(), 4 * wait as usize + 1, "the intervals until the next answer");
    }
}

/// A sole member overwrites a few large values.
fn overwrite(dice: &mut Dice, _: &mut Run) {
    const VALUE_BYTES: usize = MEBIBYTE / 2;

    let mut network = Notes::new(1, usize::MAX);
    let keys = dice.pick(&[1, 2, 5]);
    let writes_per_run = dice.pick(&[3, 100]);
    let state_bytes = keys * VALUE_BYTES;
    let mut disk_bytes = Vec::new();
    for number in 1..=24 {
        if number % writes_per_run == 0 {
            network.restart(0);
        }
        write(&mut network, 0, number % keys, VALUE_BYTES);
        let peer = &mut network.peers[0];
        assert!(matches!(peer.notices.pop(), Some(Notice::Changed { .. })), "a large value is acknowledged");
        peer.notices.clear();
        disk_bytes.push(weight(&peer.disk));
    }
    let log_bytes = (4 * MEBIBYTE).max(3 * state_bytes) + 2 * VALUE_BYTES;
    at_most(disk_bytes.iter().copied().max().unwrap_or(0), state_bytes + log_bytes, "the bytes on disk");
    let compactions = disk_bytes.windows(2).filter(|pair| pair[1] < pair[0]).count();
    at_most(
        compactions,
        24 * VALUE_BYTES / ((4 * MEBIBYTE).max(2 * state_bytes) - VALUE_BYTES),
        "the compactions",
    );
    let retained = weight(&network.peers[0].machine) - state_bytes;
    at_most(retained, 8 * MEBIBYTE, "the bytes of the retained deltas");
    assert!(writes_per_run < 24 || retained > 7 * MEBIBYTE, "{retained} bytes of deltas are too few");
}
