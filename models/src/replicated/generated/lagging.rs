//! Log compaction, and followers that lag: when a snapshot is saved, for how long it is retained, and how its chunks travel.

use std::time::Duration;

use quorate::Payload;
use quorate::internal::replicated::Obstacle;
use quorate::raft::{self, CHUNKS, Index, LOG};
use quorate::replicated::{Config, Message};
use quorate_check::simulate::to_usize;

use super::group::{
    DISK_TIMEOUT, ENTRY_BYTES, Event, Group, HEARTBEAT, INTERVAL, LEADER, SECOND, THIRD, has_chunk,
    has_entries,
};
use super::{Command, Notice, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const CHUNK_BYTES: usize = 100;
/// What each entry counts against the budget of a follower, besides its command.
const BUDGET_ENTRY_BYTES: u64 = 64;

pub(super) const SNAPSHOTS: Generator =
    Generator { claim: "snapshots are saved, retained and sent by their rules", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    let scenarios: [fn(&mut Dice); 9] = [
        compaction,
        retention,
        retention,
        window,
        renewal,
        long_messages,
        catching_up,
        damaged_chunk,
        older_disk,
    ];
    for _ in 0..2 {
        dice.pick(&scenarios)(&mut dice);
    }
    run.count_events(2);
}

/// Each member saves at its own threshold, and retains the trailing entries that fit both limits.
fn compaction(dice: &mut Dice) {
    let threshold = dice.pick(&[400, 700]);
    let trailing_entries = dice.pick(&[0, 2, 100]);
    let trailing_bytes = dice.pick(&[0, 64, 10_000]);
    let mut group = Group::new(dice, 3, &|config| {
        config.compact_after_bytes = threshold;
        config.raft.trailing_entries = trailing_entries;
        config.raft.trailing_bytes = trailing_bytes;
    });
    // The size of the command in each entry. No time passes, so the writes are the only new entries.
    let mut sizes = vec![0; to_usize(group.raft(LEADER).last().index.0)];
    let snapshot_bytes =
        |group: &Group, node| CHUNKS.iter().map(|log| group.chunk_bytes(node, *log)).sum::<u64>();
    for _ in 0..30 {
        let before = [LEADER, SECOND, THIRD].map(|node| {
            (
                node,
                group.replica(node).status().snapshot,
                group.raft(node).log_start(),
                snapshot_bytes(&group, node),
            )
        });
        let ballast = dice.one_in(8).then(|| dice.pick(&[0, 900]));
        let command = Command { ballast, ..Command::of_size(dice.pick(&[16, 32, 50])) };
        sizes.push(command.size());
        group.write(LEADER, command);

        for (slot, (node, snapshot, start, bytes)) in (0..).zip(before) {
            let limit = threshold.max(bytes);
            let grown: u64 =
                sizes[to_usize(snapshot.0)..].iter().map(|size| *size as u64 + ENTRY_BYTES).sum();
            let last = sizes.len() as u64;
            let fits = |count: &u64| sizes[to_usize(last - count)..].iter().sum::<usize>() <= trailing_bytes;
            let trailing = (0..=trailing_entries.min(last - start.index.0)).rfind(fits).unwrap_or(0);
            let is_due = grown > limit - limit * 37 / 100 / 3 * slot;
            let expected =
                if is_due { (Index(last), Index(last - trailing)) } else { (snapshot, start.index) };
            let found = (group.replica(node).status().snapshot, group.raft(node).log_start().index);
            assert_eq!(found, expected, "the snapshot and the log of {node}, after {grown} of {limit} bytes");
            let first = group.cluster.disk(node).log(LOG).next().map_or(last + 1, |(index, _)| index);
            assert_eq!(first, expected.1.0 + 1, "the store of {node} frees the replaced entries");
        }
    }
}

/// The third node is down, and needs a snapshot of about twenty chunks.
fn with_lagging_node(dice: &mut Dice, configure: &dyn Fn(&mut Config)) -> Group {
    let mut group = Group::new(dice, 3, &|config| {
        config.compact_after_bytes = 400;
        config.raft.trailing_entries = 0;
        config.raft.trailing_bytes = 0;
        config.raft.max_chunk_bytes = CHUNK_BYTES;
        configure(config);
    });
    group.cluster.crash(THIRD, 0);
    group.write(LEADER, Command { ballast: Some(2000), ..Command::default() });
    group.run_for(INTERVAL);
    // The repair of an entry causes a snapshot.
    group.cluster.request(LEADER, Request::Damaged { log: LOG, index: group.replica(LEADER).applied().0 });
    assert_eq!(group.raft(LEADER).log_start(), group.raft(LEADER).last(), "a silent follower retains no log");
    group
}

fn chunks_of_leader(group: &Group) -> u64 {
    group.raft(LEADER).snapshot().map_or(0, |snapshot| snapshot.chunks)
}

/// A follower that has stored chunks delays the next snapshot, until the budget is spent or it has stalled.
fn retention(dice: &mut Dice) {
    let trailing_bytes = dice.pick(&[0, 2500]);
    let mut group = with_lagging_node(dice, &|config| config.raft.trailing_bytes = trailing_bytes);
    for _ in 0..2 {
        let stored = 1 + dice.below(8);
        group.heal();
        group.cluster.restart(THIRD);
        let last = group.replica(LEADER).status().snapshot;
        let has_chunks = |group: &Group| {
            let raft::Role::Leader(leader) = group.raft(LEADER).role() else { return false };
            matches!(leader.progress[2].mode, raft::Mode::Snapshot(it) if it.last == last && it.chunk >= stored)
        };
        group.require("a transfer begins", DISK_TIMEOUT * 2, &has_chunks);
        group.lose(|_, message| has_chunk(message));
        let saved = group.saved(LEADER);
        let budget = 4 * (chunks_of_leader(&group) * CHUNK_BYTES as u64).max(trailing_bytes as u64);
        let size = dice.pick(&[636, 736, 936]);
        let is_saved = |group: &Group| group.saved(LEADER) > saved;
        if dice.one_in(2) {
            // These commands outgrow the snapshot.
            (0..4).for_each(|_| group.write(LEADER, Command::of_size(size)));
            let waited =
                group.require("a stalled follower delays nothing", DISK_TIMEOUT + HEARTBEAT, &is_saved);
            assert!(waited > DISK_TIMEOUT, "a pause of {waited:?} costs a follower no chunks");
        } else {
            let mut spent = 0;
            while spent < budget && !is_saved(&group) {
                group.write(LEADER, Command::of_size(size));
                spent += size as u64 + BUDGET_ENTRY_BYTES;
            }
            // The entries of two digests may have counted too.
            assert!(
                spent + 4 * BUDGET_ENTRY_BYTES >= budget,
                "the snapshot is retained for {spent} of {budget} bytes"
            );
        }
        assert_eq!(group.saved(LEADER), saved + 1, "the delay of a snapshot is bounded");
        group.cluster.crash(THIRD, 0);
        group.run_for(DISK_TIMEOUT + INTERVAL);
    }
    group.heal();
    group.cluster.restart(THIRD);
    group.await_catching_up(THIRD, DISK_TIMEOUT * 2);
}

/// One chunk travels at first, and then a whole window. A loss wastes at most that window.
fn window(dice: &mut Dice) {
    let max_messages = dice.pick(&[1, 3, 256]);
    let max_bytes = dice.pick(&[1, 2 * CHUNK_BYTES, 1 << 20]);
    let mut group = with_lagging_node(dice, &|config| {
        config.raft.max_inflight_messages = max_messages;
        config.raft.max_inflight_bytes = max_bytes;
    });
    let width = (max_bytes / CHUNK_BYTES).min(max_messages).clamp(1, 8) as u64;
    let chunks = chunks_of_leader(&group);
    let lost = dice.one_in(2).then(|| dice.below(chunks));
    group.run_for(Duration::ZERO);
    group.cluster.restart(THIRD);
    let end = group.cluster.now.after(HEARTBEAT * 12);
    let mut sent = 0;
    let mut widest = 0;
    while group.replica(THIRD).applied() < group.replica(LEADER).applied() {
        let travelling =
            group.cluster.network.iter().filter(|(.., message)| has_chunk(message)).count() as u64;
        assert!(sent > 0 || travelling <= 1, "the first chunk travels alone");
        widest = widest.max(travelling);
        let event = group.next_event(end).expect("a transfer survives the loss of any chunk");
        let is_chunk = matches!(&event, Event::Arrival((.., message)) if has_chunk(message));
        if !is_chunk || Some(sent) != lost {
            group.perform(event);
        }
        sent += u64::from(is_chunk);
    }
    if lost.is_none() {
        assert_eq!((sent, widest), (chunks, width), "the chunks that were sent, and the widest window");
    }
    assert!(widest <= width && sent <= chunks + width, "{sent} chunks for {chunks}, {widest} at a time");
}

/// A snapshot is replaced before its transfer if the log after it is longer than the state, and than one window.
fn renewal(dice: &mut Dice) {
    let max_bytes = dice.pick(&[1000, 4000]);
    let mut group = with_lagging_node(dice, &|config| {
        config.compact_after_bytes = 1 << 20;
        config.raft.max_inflight_bytes = max_bytes;
    });
    let snapshot = group.replica(LEADER).status().snapshot;
    (0..dice.below(8)).for_each(|_| group.write(LEADER, Command::of_size(700)));
    group.run_for(INTERVAL * 2);
    let entries = group.cluster.disk(LEADER).log(LOG);
    let grown: u64 =
        entries.map(|(_, it)| it.command().map_or(0, Payload::size_bytes) as u64 + ENTRY_BYTES).sum();
    let limit = (chunks_of_leader(&group) * CHUNK_BYTES as u64).max(max_bytes as u64);
    let expected = if grown > limit { group.replica(LEADER).applied() } else { snapshot };
    group.cluster.restart(THIRD);
    group.await_catching_up(THIRD, DISK_TIMEOUT);
    assert_eq!(group.raft(THIRD).log_start().index, expected, "the snapshot for {grown} of {limit} bytes");
}

/// A path that loses long messages is reported once, after `disk_timeout` and eight repetitions.
fn long_messages(dice: &mut Dice) {
    let disk_timeout = ms(dice.pick(&[300, 1000]));
    let configure = |config: &mut Config| config.raft.disk_timeout = disk_timeout;
    let needs_snapshot = dice.one_in(2);
    let mut group =
        if needs_snapshot { with_lagging_node(dice, &configure) } else { Group::new(dice, 3, &configure) };
    group.run_for(Duration::ZERO);
    let report = Notice::Raft(raft::Notice::LongMessagesLost { peer: THIRD });
    group.cluster.restart(THIRD);
    for _ in 0..2 {
        group.lose(|to, message: &Message| to == THIRD && (has_entries(message) || has_chunk(message)));
        group.write(LEADER, Command::default());
        let earliest = disk_timeout.max(HEARTBEAT * 7);
        let waited =
            group.run_until(earliest + HEARTBEAT * 3, &mut |group| group.count_notices(LEADER, &report) > 0);
        assert!(waited >= Some(earliest), "the loss is reported after {waited:?}");
        assert_eq!(group.vitals(LEADER).members[2].waits_for, Some(Obstacle::Stuck));
        group.run_for(HEARTBEAT * 3);
        assert_eq!(group.count_notices(LEADER, &report), 0, "the loss is reported once");

        group.heal();
        group.await_catching_up(THIRD, DISK_TIMEOUT);
        group.run_for(INTERVAL);
        assert_eq!(group.vitals(LEADER).members[2].waits_for, None);
    }
}

/// A follower that has installed a snapshot delays the next one, until it has the log after it too.
fn catching_up(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, &|config| {
        config.raft.max_inflight_messages = 1;
        config.raft.max_append_entries = 1;
    });
    (0..2).for_each(|_| group.write(LEADER, Command::of_size(500)));
    group.cluster.restart(THIRD);
    let start = group.raft(LEADER).log_start().index;
    group.require("a follower installs the snapshot", DISK_TIMEOUT, &|group| {
        group.raft(THIRD).commit() >= start
    });
    group.lose(|to, message| to == THIRD && has_entries(message));
    let saved = group.saved(LEADER);
    (0..3).for_each(|_| group.write(LEADER, Command::of_size(500)));
    assert_eq!(group.saved(LEADER), saved, "the log is retained for a follower that catches up");
    group.heal();
    group.await_catching_up(THIRD, HEARTBEAT * 2);
    assert_eq!(group.replica(THIRD).status().snapshots_restored, 1, "one snapshot suffices");
    group.require("the delayed snapshot is saved", HEARTBEAT, &|group| group.saved(LEADER) > saved);
}

