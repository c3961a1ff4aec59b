//! The tables of request forwarding, against flat lists.

use std::collections::BTreeSet;

use quorate::id::NodeId;
use quorate::internal::on_raft::{Attempt, Deduplicator, Expiry, Forwarder, PendingRequest, Target};
use quorate::raft::Term;
use quorate::time::Time;

use super::process::{SECOND, TICK};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ME: NodeId = NodeId(1);
const RUN: u64 = 7;
const WINDOW: usize = 256;
const WINDOW_BYTES: usize = 4 << 20;

pub(super) const WINDOWS: Generator = Generator {
    claim: "a forwarded write is repeated only after it was declined, within a window",
    must_reach: &["the window of attempts is full"],
    run: run_forwarder,
};

pub(super) const DUPLICATES: Generator =
    Generator { claim: "a leader admits each attempt at most once", must_reach: &[], run: run_deduplicator };

/// A request, and its current attempt with the leader and the deadline of that attempt.
type Waiting = (PendingRequest<u32>, Option<(Attempt, Target, Time)>);

struct Origin {
    forwarder: Forwarder<u32>,
    /// In the order of their submission.
    waiting: Vec<Waiting>,
    declining: Option<Target>,
    attempts: Vec<Attempt>,
    requests: u32,
    target: Target,
    now: Time,
}

fn run_forwarder(run: &mut Run) {
    let mut dice = run.dice();
    let mut origin = Origin {
        forwarder: Forwarder::new(ME, RUN),
        waiting: Vec::new(),
        declining: None,
        attempts: Vec::new(),
        requests: 0,
        target: Target { leader: NodeId(2), term: Term(1) },
        now: Time::ZERO,
    };
    let has_large_requests = dice.one_in(2);
    for _ in 0..300 {
        run.count_events(1);
        match dice.roll(0..=39) {
            0..10 => {
                let count = if dice.one_in(40) { WINDOW + 2 } else { 1 };
                let bytes = if has_large_requests { dice.pick(&[0, WINDOW_BYTES / 4]) } else { 1 };
                (0..count).for_each(|_| origin.submit(bytes, &mut dice));
            }
            10..18 => while origin.send() {},
            18..30 => origin.reply(&mut dice),
            30..37 => origin.tick(&mut dice),
            37 | 38 => {
                origin.target =
                    Target { leader: NodeId(dice.below(3) + 1), term: Term(origin.target.term.0 + 1) }
            }
            _ => {
                let oldest = origin.waiting.iter().position(|(_, flight)| flight.is_none());
                let expected = oldest.map(|at| origin.waiting.remove(at).0.request);
                assert_eq!(origin.forwarder.withdraw(), expected, "the oldest request without an attempt");
            }
        }
        assert_eq!(origin.forwarder.pending(), origin.waiting.len(), "the number of requests");
        assert_eq!(origin.forwarder.is_window_full(), origin.is_window_full(), "whether the window is full");
        if origin.is_window_full() {
            run.reach("the window of attempts is full");
        }
    }
}

impl Origin {
    fn is_window_full(&self) -> bool {
        let sizes = Vec::from_iter(
            self.waiting.iter().filter(|(_, flight)| flight.is_some()).map(|(it, _)| it.bytes),
        );
        sizes.len() >= WINDOW || sizes.iter().sum::<usize>() >= WINDOW_BYTES
    }

    fn submit(&mut self, bytes: usize, dice: &mut Dice) {
        self.requests += 1;
        let deadline = self.now.after(TICK * dice.roll(1..=15));
        let pending = PendingRequest { request: self.requests, is_write: dice.one_in(2), bytes, deadline };
        self.waiting.push((pending.clone(), None));
        self.forwarder.submit(pending);
    }

    fn send(&mut self) -> bool {
        let target = self.target;
        let may_send = self.declining != Some(target) && (target.leader == ME || !self.is_window_full());
        let expected = self.waiting.iter_mut().find(|(_, flight)| flight.is_none() && may_send).map(
            |(pending, flight)| {
                let attempt = new_attempt(RUN, self.attempts.len() as u64 + 1, target.term);
                *flight = Some((attempt, target, pending.deadline));
                (attempt, &*pending)
            },
        );
        assert_eq!(self.forwarder.next_attempt(target), expected, "the next attempt");
        self.attempts.extend(expected.map(|(attempt, _)| attempt));
        expected.is_some()
    }

