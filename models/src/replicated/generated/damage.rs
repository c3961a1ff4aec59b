//! Damaged entries and pages: a replica repairs them from memory, hands over, or halts. Fetches of pages survive any loss.

use std::time::Duration;

use quorate::durable::Record;
use quorate::id::NodeId;
use quorate::raft::{self, CHUNKS, Index, LOG};
use quorate::replicated::{ARCHIVE, Cause, CommandNumber, Encoded, Error, Halt, Message, Operation};
use quorate_check::simulate::to_usize;

use super::group::{ELECTION, Event, Group, HEARTBEAT, INTERVAL, LEADER, SECOND, THIRD};
use super::tally::Copying;
use super::{Command, Notice, Request, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const PAGES: u64 = 20;
/// The most bytes of pages in one message.
const MESSAGE_BYTES: usize = 100;

pub(super) const DAMAGE: Generator =
    Generator { claim: "damage is repaired or stops its replica, and each fetch ends", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    let scenarios: [fn(&mut Dice); 10] = [
        repairs,
        lost_entry,
        fetch,
        readers,
        damaged_page,
        other_pages,
        lost_pages,
        interrupted_restore,
        unreadable_snapshot,
        unreadable_command,
    ];
    for _ in 0..2 {
        dice.pick(&scenarios)(&mut dice);
    }
    run.count_events(2);
}

/// A snapshot replaces the damage at once, but at most once in four intervals.
fn repairs(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let node = dice.pick(&[LEADER, SECOND]);
    group.write(LEADER, Command::default());
    let index = 1 + dice.below(group.replica(node).applied().0);
    group.cluster.request(node, Request::Damaged { log: LOG, index });
    assert_eq!(
        (group.saved(node), group.cluster.disk(node).entry(LOG, index)),
        (1, None),
        "the first repair"
    );

    // The other log of chunks is not in use.
    CHUNKS.into_iter().for_each(|log| group.cluster.request(node, Request::Damaged { log, index: 1 }));
    let waited = group.require("the snapshot is repaired", INTERVAL * 4, &|group| group.saved(node) == 2);
    assert!(waited > INTERVAL * 3, "the second repair follows after {waited:?}");
    group.cluster.request(node, Request::Damaged { log: LOG, index });
    group.run_for(INTERVAL * 5);
    assert_eq!(group.saved(node), 2, "repaired damage causes no further snapshot");
}

/// A node halts if it needs the damaged entry, and has no copy of it in memory.
fn lost_entry(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| config.raft.max_cached_entries = 2);
    (0..3).for_each(|_| group.write(LEADER, Command::default()));
    group.cluster.network.partition([SECOND]);
    group.cluster.restart(SECOND);
    let index = Index(1 + dice.below(group.raft(SECOND).last().index.0 + 1));
    let is_lost = index <= group.raft(SECOND).last().index && group.raft(SECOND).entry(index).is_none();
    group.cluster.request(SECOND, Request::Damaged { log: LOG, index: index.0 });
    assert_eq!(group.replica(SECOND).halt(), is_lost.then_some(Halt::Damaged(index)));
    group.heal();
    group.cluster.crash(LEADER, 0);
    let elected = group.run_until(ELECTION * 10, &mut |group| group.leader().is_some());
    assert_eq!(elected.is_none(), is_lost, "only a node with its whole log votes");
}

/// A snapshot that would not read back replaces no entry, so a restart loses nothing.
fn unreadable_snapshot(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| {
        config.compact_after_bytes = 200;
        config.raft.trailing_entries = 0;
        // With small chunks, the failure comes after some of them are saved.
        config.raft.max_chunk_bytes = 8;
    });
    let node = dice.pick(&[LEADER, SECOND]);
    (0..dice.below(3)).for_each(|_| group.write(LEADER, Command::of_size(300)));
    let saved = group.saved(node);
    group.replica(node).state().copying.set(Copying::Unreadable);
    (0..3).for_each(|_| group.write(LEADER, Command::of_size(900)));
    assert!(group.count_notices(node, &Notice::SnapshotFailed) > 0, "a failed snapshot is reported");
    assert_eq!(group.saved(node), saved, "an unreadable snapshot is not saved");
    group.cluster.restart(node);
    group.await_catching_up(node, ELECTION * 10);
    assert_eq!(group.replica(node).state().summary, group.replica(THIRD).state().summary);
}

