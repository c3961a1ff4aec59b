//! The tables of forwarding alone, with full windows, changing leaders, and replies that are late or of another run.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::NodeId;
use quorate::internal::on_raft::{Attempt, Deduplicator, Expiry, Forwarder, PendingRequest, Target};
use quorate::raft::Term;
use quorate::time::Time;

use super::graphs::NODES;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

pub(super) const GENERATOR: Generator =
    Generator { claim: "the tables of forwarding agree with their references", must_reach: &[FULL], run };

const FULL: &str = "the window of a forwarder is full";
const ME: NodeId = NODES[0];
const RUN: u64 = 7;
const TICK: Duration = Duration::from_millis(100);

struct Request {
    pending: PendingRequest<u32>,
    /// The number of its current attempt, with the leader and the deadline of that attempt.
    flight: Option<(u64, Target, Time)>,
}

struct World {
    random: Dice,
    forwarder: Forwarder<u32>,
    /// By the order of their submission.
    requests: BTreeMap<u32, Request>,
    submissions: u32,
    attempts: Vec<Attempt>,
    target: Target,
    declining: Option<Target>,
    now: Time,
}

fn run(run: &mut Run) {
    let mut world = World {
        random: run.dice(),
        forwarder: Forwarder::new(ME, RUN),
        requests: BTreeMap::new(),
        submissions: 0,
        attempts: Vec::new(),
        target: Target { leader: NODES[1], term: Term(1) },
        declining: None,
        now: Time::ZERO,
    };
    for _ in 0..400 {
        run.count_events(1);
        world.next_move();
        assert_eq!(world.forwarder.pending(), world.requests.len(), "the requests without a reply");
        assert_eq!(world.forwarder.is_window_full(), world.is_full(), "whether the window is full");
        if world.is_full() {
            run.reach(FULL);
        }
    }
    // The owner answers its own attempts. All others end by their deadline.
    world.tick(100 * TICK);
    for attempt in world.attempts.clone() {
        world.forwarder.answered(attempt);
    }
    assert!(world.forwarder.pending() == 0 && !world.forwarder.is_window_full(), "nothing must remain");
    deduplicate(&world.attempts, &mut world.random);
}

impl World {
    fn is_full(&self) -> bool {
        let flying = || self.requests.values().filter(|request| request.flight.is_some());
        flying().count() >= 256 || flying().map(|request| request.pending.bytes).sum::<usize>() >= 4 << 20
    }

    fn first_queued(&self) -> Option<u32> {
        self.requests.iter().find(|(_, request)| request.flight.is_none()).map(|(id, _)| *id)
    }

    fn next_move(&mut self) {
        match self.random.index(100) {
            0 if self.random.one_in(8) => {
                (0..258).for_each(|_| self.submit(0));
                (0..258).for_each(|_| self.attempt());
            }
            0..25 => {
                let bytes = self.random.pick(&[0, 1, 1 << 20, 1 << 20]);
                self.submit(bytes);
            }
            25..55 => self.attempt(),
            55..75 => self.reply(),
            75..78 => {
                let expected = self.first_queued().inspect(|id| _ = self.requests.remove(id));
                assert_eq!(self.forwarder.withdraw(), expected, "the oldest request without an attempt");
            }
            78..81 => {
                self.target = Target { leader: self.random.pick(&NODES), term: Term(self.target.term.0 + 1) }
            }
            _ => self.tick(TICK),
        }
    }

    fn submit(&mut self, bytes: usize) {
        self.submissions += 1;
        let deadline = self.now.after(TICK * self.random.pick(&[3, 12]));
        let pending =
            PendingRequest { request: self.submissions, is_write: self.random.one_in(2), bytes, deadline };
        self.forwarder.submit(pending.clone());
        self.requests.insert(self.submissions, Request { pending, flight: None });
    }

