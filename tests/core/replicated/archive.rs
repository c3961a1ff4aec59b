//! Pages of history on disk: reads, crashes, and the transfer to a follower.

use std::time::Duration;

use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::machine::Input;
use quorate::raft::{self, Index};
use quorate::replicated::{ARCHIVE, Cause, Config, Error, Halt, Message, Notice, Replica, Request, Timer};

use crate::bench::{Bench, ID, Item, List};

/// Among them an empty page, and some that exceed a message.
const LENGTHS: [usize; 6] = [3, 0, 250, 100, 9, 20];

fn compacting(config: &mut Config) {
    (config.compact_after_bytes, config.raft.trailing_entries, config.raft.max_append_bytes) = (100, 0, 100);
    config.raft.max_command_bytes = 100;
}

fn page(number: u8) -> Item {
    Item::Page(number, LENGTHS[usize::from(number) % LENGTHS.len()])
}

fn seal(bench: &mut Bench, numbers: std::ops::Range<u8>) {
    numbers.for_each(|number| assert_eq!(bench.write(bench.leader_now(), page(number)), Ok(1)));
}

fn assert_pages(bench: &mut Bench, node: NodeId, count: u8) {
    assert_eq!(bench.read(node), Ok(0));
    for number in 0..=count {
        bench.cluster.request(node, Request::ReadPage { id: ID, page: number.into() });
        let expected = match page(number) {
            Item::Page(byte, length) if number < count => {
                Notice::Page { id: ID, data: vec![byte; length].into() }
            }
            _ => Notice::Failed { id: ID, error: Error::NotApplied(Cause::NoSuchPage(count.into())) },
        };
        assert_eq!(bench.answer(node), expected);
    }
}

/// The node `other` is down, and needs a snapshot with about 30 pages.
fn with_lagging_node() -> Bench {
    let mut bench = Bench::new(compacting);
    seal(&mut bench, 0..4);
    bench.cluster.crash(bench.other, 0);
    seal(&mut bench, 4..30);
    bench
}

/// Delivers one message, or lets time pass up to the next one.
fn step(bench: &mut Bench) {
    assert!(bench.cluster.deliver_one() || bench.cluster.expire_next());
}

fn start_fetch(bench: &mut Bench) {
    bench.cluster.restart(bench.other);
    for _ in 0..10_000 {
        if bench.cluster.machine(bench.other).fetched_pages().is_some_and(|(present, _)| present > 8) {
            return;
        }
        step(bench);
    }
    panic!("no fetch begins");
}

fn restart_with_salt(bench: &mut Bench, id: NodeId) {
    bench.cluster.restart(id);
    let node = bench.cluster.node_mut(id);
    let prototype = List { salt: 1, ..List::default() };
    node.machine = Replica::recover_with(node.config.clone(), &node.disk, &prototype).unwrap();
    bench.cluster.step(id, Input::Start);
}

#[test]
fn pages_are_read_from_memory_and_from_disk_and_after_a_restart() {
    let mut bench = Bench::new(|_| {});
    seal(&mut bench, 0..8);
    assert_eq!(bench.cluster.disk(bench.other).last_index(ARCHIVE), None);
    for number in [8, 9] {
        bench.write(bench.leader, Item::Page(number, 600_000)).unwrap();
    }
    bench.cluster.restart(bench.other);
    bench.write(bench.other, Item::Page(10, 1)).unwrap();
    assert_eq!(bench.cluster.disk(bench.other).last_index(ARCHIVE), Some(10));
    for (page, length) in [(2, 250), (9, 600_000), (10, 1)] {
        bench.cluster.request(bench.other, Request::ReadPage { id: ID, page: page.into() });
        assert_eq!(bench.answer(bench.other), Notice::Page { id: ID, data: vec![page; length].into() });
    }
}

#[test]
fn readers_share_a_bounded_number_of_loads() {
    let mut bench = with_lagging_node();
    bench.cluster.node_mut(bench.leader).loads_wait = true;
    (0..48)
        .for_each(|page| bench.cluster.request(bench.leader, Request::ReadPage { id: ID, page: page / 2 }));
    let node = bench.cluster.node_mut(bench.leader);
    node.loads.retain(|(log, ..)| *log == ARCHIVE);
    assert_eq!(node.loads.len(), 16);
    node.loads_wait = false;
    std::mem::take(&mut node.loads).into_iter().for_each(|(log, from, upto)| node.load(log, from, upto, 1));
    bench.cluster.carry_out(bench.leader);
    let notices = bench.cluster.take_notices(bench.leader);
    assert_eq!(notices.iter().filter(|notice| matches!(notice, Notice::Page { .. })).count(), 48);
}

#[test]
fn crashes_during_a_transfer_lose_no_page() {
    for records in (0..).step_by(2) {
        let mut bench = with_lagging_node();
        bench.cluster.restart(bench.other);
        let node = bench.cluster.node_mut(bench.other);
        node.crash_after = Some(records);
        bench.wait(1);
        let has_crashed = bench.cluster.node_mut(bench.other).crash_after.take().is_none();
        bench.cluster.restart(bench.other);
        let other = bench.other;
        assert_pages(&mut bench, other, 30);
        if !has_crashed {
            return assert!(records > 20, "{records}");
        }
    }
}