/// A replica halts at a command that it cannot decode, because skipping it could make the states diverge.
fn unreadable_command(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|_| {});
    let id = group.ask(SECOND, |id| Request::OpenSession { id });
    let Ok(Notice::SessionOpened { session, .. }) = group.await_answer(SECOND, id) else {
        panic!("no session")
    };
    let index = Index(group.raft(LEADER).last().index.0 + 1);
    // Another release of the application forwards a command of another type.
    let command = Encoded::new(&()).expect("a unit encodes");
    let number = Some(CommandNumber { session, number: 0, acknowledged: 0 });
    group.cluster.deliver_to(LEADER, SECOND, Message::Forward(Operation::Write { command, number }));
    let later = group.submit(LEADER, Command::default());
    assert_eq!(group.result(LEADER, later), Err(Error::Unknown(Cause::Stopped)));
    let replica = group.replica(LEADER);
    assert_eq!((replica.halt(), replica.state().summary.writes), (Some(Halt::UnreadableCommand(index)), 0));
}

/// The bytes of a page, which are the response of its command.
fn page(number: u64) -> String {
    format!("{}{}", number + 1, "x".repeat([3, 0, 250, 98, 9, 20][to_usize(number % 6)]))
}

/// The third node is down, and needs a snapshot that covers pages.
fn with_lagging_node(dice: &mut Dice, bias: u64) -> Group {
    let mut group = Group::new(dice, 3, &|config| {
        config.compact_after_bytes = 200;
        config.raft.trailing_entries = 0;
        config.raft.max_append_bytes = MESSAGE_BYTES;
    });
    group.replica(THIRD).state().bias.set(bias);
    for number in 0..PAGES {
        if number == 6 {
            group.cluster.crash(THIRD, 0);
        }
        let padding = page(number).trim_start_matches(char::is_numeric).to_owned();
        group.write(LEADER, Command { padding, seals: true, ..Command::default() });
    }
    // This write is long enough for a snapshot, which covers all pages.
    group.write(LEADER, Command::of_size(900));
    group
}

fn check_pages(group: &mut Group, node: NodeId) {
    for number in 0..=PAGES {
        let id = group.ask(node, |id| Request::ReadPage { id, page: number });
        let data = page(number).into_bytes().into();
        let missing = Error::NotApplied(Cause::NoSuchPage(number));
        assert_eq!(
            group.await_answer(node, id),
            if number < PAGES { Ok(Notice::Page { id, data }) } else { Err(missing) }
        );
    }
}

/// One reply with pages is lost, or either side crashes in its place. No page that has arrived is fetched again.
fn fetch(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, 0);
    group.cluster.restart(THIRD);
    let failing = dice.below(12);
    let fault = dice.below(3);
    let limit = if fault == 0 { HEARTBEAT * 4 } else { ELECTION * 20 };
    let end = group.cluster.now.after(limit);
    let mut replies = 0;
    let mut first_wanted = 0;
    while group.replica(THIRD).state().summary.pages < PAGES {
        let event = group.next_event(end).expect("a fetch survives any one fault");
        if let Event::Arrival((.., Message::FetchPages(start))) = &event {
            assert!(start.page >= first_wanted, "page {} is fetched again", start.page);
            first_wanted = start.page.min(group.cluster.disk(THIRD).last_index(ARCHIVE).unwrap_or(0));
        }
        if let Event::Arrival((.., Message::Pages { pages, .. })) = &event {
            let bytes: usize = pages.iter().map(|page| page.data.len()).sum();
            assert!(bytes <= MESSAGE_BYTES, "a message has {bytes} bytes of pages");
            replies += 1;
            if replies == failing + 1 {
                match fault {
                    0 => {}
                    1 => group.cluster.crash(LEADER, 0),
                    _ => group.cluster.restart(THIRD),
                }
                continue;
            }
        }
        group.perform(event);
    }
    check_pages(&mut group, THIRD);
}

/// Readers share their loads, of which at most sixteen are at the disk.
fn readers(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, 0);
    group.cluster.node_mut(SECOND).loads_wait = true;
    let mut numbers: Vec<_> = (0..PAGES * 2).map(|reader| reader / 2).collect();
    dice.shuffle(&mut numbers);
    let reads: Vec<_> = numbers
        .into_iter()
        .map(|page| (page, group.ask(SECOND, |id| Request::ReadPage { id, page })))
        .collect();
    for left in (1..=to_usize(PAGES)).rev() {
        let node = group.cluster.node_mut(SECOND);
        assert_eq!(node.loads.len(), left.min(16), "the loads for {left} pages");
        let (log, from, upto) = dice.take(&mut node.loads).expect("a load");
        node.load(log, from, upto, 1);
        group.cluster.carry_out(SECOND);
    }
    for (number, id) in reads {
        assert_eq!(
            group.answer(SECOND, id),
            Some(Ok(Notice::Page { id, data: page(number).into_bytes().into() }))
        );
    }
}