    /// A reply to a recent attempt, or to the one with its number of an earlier run.
    fn reply(&mut self, dice: &mut Dice) {
        let Some(mut attempt) = dice.recent(&self.attempts, 6) else { return };
        attempt.run -= u64::from(dice.one_in(6));
        let found = self.waiting.iter().position(|(_, flight)| flight.is_some_and(|(it, ..)| it == attempt));
        let is_write = found.is_some_and(|at| self.waiting[at].0.is_write);
        let (returned, ends) = match dice.roll(0..=3) {
            0 if attempt.run == RUN => {
                let deadline = self.now.after(TICK * dice.roll(1..=15));
                self.forwarder.set_deadline(attempt, deadline);
                return found.into_iter().for_each(|at| self.waiting[at].1.as_mut().unwrap().2 = deadline);
            }
            1 => (self.forwarder.interrupted(attempt), is_write),
            2 => {
                self.forwarder.declined(attempt);
                (None, false)
            }
            _ => (self.forwarder.answered(attempt), true),
        };
        let ended = found.filter(|_| ends).map(|at| self.waiting.remove(at).0.request);
        assert_eq!(returned, ended, "the request that a reply to {attempt:?} ends");
        if let Some(at) = found.filter(|_| !ends) {
            self.declining = self.waiting[at].1.take().map(|(_, target, _)| target);
        }
    }

    fn tick(&mut self, dice: &mut Dice) {
        self.now = self.now.after(TICK);
        self.declining = None;
        let now = self.now;
        let target = (!dice.one_in(6)).then_some(self.target);
        let mut expected = Vec::new();
        self.waiting.retain_mut(|(pending, flight)| {
            if let Some((attempt, _, deadline)) = flight.as_mut().filter(|(_, it, _)| it.leader != ME)
                && target.is_some_and(|it| it.term > attempt.term)
            {
                *deadline = now.after(SECOND / 2).min(*deadline);
                flight.take_if(|_| !pending.is_write);
            }
            let expiry = match *flight {
                None => (now >= pending.deadline).then_some(Expiry::Unsent),
                Some((_, it, deadline)) => (it.leader != ME && now >= deadline).then_some(Expiry::Unanswered),
            };
            expected.extend(expiry.map(|expiry| (pending.request, expiry)));
            expiry.is_none()
        });
        let mut expired = self.forwarder.tick(target, now);
        expired.sort_by_key(|(request, _)| *request);
        assert_eq!(expired, expected, "the requests whose time is over");
    }
}

fn run_deduplicator(run: &mut Run) {
    let mut dice = run.dice();
    let mut deduplicator = Deduplicator::default();
    let mut led = 0;
    let mut admitted = BTreeSet::new();
    for _ in 0..200 {
        run.count_events(1);
        if dice.one_in(15) {
            led += if led == 0 { 1 } else { dice.below(2) };
            deduplicator.lead(Term(led));
        }
        let from = dice.below(2);
        let term = Term((led + dice.below(3)).saturating_sub(1));
        let attempt = new_attempt(dice.below(2), 1 + dice.below(8), term);
        let key = |number| (attempt.term, from, attempt.run, number);
        let is_new = admitted.range(key(attempt.number)..=key(u64::MAX)).next().is_none();
        let expected = led > 0 && attempt.term == Term(led) && is_new;
        assert_eq!(deduplicator.admit(NodeId(from), attempt), expected, "whether {attempt:?} is admitted");
        admitted.extend(expected.then_some(key(attempt.number)));
    }
}

/// Only a forwarder constructs an attempt, so this one is decoded.
fn new_attempt(run: u64, number: u64, term: Term) -> Attempt {
    let bytes = postcard::to_extend(&(run, number, term), Vec::new()).expect("it encodes");
    postcard::from_bytes(&bytes).expect("it decodes")
}
