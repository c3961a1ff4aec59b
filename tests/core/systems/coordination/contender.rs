//! The pure holder and contender, at chosen times.

use std::time::Duration;

use quorate::coordination::keyspace::{Command, Get, KeyRange, Keyspace, LeaseId};
use quorate::coordination::locks::{Claim, Contender, Move, Standing};
use quorate::coordination::{Duty, Holder, Instance, LeaseTerms, RecipeError};
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};
use quorate::time::Time;

pub(crate) fn at(ms: u64) -> Time {
    Time::ZERO.after(Duration::from_millis(ms))
}

/// Answers all calls at once, and returns their number.
pub(crate) fn run(contender: &mut Contender, keyspace: &mut Keyspace, now: Time) -> usize {
    for calls in 0.. {
        match contender.poll(now) {
            Move::Write(command) => {
                contender.written(keyspace.apply(Index(1), command).map_err(RecipeError::Refused), now);
            }
            Move::Read(get) => contender.read(Ok(keyspace.range(&get).unwrap()), now),
            Move::Renew(lease) => contender.renewed(lease, now, true, now),
            Move::Wait(_) | Move::Done(_) => return calls,
        }
    }
    unreachable!()
}

#[test]
fn a_holder_repeats_renewals_and_gives_up_in_time() {
    let (mut holder, mut now, mut renewals) = (Holder::new(LeaseTerms::default(), at(0)), at(0), 0);
    loop {
        match holder.poll(now) {
            Duty::Renew => renewals += 1,
            Duty::Sleep(until) => now = until,
            Duty::Lost => break,
        }
    }
    assert_eq!((renewals, now, holder.deadline()), (6, at(8_820), at(9_800)));
}

#[test]
fn a_late_or_reordered_renewal_revives_nothing() {
    let mut holder = Holder::new(LeaseTerms::default(), at(0));
    holder.renewed(at(5_000), at(5_100));
    holder.renewed(at(4_000), at(5_200));
    assert_eq!(holder.deadline(), at(14_800));
    holder.renewed(at(14_000), at(14_800));
    assert!(!holder.is_valid(at(14_800)) && !holder.is_valid(at(1)));
}

#[test]
fn a_hand_over_wakes_one_waiter_for_one_read() {
    let mut keyspace = Keyspace::default();
    let mut queue = [(); 64].map(|()| Contender::new(Claim::lock("a")).unwrap());
    queue.iter_mut().for_each(|contender| assert_eq!(run(contender, &mut keyspace, at(0)), 3));
    for next in 1..64 {
        queue[next - 1].release();
        assert_eq!(run(&mut queue[next - 1], &mut keyspace, at(0)), 1);
        let has_event = |contender: &Contender| {
            contender.watched().is_some_and(|(keys, from)| {
                keys.iter().any(|key| !keyspace.events(key, from).unwrap().events.is_empty())
            })
        };
        assert_eq!(Vec::from_iter((0..64).filter(|at| has_event(&queue[*at]))), [next]);
        queue[next].changed();
        assert_eq!(run(&mut queue[next], &mut keyspace, at(0)), 1);
        assert_eq!(queue[next].standing(at(0)), &Standing::Holding);
    }
}

/// Contenders for one semaphore, in the order of their arrival.
fn semaphore_queue(keyspace: &mut Keyspace, permits: u32, length: u32) -> Vec<Contender> {
    let arrive = |_| {
        let mut contender = Contender::new(Claim::semaphore("a", permits)).unwrap();
        run(&mut contender, keyspace, at(0));
        contender
    };
    (0..length).map(arrive).collect()
}

/// Passes the events of its only watch to `contender`. Returns whether there were any.
fn notify(contender: &mut Contender, keyspace: &Keyspace) -> bool {
    let Some(([keys], from)) = contender.watched() else { panic!("not one watch") };
    let page = keyspace.events(keys, from).unwrap();
    if !page.events.is_empty() {
        contender.notified(&keys.clone(), from, &page);
    }
    !page.events.is_empty()
}

#[test]
fn a_hand_over_of_a_permit_needs_few_reads() {
    const HAND_OVERS: usize = 60;
    for permits in [2, 17, 40] {
        let mut keyspace = Keyspace::default();
        let mut queue = semaphore_queue(&mut keyspace, permits, 200);
        let permits = permits as usize;
        let mut reads = 0;
        for round in 0..HAND_OVERS {
            let mut holder = queue.remove(round * 7 % permits);
            holder.release();
            run(&mut holder, &mut keyspace, at(0));
            let mut woken = 0;
            for (place, contender) in queue.iter_mut().enumerate() {
                woken += usize::from(notify(contender, &keyspace));
                reads += run(contender, &mut keyspace, at(0));
                assert_eq!(*contender.standing(at(0)) == Standing::Holding, place < permits);
            }
            assert!(woken <= 2 * permits, "{woken} waiters for {permits} permits were woken");
        }
        assert!(reads <= 2 * HAND_OVERS, "{reads} reads with {permits} permits");
    }
}