/// A follower refuses a snapshot whose chunks do not have its hash, and receives it again.
fn damaged_chunk(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, &|_| {});
    let mut damaged = Some(dice.below(chunks_of_leader(&group)));
    group.cluster.restart(THIRD);
    let end = group.cluster.now.after(DISK_TIMEOUT);
    while group.replica(THIRD).applied() < group.replica(LEADER).applied() {
        let mut event = group.next_event(end).expect("a transfer begins again");
        if let Event::Arrival((.., Message::LeveledSnapshot { message, .. })) = &mut event
            && let raft::Message::InstallSnapshot { chunk, .. } = message
            && let Some(data) = &mut chunk.data
            && damaged.take_if(|number| *number == chunk.number).is_some()
        {
            *data = vec![0xff; data.len()].into();
        }
        group.perform(event);
    }
    let rejection = raft::Notice::Rejected { from: LEADER, reason: raft::Rejection::DamagedSnapshot };
    assert_eq!(group.count_notices(THIRD, &Notice::Raft(rejection)), 1);
    assert_eq!(group.replica(THIRD).state().summary, group.replica(LEADER).state().summary);
}

/// A follower that starts from an older copy of its disk is reported, and repaired.
fn older_disk(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let older = group.cluster.disk(THIRD).clone();
    let intact = group.raft(THIRD).last().index;
    (0..=dice.below(3)).for_each(|_| group.write(LEADER, Command::default()));
    group.run_for(INTERVAL);
    let acknowledged = group.raft(THIRD).last().index;
    group.cluster.node_mut(THIRD).disk = older;
    group.cluster.restart(THIRD);
    group.await_catching_up(THIRD, HEARTBEAT);
    let report = Notice::Raft(raft::Notice::LostEntries { peer: THIRD, acknowledged, intact });
    assert_eq!(group.count_notices(LEADER, &report), 1, "the loss of acknowledged entries is reported");
}
