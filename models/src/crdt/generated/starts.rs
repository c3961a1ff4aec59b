//! Nodes that start often: the length of their messages, and when they prune.

use quorate::crdt::sync::Config;
use quorate::crdt::{MapOp, SetOp};
use quorate::durable::Image;

use super::board::{BoardOp, Boards, add};
use super::{Dice, Generator, Run, at_most, entries, repeat};

/// With the default, no node prunes before so many runs have ended.
const MIN_EPOCHS: usize = 32;
/// A short digest, the latest epoch of each node, and one addition.
const SHORT_BYTES: usize = 160;
/// A receiver drops a transfer after so many intervals without a message.
const ABANDONED_INTERVALS: usize = 120;

const SUMMED: &str = "a node prunes early to sum its counters";

pub(super) const DIGESTS: Generator = Generator {
    claim: "messages do not grow with the starts, and a mismatch of digests is repaired",
    must_reach: &[],
    run: |run| repeat(run, 1, 40, start_often),
};

pub(super) const PRUNINGS: Generator = Generator {
    claim: "a node prunes exactly when its options say, and then retains few epochs",
    must_reach: &[SUMMED],
    run: |run| repeat(run, 1, 40, |dice, run| if dice.one_in(5) { sum(dice, run) } else { prune(dice) }),
};

fn start_often(dice: &mut Dice, _: &mut Run) {
    let nodes = 2 + dice.index(2);
    let max_bytes = dice.pick(&[300, 1200, usize::MAX]);
    let mut network = Boards::configured(nodes, max_bytes, |config| {
        config.max_message_delay = None;
        config.set_max_log_entries(4);
    });
    let mut count = 0;
    let mut change = |network: &mut Boards, node| {
        network.change(node, add(1));
        count += 1;
    };
    for _ in 0..dice.pick(&[12, 30]) {
        let node = dice.index(nodes);
        network.restart(node);
        change(&mut network, node);
        network.drain();
    }
    network.rest();

    // Each node completes the digests of the others, although all begin new epochs at once.
    (0..nodes).for_each(|node| network.restart(node));
    for turn in 0..4 * nodes {
        change(&mut network, turn % nodes);
        network.deliver(if turn < nodes { 0 } else { dice.index(3) });
        let longest = network.queue.iter().map(|(.., bytes)| bytes.len()).max();
        at_most(longest.unwrap_or(0), SHORT_BYTES, "the bytes of a message after many starts");
    }
    at_most(network.rest(), 2, "the intervals until short digests agree");

    // Node 0 misses a whole run, or its disk, so it cannot complete the next short digest.
    for _ in 0..2 {
        network.restart(1);
        network.queue.clear();
        change(&mut network, 1);
    }
    if dice.one_in(3) {
        network.peers[0].disk = Image::default();
        network.restart(0);
    }
    network.hop();
    // In the shortest messages, the change may travel as a transfer, whose digest counts only at its end.
    let may_be_offered = max_bytes == 300;
    assert!(may_be_offered || !network.peers[0].machine.is_in_sync(), "a mismatch ends the sync");
    let lost = dice.index(12);
    let is_slow = dice.one_in(2);
    for hop in 0..12 {
        if hop == lost {
            network.queue.clear();
        }
        if is_slow {
            network.tick();
        }
        network.hop();
    }
    await_repair(&mut network);
    assert_eq!(network.count(0), count, "each addition counts once");
}

fn await_repair(network: &mut Boards) {
    network.drain();
    network.pass(10);
    let is_repaired = network.are_equal() && network.peers.iter().all(|peer| peer.machine.is_in_sync());
    assert!(is_repaired, "a mismatch is repaired within ten intervals");

    // A sender drops a needless transfer without a message. The receiver's timer then runs until it drops its part too.
    let sent = network.sent;
    let has_transfers = network.max_bytes < usize::MAX;
    let limit = if has_transfers { ABANDONED_INTERVALS } else { 0 };
    at_most(network.rest(), limit, "the intervals from a repair to the last timer");
    assert_eq!(network.sent, sent, "no message follows a repair");
}

fn prune(dice: &mut Dice) {
    let nodes = 1 + dice.index(3);
    let author = nodes - 1;
    let has_older = nodes > 1 && !dice.one_in(3);
    let configured = if dice.one_in(2) { dice.pick(&[1, 2, 3, 5]) } else { Config::ADAPTIVE_PRUNING };
    let max_bytes = dice.pick(&[300, usize::MAX]);
    let mut network = Boards::configured(nodes, max_bytes, |config| {
        config.max_message_delay = None;
        config.set_max_log_entries(4);
        config.prune_after_epochs = configured;
    });
    network.peers[0].is_old = has_older;
    let period = configured;
    let runs = (3 * period + 1).min(MIN_EPOCHS + 2);
    for ended in 0..runs {
        network.run(author, add(1));
        network.rest();
        assert_eq!(network.prunings(0, author), ended / period, "the prunings after {ended} runs");
        assert_eq!(network.count(0), ended + 1, "each addition counts once");
        // One epoch has the sum. A sole member leaves the latest epochs to its next pruning.
        let deferred = if nodes == 1 { period } else { 0 };
        let epochs = network.board(0).seen().runs().len();
        assert!(epochs <= nodes + 1 + ended % period + deferred, "{epochs} epochs after {ended} runs");
    }
}

/// The sums of the counters would save just enough entries, or a few less.
fn sum(dice: &mut Dice, run: &mut Run) {
    const MIN_SAVED_ENTRIES: usize = 4096;
    const BUSY_RUNS: usize = 5;

    let pages = MIN_SAVED_ENTRIES / (BUSY_RUNS - 1) - usize::from(dice.one_in(5));
    let ended = MIN_EPOCHS - usize::from(dice.one_in(5));
    let mut network = Boards::new(1, usize::MAX);
    // Without a codec, a large change costs less time.
    network.peers[0].has_codec = false;
    for number in 0..ended {
        if number < ended - BUSY_RUNS {
            network.change(0, BoardOp::Tags(SetOp::Add(0)));
        } else {
            network.change_all(0, (0..pages).map(|page| BoardOp::Views(MapOp::Update(page, 1))));
        }
        network.restart(0);
    }
    network.change(0, BoardOp::Tags(SetOp::Add(0)));
    let is_due = ended >= MIN_EPOCHS && pages * (BUSY_RUNS - 1) >= MIN_SAVED_ENTRIES;
    assert_eq!(network.prunings(0, 0), usize::from(is_due), "{pages} counters after {ended} runs");
    assert_eq!(entries(&network.board(0).views), pages * BUSY_RUNS, "a sole member defers its first sums");
    if is_due {
        run.reach(SUMMED);
    }
}