    fn attempt(&mut self) {
        let may_leave = self.declining != Some(self.target) && (self.target.leader == ME || !self.is_full());
        let expected = self.first_queued().filter(|_| may_leave);
        let found =
            self.forwarder.next_attempt(self.target).map(|(attempt, pending)| (attempt, pending.request));
        assert_eq!(found.map(|(_, id)| id), expected, "the request that leaves next");
        let Some((attempt, id)) = found else { return };
        self.attempts.push(attempt);
        let expected = (RUN, self.attempts.len() as u64, self.target.term);
        assert_eq!((attempt.run, attempt.number, attempt.term), expected, "the name of an attempt");
        let request = self.requests.get_mut(&id).unwrap();
        let mut deadline = request.pending.deadline;
        if self.random.one_in(2) {
            deadline = self.now.after(12 * TICK);
            self.forwarder.set_deadline(attempt, deadline);
        }
        request.flight = Some((attempt.number, self.target, deadline));
    }

    fn reply(&mut self) {
        let Some(mut attempt) = self.random.recent(&self.attempts, 6) else { return };
        attempt.run += u64::from(self.random.one_in(5));
        let is_meant =
            |request: &&mut Request| request.flight.is_some_and(|(number, ..)| number == attempt.number);
        let request = self.requests.values_mut().find(is_meant).filter(|_| attempt.run == RUN);
        let is_write = request.as_ref().is_some_and(|request| request.pending.is_write);
        let (found, is_final) = match self.random.index(3) {
            0 => (self.forwarder.answered(attempt), true),
            1 => (self.forwarder.interrupted(attempt), is_write),
            _ => {
                self.forwarder.declined(attempt);
                (None, false)
            }
        };
        let expected = request.as_ref().map(|request| request.pending.request).filter(|_| is_final);
        assert_eq!(found, expected, "the request that {attempt:?} ends");
        if let Some(id) = expected {
            self.requests.remove(&id);
        } else if let Some(request) = request {
            self.declining = request.flight.take().map(|(_, target, _)| target);
        }
    }

    fn tick(&mut self, time: Duration) {
        self.now = self.now.after(time);
        self.declining = None;
        let known = Some(self.target).filter(|_| !self.random.one_in(8));
        let mut expected = Vec::new();
        for (id, request) in &mut self.requests {
            if let Some((_, target, deadline)) =
                request.flight.as_mut().filter(|flight| flight.1.leader != ME)
            {
                let is_replaced = known.is_some_and(|known| known.term > target.term);
                if is_replaced && !request.pending.is_write {
                    request.flight = None;
                } else if *deadline <= self.now {
                    expected.push((*id, Expiry::Unanswered));
                } else if is_replaced {
                    *deadline = self.now.after(5 * TICK).min(*deadline);
                }
            }
            if request.flight.is_none() && request.pending.deadline <= self.now {
                expected.push((*id, Expiry::Unsent));
            }
        }
        let mut found = self.forwarder.tick(known, self.now);
        found.sort_by_key(|(id, _)| *id);
        assert_eq!(found, expected, "the requests whose time is over");
        expected.iter().for_each(|(id, _)| _ = self.requests.remove(id));
    }
}

/// A leader admits an attempt of its own term, unless it has admitted the same or a later one of that run.
fn deduplicate(attempts: &[Attempt], random: &mut Dice) {
    let Some(mut attempt) = attempts.first().copied() else { return };
    let mut deduplicator = Deduplicator::default();
    let mut led = None;
    let mut admitted: Vec<(NodeId, Attempt)> = Vec::new();
    for _ in 0..200 {
        if random.one_in(12) {
            let term = Term(led.map_or(1, |term: Term| term.0 + random.below(2)));
            deduplicator.lead(term);
            led = Some(term);
        }
        let from = random.pick(&NODES);
        attempt.run = random.below(2);
        attempt.number = 1 + random.below(6);
        attempt.term = Term(led.map_or(1, |term| term.0) + random.pick(&[0, 1, 1, 1, 1, 2]) - 1);
        let is_overtaken = admitted.iter().any(|(node, other)| {
            (*node, other.run, other.term) == (from, attempt.run, attempt.term)
                && other.number >= attempt.number
        });
        let is_new = led == Some(attempt.term) && !is_overtaken;
        assert_eq!(deduplicator.admit(from, attempt), is_new, "whether {attempt:?} of {from} is new");
        admitted.extend(is_new.then_some((from, attempt)));
    }
}
