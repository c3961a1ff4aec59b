//! Calls that share a lease of the caller, as pure contenders.

use std::time::Duration;

use quorate::coordination::RecipeError;
use quorate::coordination::keyspace::{Command, Keyspace, KeyspaceLimits, LeaseId, Put, Revision};
use quorate::coordination::locks::{Claim, Contender, Move, Standing};
use quorate::raft::Index;
use quorate::replicated::{Cause, Error, StateMachine};

use crate::contender::{at, run};

const LEASE: LeaseId = LeaseId(7);

/// A lock with a holder.
struct Fixture {
    keyspace: Keyspace,
    holder: Contender,
    level: u32,
    now_ms: u64,
}

impl Fixture {
    fn new(level: u32) -> Self {
        Self::limited(level, 3)
    }

    fn limited(level: u32, max_txn_ops: u32) -> Self {
        let mut keyspace = Keyspace::default();
        let mut limits = KeyspaceLimits::default();
        limits.max_txn_ops = max_txn_ops;
        keyspace.apply(Index(1), Command::SetLimits(limits)).unwrap();
        keyspace.apply(Index(1), Command::Grant { id: Some(LEASE), ttl: Duration::from_secs(60) }).unwrap();
        let mut holder = Contender::new(Claim::lock("a")).unwrap();
        run(&mut holder, &mut keyspace, at(0));
        assert_eq!(holder.standing(at(0)), &Standing::Holding);
        Self { keyspace, holder, level, now_ms: 0 }
    }

    fn new_call(&self) -> Contender {
        let mut claim = Claim::lock("a");
        claim.lease = Some(LEASE);
        claim.level = self.level;
        Contender::new(claim).unwrap()
    }

    fn call(&mut self) -> Contender {
        let mut call = self.new_call();
        self.run(&mut [&mut call]);
        call
    }

    /// Runs these calls for a second. The nodes of all others are dead or paused.
    fn run(&mut self, calls: &mut [&mut Contender]) {
        for _ in 0..10 {
            self.now_ms += 100;
            for call in &mut *calls {
                call.changed();
                run(call, &mut self.keyspace, at(self.now_ms));
            }
        }
    }

    fn cancel(&mut self, call: &mut Contender) {
        call.release();
        self.run(&mut [call]);
        assert_eq!(call.poll(at(self.now_ms)), Move::Done(Ok(())));
    }

    fn unlock(&mut self) {
        self.holder.release();
        run(&mut self.holder, &mut self.keyspace, at(self.now_ms));
    }

    fn place(&self) -> Option<Revision> {
        self.keyspace.get(b"a/7").map(|entry| entry.create_revision())
    }

    fn holds(&self, call: &mut Contender) -> bool {
        call.standing(at(self.now_ms)) == &Standing::Holding
    }
}

#[test]
fn a_cancelled_call_leaves_the_place_to_one_that_waits() {
    for cancelled in 0..3 {
        let mut it = Fixture::new(2);
        let mut calls = [(); 3].map(|()| it.new_call());
        (1..=3).for_each(|count| it.run(&mut Vec::from_iter(&mut calls[..count])));
        let place = it.place();
        calls[cancelled].release();
        it.run(&mut calls.each_mut());
        assert_eq!(calls[cancelled].poll(at(it.now_ms)), Move::Done(Ok(())));
        it.unlock();
        it.run(&mut calls.each_mut());
        assert_eq!(it.place(), place);
        assert_eq!(calls.each_mut().map(|call| it.holds(call)), [0, 1, 2].map(|call| call != cancelled));
    }
}

#[test]
fn any_cancelled_call_deletes_the_key_of_dead_ones() {
    for cancelled in 0..3 {
        let mut it = Fixture::new(2);
        let mut calls = [(); 3].map(|()| it.call());
        it.cancel(&mut calls[cancelled]);
        assert_eq!(it.place(), None);
    }
}

#[test]
fn a_key_that_reaches_the_front_during_the_question_remains() {
    let mut it = Fixture::new(2);
    let [mut first, mut second] = [(); 2].map(|()| it.call());
    first.release();
    run(&mut first, &mut it.keyspace, at(it.now_ms));
    it.unlock();
    it.run(&mut [&mut second]);
    it.cancel(&mut first);
    assert!(it.holds(&mut second) && it.place().is_some());
}

#[test]
fn the_repetition_of_a_dead_call_is_cancelled_without_a_pause() {
    let mut it = Fixture::new(2);
    let [_, mut second] = [(); 2].map(|()| it.call());
    second.release();
    run(&mut second, &mut it.keyspace, at(it.now_ms));
    assert_eq!(it.place(), None);
}

#[test]
fn waiting_calls_come_to_rest() {
    let mut it = Fixture::new(2);
    let mut calls = [(); 4].map(|()| it.call());
    it.run(&mut calls.each_mut());
    let revision = it.keyspace.revision();
    it.run(&mut calls.each_mut());
    assert_eq!(it.keyspace.revision(), revision);
}

#[test]
fn below_level_2_an_earlier_call_leaves_the_key() {
    // The later call may run at an older node, which answers no question.
    let mut it = Fixture::new(1);
    let [mut first, _] = [(); 2].map(|()| it.call());
    it.cancel(&mut first);
    assert!(it.place().is_some());
}

#[test]
fn a_call_that_failed_after_its_write_leaves_no_waiting_key() {
    let mut it = Fixture::new(2);
    let mut call = it.new_call();
    let Move::Write(entry) = call.poll(at(0)) else { panic!("no write") };
    it.keyspace.apply(Index(1), entry).unwrap();
    call.written(Err(RecipeError::Unavailable(Error::Unknown(Cause::TimedOut))), at(0));
    assert!(it.place().is_some());
    it.cancel(&mut call);
    assert_eq!(it.place(), None);
}

#[test]
fn one_condition_in_a_transaction_suffices_at_each_level() {
    for level in [0, 2] {
        let mut it = Fixture::limited(level, 1);
        it.holder.set_value(b"new".into());
        run(&mut it.holder, &mut it.keyspace, at(0));
        assert!(it.holder.is_published());
        let [mut first, mut second] = [(); 2].map(|()| it.call());
        it.cancel(&mut second);
        it.unlock();
        let mut third = it.call();
        assert!(it.holds(&mut third));
        it.cancel(&mut first);
        assert!(it.place().is_some());
    }
}

#[test]
fn a_key_that_loses_its_lease_at_the_front_is_not_granted() {
    let mut it = Fixture::new(2);
    let mut call = it.call();
    it.unlock();
    call.changed();
    let Move::Read(get) = call.poll(at(it.now_ms)) else { panic!("no read") };
    call.read(Ok(it.keyspace.range(&get).unwrap()), at(it.now_ms));
    it.keyspace.apply(Index(1), Put::new("a/7", "").into()).unwrap();
    it.run(&mut [&mut call]);
    assert_eq!(call.standing(at(it.now_ms)), &Standing::Ended(RecipeError::KeyLost));
}