/// A leader that cannot read a page fails its readers, and hands over once a follower needs that page.
fn damaged_page(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, 0);
    let damaged = 6 + dice.below(PAGES - 6);
    group.cluster.node_mut(LEADER).loads_wait = true;
    let serve_loads = |group: &mut Group| {
        while let Some((log, from, upto)) = group.cluster.node_mut(LEADER).loads.pop() {
            let is_hit = log == ARCHIVE && (from..=upto).contains(&(damaged + 1));
            if is_hit {
                group.cluster.request(LEADER, Request::Damaged { log, index: damaged + 1 });
            }
            let intact = if is_hit { to_usize(damaged + 1 - from) } else { usize::MAX };
            group.cluster.node_mut(LEADER).load(log, from, upto, intact);
            group.cluster.carry_out(LEADER);
        }
    };
    let id = group.ask(LEADER, |id| Request::ReadPage { id, page: damaged });
    group.run_until(INTERVAL * 2, &mut |group| {
        serve_loads(group);
        false
    });
    assert_eq!(group.answer(LEADER, id), Some(Err(Error::NotApplied(Cause::DamagedPage(damaged)))));
    assert_eq!(group.leader(), Some(LEADER), "a page that no follower needs deposes nobody");

    group.cluster.restart(THIRD);
    let caught_up = group.run_until(ms(4000), &mut |group| {
        serve_loads(group);
        group.replica(THIRD).state().summary.pages == PAGES
    });
    assert!(caught_up.is_some() && group.leader() == Some(SECOND), "another leader sends the page");
    check_pages(&mut group, THIRD);
}

/// A replica halts if its pages are not those of its leader, or fewer than its snapshot covers.
fn other_pages(dice: &mut Dice) {
    let differs = dice.one_in(2);
    let mut group = with_lagging_node(dice, differs.into());
    let node = if differs { THIRD } else { SECOND };
    if !differs {
        let truncation = Record::Truncate { log: ARCHIVE, from: 2 + dice.below(PAGES - 1) };
        assert!(group.cluster.node_mut(node).disk.apply(truncation).is_ok());
    }
    group.cluster.restart(node);
    let halts = |group: &Group| matches!(group.replica(node).halt(), Some(Halt::ArchiveMismatch(_)));
    group.require(
        "a replica with other pages halts",
        if differs { ELECTION } else { Duration::ZERO },
        &halts,
    );
}

/// A follower that requests the same pages in vain is reported.
fn lost_pages(dice: &mut Dice) {
    let mut group = with_lagging_node(dice, 0);
    group.lose(|_, message| matches!(message, Message::Pages { .. }));
    group.cluster.restart(THIRD);
    let report = Notice::Raft(raft::Notice::LongMessagesLost { peer: THIRD });
    let waited = group.run_until(ms(10_000), &mut |group| group.count_notices(LEADER, &report) > 0);
    // Seven pauses, which double from 100 ms up to the timeout of a request.
    assert!(waited >= Some(ms(9100)), "the loss of pages is reported after {waited:?}");
    group.heal();
    group.await_catching_up(THIRD, ms(4000));
}

/// Each load of a snapshot may return nothing, and the replica halts. Or it may be slow, and a newer snapshot takes over.
fn interrupted_restore(dice: &mut Dice) {
    let mut group = Group::new(dice, 3, &|config| config.raft.trailing_entries = 0);
    let compact = |group: &mut Group, node| {
        let index = group.replica(node).applied();
        group.cluster.request(node, Request::Damaged { log: LOG, index: index.0 });
        index
    };
    group.write(LEADER, Command { ballast: Some(2000), ..Command::default() });
    let snapshot = compact(&mut group, THIRD);
    group.cluster.node_mut(THIRD).loads_wait = true;
    group.cluster.restart(THIRD);
    let serve_load = |group: &mut Group, entries| {
        let node = group.cluster.node_mut(THIRD);
        let (log, from, upto) = node.loads.pop().expect("a chunk is loaded");
        node.load(log, from, upto, entries);
        group.cluster.carry_out(THIRD);
    };
    (0..dice.below(4)).for_each(|_| serve_load(&mut group, 1));
    if dice.one_in(2) {
        serve_load(&mut group, 0);
        return assert_eq!(group.replica(THIRD).halt(), Some(Halt::UnreadableSnapshot(snapshot)));
    }
    group.cluster.network.partition([THIRD]);
    group.write(LEADER, Command::default());
    let newer = compact(&mut group, LEADER);
    group.heal();
    group.require("a newer snapshot arrives", ms(1000), &|group| {
        group.replica(THIRD).status().snapshot == newer
    });
    group.cluster.node_mut(THIRD).loads_wait = false;
    serve_load(&mut group, 1);
    group.await_catching_up(THIRD, ELECTION);
    assert_eq!(group.replica(THIRD).state().summary, group.replica(LEADER).state().summary);
}
