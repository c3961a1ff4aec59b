//! What the groups of one host share: its disk, its cache, its time and its messages.

use std::collections::BTreeSet;

use quorate::id::{GroupId, NodeId};
use quorate::internal::replicated::{
    Content, HostSpace, Letter, Parcel, Parcels, SnapshotTurns, WriterCount,
};
use quorate::raft::{Position, Term};
use quorate::replicated::Message;
use quorate::time::Time;
use quorate_check::simulate::to_u32;

use super::{RaftMessage, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ROUNDS: u64 = 20;

pub(super) const HOSTS: Generator =
    Generator { claim: "the groups of a host get their shares, and no more", must_reach: &[], run };

fn run(run: &mut Run) {
    let mut dice = run.dice();
    (0..ROUNDS).for_each(|_| check_space(&mut dice));
    check_turns(&mut dice);
    check_writers(&mut dice);
    check_parcels(&mut dice);
    run.count_events(ROUNDS);
}

fn check_space(dice: &mut Dice) {
    let disk = dice.pick(&[1 << 12, 1 << 20, 1 << 32, 1 << 40]);
    let reserve = (disk / 4).min(1 << 30);
    // Two thirds of the budget are used at the third of these.
    let frees =
        [dice.below(disk), dice.below(reserve), reserve + (disk - reserve) / 6 * 2 + dice.below(3), disk];
    let free = dice.pick(&frees);
    let unsaved = if dice.one_in(2) { 0 } else { dice.below(disk / 4) };
    // Each byte of data needs two of the disk.
    let data_within = |reserved: u64| free.saturating_sub(unsaved + reserved) / 2;
    let capacity = (disk - reserve) / 2;
    let room = data_within(reserve);
    let largest = dice.pick(&[100, room, room + 1]);
    let space = HostSpace::new(disk - free, free, unsaved, largest);
    assert_eq!((space.capacity, space.room, space.move_room), (capacity, room, data_within(reserve / 4)));
    assert_eq!((space.is_full, space.is_short()), (room < largest, room * 3 <= capacity), "{space:?}");
    assert_eq!(space.log_percent(), (50 * room / (capacity - room).max(1)).clamp(4, 100), "{space:?}");

    let groups = dice.pick(&[0_usize, 1, 3, 64]);
    let sharers = groups.max(1) as u64;
    let share = if room < largest { room } else { largest.max(room / sharers) };
    assert_eq!(space.room_of_group(groups, largest), share, "a group is full only if its host is");
    let trailing = disk / if space.is_short() { 256 } else { 64 } / sharers;
    assert_eq!(space.trailing_bytes(groups), trailing.next_power_of_two(), "{space:?}");
}

/// Snapshots take a quarter of the time, in the order of their requests.
fn check_turns(dice: &mut Dice) {
    let mut turns = SnapshotTurns::default();
    let mut now = 0;
    let mut free_at = 0;
    for _ in 0..ROUNDS {
        now += dice.pick(&[0, 3, 2000]);
        let chunk_time = dice.pick(&[1, 250, 251, 60_000]);
        let begins = u64::max(now, free_at);
        assert_eq!(turns.reserve(ms(chunk_time), Time::ZERO.after(ms(now))), ms(begins - now));
        free_at = begins + 4 * chunk_time.min(250);
    }
}

fn check_writers(dice: &mut Dice) {
    let mut announced = 640_000;
    let mut count = WriterCount::new(Some(announced));
    let mut earlier_sharers = 1;
    for _ in 0..5 {
        let groups = dice.pick(&[1, 3, 4, 9]);
        let batches = dice.pick(&[0, 9, 255, 256]);
        let mut busy = BTreeSet::new();
        for group in (0..batches).map(|batch| GroupId(batch % groups)) {
            let divisor = busy.insert(group).then(|| busy.len().next_power_of_two().max(earlier_sharers));
            assert_eq!(count.on_batch(group), divisor, "the divisor of a cache");
        }
        assert_eq!(count.writers(), busy.len().max(earlier_sharers));
        let loss = dice.pick(&[0, announced / 64, announced / 64 + 1]);
        let survey = count.survey(20, Some(announced - loss));
        assert_eq!(
            (survey.is_paced, survey.is_space_news),
            (batches >= 256 && busy.len() >= 4, loss > announced / 64)
        );
        earlier_sharers = busy.len().next_power_of_two();
        assert!(
            busy.iter().all(|group| survey.sharers(*group) == earlier_sharers),
            "busy groups share one cache"
        );
        assert_eq!(survey.sharers(GroupId(19)), 32, "idle groups share another cache");
        announced -= if survey.is_space_news { loss } else { 0 };
    }
}

/// Each letter leaves once and in order. Urgent ones leave first, and long ones alone.
fn check_parcels(dice: &mut Dice) {
    let short = Message::Raft(RaftMessage::Commit { term: Term(1), committed: Position::default() });
    // Each class has its message, whether it is urgent, and the most letters in a parcel.
    let classes = [(Message::AskVersion, true, 256), (short, false, 256), (Message::Room(1), false, 1)];
    let letters: Vec<_> = (0..dice.pick(&[10, 700]))
        .map(|group| {
            (NodeId(dice.pick(&[1, 1, 1, 1, 2])), dice.pick(&[0_usize, 0, 0, 1, 2]), GroupId(to_u32(group)))
        })
        .collect();
    let mut parcels = Parcels::default();
    for (to, class, group) in letters.iter().copied() {
        let (message, is_urgent, _) = classes[class].clone();
        parcels.add(to, Letter { group, origin: None, message }, is_urgent);
    }
    let groups_in = |parcel: Parcel| match parcel.1 {
        Content::Letters(letters) => letters.iter().map(|letter| letter.group).collect(),
        Content::Note(_) => Vec::new(),
    };
    for node in [1, 2].map(NodeId) {
        for (class, (_, is_urgent, most)) in classes.iter().enumerate() {
            let groups: Vec<_> =
                letters.iter().filter(|it| (it.0, it.1) == (node, class)).map(|it| it.2).collect();
            if !groups.is_empty() {
                let found = parcels
                    .pop()
                    .map(|(to, all, urgent)| (to, all.into_iter().map(groups_in).collect(), urgent));
                let expected: Vec<_> = groups.chunks(*most).map(<[_]>::to_vec).collect();
                assert_eq!(found, Some((node, expected, *is_urgent)));
            }
        }
    }
    assert_eq!(parcels.pop(), None);
    let excess = dice.index(2);
    assert_eq!(Parcel::note(vec![0; (16 << 10) + excess]).1, excess == 0, "only a short note is urgent");
}