#[test]
fn a_counting_waiter_notices_the_loss_of_its_key() {
    let mut keyspace = Keyspace::default();
    let mut last = semaphore_queue(&mut keyspace, 2, 6).pop().unwrap();
    let lease = keyspace.leases().last().unwrap();
    keyspace.apply(Index(1), Command::Revoke(lease)).unwrap();
    notify(&mut last, &keyspace);
    run(&mut last, &mut keyspace, at(0));
    assert_eq!(last.standing(at(0)), &Standing::Retrying(RecipeError::KeyLost));
}

#[test]
fn the_page_of_another_watch_causes_a_read() {
    let mut keyspace = Keyspace::default();
    let mut last = semaphore_queue(&mut keyspace, 2, 6).pop().unwrap();
    let (_, from) = last.watched().unwrap();
    let other = KeyRange::key("b");
    last.notified(&other, from, &keyspace.events(&other, from).unwrap());
    assert!(matches!(last.poll(at(0)), Move::Read(_)));
}

#[test]
fn a_paused_waiter_queues_again_and_a_holder_ends() {
    let mut keyspace = Keyspace::default();
    let mut both = [(); 2].map(|()| Contender::new(Claim::lock("a")).unwrap());
    for now in [0, 20_000, 21_000] {
        both.iter_mut().for_each(|contender| _ = run(contender, &mut keyspace, at(now)));
    }
    let [holder, waiter] = &mut both;
    assert_eq!(holder.standing(at(21_000)), &Standing::Ended(RecipeError::LeaseLost));
    assert_eq!(waiter.standing(at(21_000)), &Standing::Retrying(RecipeError::LeaseLost));
    holder.release();
    run(holder, &mut keyspace, at(21_000));
    waiter.changed();
    run(waiter, &mut keyspace, at(21_000));
    assert_eq!(waiter.standing(at(21_000)), &Standing::Holding);
}

#[test]
fn a_failed_deletion_under_the_callers_lease_is_repeated() {
    let (mut keyspace, mut claim) = (Keyspace::default(), Claim::lock("a"));
    claim.lease = Some(LeaseId(7));
    keyspace.apply(Index(1), Command::Grant { id: claim.lease, ttl: Duration::from_secs(9) }).unwrap();
    let mut contender = Contender::new(claim).unwrap();
    run(&mut contender, &mut keyspace, at(0));
    contender.release();
    assert!(matches!(contender.poll(at(0)), Move::Write(_)));
    contender.written(Err(RecipeError::Unavailable(Error::Unknown(Cause::TimedOut))), at(0));
    assert_eq!([0, 1_000].map(|now| run(&mut contender, &mut keyspace, at(now))), [0, 1]);
    assert_eq!(keyspace.range(&Get::prefix("a/")).unwrap().count, 0);
}

#[test]
fn a_caller_waits_behind_another_number_of_permits() {
    let mut keyspace = Keyspace::default();
    let [_holder, mut wrong, mut right] = [3, 5, 3].map(|permits| {
        let mut contender = Contender::new(Claim::semaphore("a", permits)).unwrap();
        run(&mut contender, &mut keyspace, at(0));
        contender
    });
    assert_eq!(wrong.standing(at(0)), &Standing::Ended(RecipeError::PermitsDiffer { ours: 5, theirs: 3 }));
    assert_eq!(right.standing(at(0)), &Standing::Waiting);
    wrong.release();
    run(&mut wrong, &mut keyspace, at(0));
    right.changed();
    run(&mut right, &mut keyspace, at(0));
    assert_eq!(right.standing(at(0)), &Standing::Holding);
}

#[test]
fn a_failed_update_retains_the_key_and_replaces_no_later_one() {
    let unknown = RecipeError::Unavailable(Error::Unknown(Cause::TimedOut));
    for is_applied_first in [false, true] {
        let mut keyspace = Keyspace::default();
        let mut instance = Contender::new(Claim::registration("a", &Instance::new("a:1")).unwrap()).unwrap();
        run(&mut instance, &mut keyspace, at(0));
        let entry = instance.entry().unwrap().clone();
        instance.set_value("a:2".into());
        let Move::Write(delayed) = instance.poll(at(0)) else { panic!("no write") };
        instance.written(Err(unknown.clone()), at(0));
        assert_eq!(instance.standing(at(0)), &Standing::Retrying(unknown.clone()));
        assert_eq!(instance.poll(at(0)), Move::Wait(Some(at(250))));
        if is_applied_first {
            keyspace.apply(Index(1), delayed.clone()).unwrap();
        }

        instance.set_value(entry.value().into());
        assert_eq!(instance.standing(at(0)), &Standing::Holding, "the new update has not failed");
        assert!(!instance.is_published());
        run(&mut instance, &mut keyspace, at(60_000));
        assert!(instance.is_published());
        keyspace.apply(Index(1), delayed).unwrap();
        assert_eq!(keyspace.get(entry.key()).unwrap().value(), entry.value());
    }
}