#[test]
fn a_fetch_continues_with_the_next_leader_after_lost_messages() {
    let mut bench = with_lagging_node();
    start_fetch(&mut bench);
    bench.cluster.deliver_except(|_, _, message| matches!(message, Message::Pages { .. }));
    assert!(bench.cluster.machine(bench.other).fetched_pages().is_some());
    bench.cluster.crash(bench.leader, 0);
    bench.cluster.delivered.clear();
    bench.wait(3);
    seal(&mut bench, 30..32);
    let mut messages = bench.cluster.delivered.iter().map(|(.., message)| message);
    assert!(!messages.any(|message| matches!(message, Message::FetchPages(start) if start.page < 8)));
    let other = bench.other;
    assert_pages(&mut bench, other, 32);
}

#[test]
fn a_fetch_ends_while_the_leader_compacts() {
    let mut bench = with_lagging_node();
    start_fetch(&mut bench);
    let saved = bench.cluster.machine(bench.leader).status().snapshots_saved;
    for round in 0..600 {
        if round % 8 == 0 {
            bench
                .cluster
                .request(bench.leader, Request::Write { id: ID, command: Item::Page(0, 9), number: None });
        }
        bench.cluster.deliver_round();
    }
    let [leader, other] = [bench.leader, bench.other].map(|node| bench.cluster.machine(node).status());
    assert!(leader.snapshots_saved > saved + 10 && other.applied.index.0 + 3 > leader.applied.index.0);
}

#[test]
fn a_node_with_other_pages_halts() {
    // It seals pages that differ from those on its disk.
    let mut bench = Bench::new(|_| {});
    (0..2).for_each(|_| _ = bench.write(bench.leader, Item::Page(0, 600_000)).unwrap());
    let other = bench.other;
    restart_with_salt(&mut bench, other);
    bench.wait(1);
    assert_eq!(bench.cluster.machine(other).halt(), Some(Halt::ArchiveMismatch(2)));

    // It fetches pages that do not continue its own.
    let mut bench = Bench::new(compacting);
    restart_with_salt(&mut bench, other);
    seal(&mut bench, 0..10);
    bench.cluster.network.partition([other]);
    seal(&mut bench, 10..20);
    bench.cluster.network.heal();
    bench.wait(3);
    assert_eq!(bench.cluster.machine(other).halt(), Some(Halt::ArchiveMismatch(10)));
}

#[test]
fn a_store_that_has_lost_covered_pages_halts() {
    let mut bench = with_lagging_node();
    bench.cluster.node_mut(bench.follower).disk.apply(Record::Truncate { log: ARCHIVE, from: 6 }).unwrap();
    bench.cluster.restart(bench.follower);
    assert_eq!(bench.cluster.machine(bench.follower).halt(), Some(Halt::ArchiveMismatch(5)));
}

#[test]
fn the_archive_counts_for_the_quota() {
    let mut bench =
        Bench::new(|config| (config.max_disk_bytes, config.raft.max_chunk_bytes) = (1 << 20, 100));
    let leader = bench.leader;
    let results = std::iter::repeat_with(|| bench.write(leader, Item::Page(0, 50_000)));
    assert_eq!(results.take(30).take_while(Result::is_ok).count(), 16);
    let refused = bench.write(leader, page(0));
    assert!(matches!(refused, Err(Error::NotApplied(Cause::DiskFull(_)))), "{refused:?}");
    bench.cluster.advance(Duration::from_secs(1));
    assert!(bench.cluster.machine(leader).status().snapshot > Index(0));
}

#[test]
fn a_partial_page_outlasts_late_heartbeats() {
    let mut bench = with_lagging_node();
    start_fetch(&mut bench);
    let other = bench.other;
    let is_partial =
        |_, _, message: &Message| matches!(message, Message::FetchPages(start) if start.byte > 0);
    while bench.cluster.network.intercept(is_partial).is_empty() {
        step(&mut bench);
    }
    bench.cluster.fire(other, Timer::Raft(raft::Timer::Election));
    assert_eq!(bench.cluster.machine(other).raft().leader(), None);
    bench.cluster.fire(other, Timer::Fetch);
    assert_eq!(bench.cluster.network.intercept(is_partial).len(), 1);
    assert_pages(&mut bench, other, 30);
}

#[test]
fn pages_that_never_arrive_are_reported() {
    let mut bench = with_lagging_node();
    start_fetch(&mut bench);
    let end = bench.cluster.now.after(Duration::from_secs(30));
    while bench.cluster.now < end {
        bench.cluster.deliver_except(|_, _, message| matches!(message, Message::Pages { .. }));
        bench.cluster.expire_next();
    }
    let report = Notice::Raft(raft::Notice::LongMessagesLost { peer: bench.other });
    assert!(bench.cluster.take_notices(bench.leader).contains(&report));
}
