//! What the groups of one host share: its disk, its cache, its time and its messages.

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

/// Whatever the groups may add, the disk still holds it, together with a snapshot of it.
fn check_space(dice: &mut Dice) {
    let disk = dice.pick(&[1 << 12, 1 << 20, 1 << 32, 1 << 40]);
    let free = dice.below(disk) >> dice.below(3);
    let unsaved = dice.below(free + 1) * dice.below(2);
    let largest = dice.pick(&[1, 100, disk / 8]);
    let with_free = |free| HostSpace::new(disk - free, free, unsaved, largest);
    let space = with_free(free);
    assert!(space.room <= space.move_room && 2 * space.move_room + unsaved <= free, "{space:?} overfills");
    let filled = with_free(free - 2 * space.room);
    assert!(filled.is_full && filled.is_short(), "{filled:?} has room after its room was used");
    assert!(space.room == 0 || filled.move_room > 0, "clients leave no room for a move");
    let empty = HostSpace::new(0, disk, 0, largest);
    assert!(empty.room == space.capacity && empty.room >= disk / 3 && !empty.is_short(), "{empty:?}");

    let held = space.capacity - space.room;
    let logs = held * space.log_percent() / 100;
    assert!(space.log_percent() > 0 && logs <= (space.room / 2).max(held / 20), "logs fill {space:?}");
    let groups = dice.pick(&[0_usize, 1, 3, 64]);
    let share = space.room_of_group(groups, largest);
    assert_eq!(share < largest, space.is_full, "a group is full exactly if its host is");
    assert!(share <= largest || share * groups as u64 <= space.room, "groups overbook {space:?}");
    assert!(space.trailing_bytes(groups) * groups as u64 <= disk / 32, "old entries fill {space:?}");
}

/// Snapshots take at most a quarter of the time, in the order of their requests. Even a suspended process delays the next by a second only.
fn check_turns(dice: &mut Dice) {
    let mut turns = SnapshotTurns::default();
    let mut now = Time::ZERO;
    let mut allowed = now..=now;
    for _ in 0..ROUNDS {
        now = now.after(ms(dice.pick(&[0, 3, 2000])));
        let work = ms(dice.pick(&[1, 30, 200]));
        let suspension = ms(dice.pick(&[0, 0, 60_000]));
        let begins = now.after(turns.reserve(work + suspension, now));
        assert!(*allowed.start() <= begins && begins <= now.max(*allowed.end()), "{begins:?}, {allowed:?}");
        allowed = begins.after(4 * work)..=begins.after(ms(1000));
    }
}

fn check_writers(dice: &mut Dice) {
    const RUNNING: usize = 20;
    let mut free = 640_000;
    let mut known = free;
    let mut count = WriterCount::new(Some(free));
    for _ in 0..5 {
        let busy = dice.pick(&[1, 9, 16]);
        let batches = dice.pick(&[20, 1000]);
        for batch in 0..batches {
            let divisor = count.on_batch(GroupId(to_u32(batch % busy as u64)));
            assert!(
                batch >= busy as u64 || divisor.is_some_and(|it| it as u64 > batch),
                "a new writer gets its share"
            );
        }
        assert!(count.writers() >= busy);
        free -= dice.below(10_000);
        let survey = count.survey(RUNNING, Some(free));
        assert_eq!(survey.is_paced, busy > 1 && batches > 20, "only a crowded host is paced");
        assert!((busy..2 * busy).contains(&survey.sharers(GroupId(0))), "busy groups share one cache");
        assert!(survey.sharers(GroupId(19)) >= RUNNING - busy, "idle groups share another cache");
        if survey.is_space_news {
            known = free;
        }
        assert!(known - free <= known / 50, "the groups know {known} bytes as free, and {free} are");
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
