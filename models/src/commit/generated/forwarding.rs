//! The tables of request forwarding, judged by what their owners rely on.

use std::collections::{BTreeMap, BTreeSet};

use quorate::id::NodeId;
use quorate::internal::on_raft::{Attempt, Deduplicator, Expiry, Forwarder, PendingRequest, Target};
use quorate::raft::Term;
use quorate::time::Time;

use super::process::TICK;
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

#[derive(Debug)]
struct Waiting {
    pending: PendingRequest<u32>,
    /// The attempt that a leader may have run.
    sent: Option<Sent>,
}

#[derive(Clone, Copy, Debug)]
struct Sent {
    attempt: Attempt,
    is_remote: bool,
    deadline: Time,
    /// The ticks at which a later leader was known, and those after them.
    late_ticks: u32,
}

impl Waiting {
    /// The attempt whose reply the origin must wait for. It may repeat a read at a later leader.
    fn binding(&self) -> Option<Sent> {
        self.sent.filter(|sent| self.pending.is_write || sent.late_ticks == 0)
    }
}

struct Origin {
    forwarder: Forwarder<u32>,
    waiting: BTreeMap<u32, Waiting>,
    /// Whether a leader may have declined an attempt since the last tick.
    may_pause: bool,
    attempts: Vec<Attempt>,
    requests: u32,
    target: Target,
    now: Time,
}

fn run_forwarder(run: &mut Run) {
    let mut dice = run.dice();
    let mut origin = Origin {
        forwarder: Forwarder::new(ME, RUN),
        waiting: BTreeMap::new(),
        may_pause: false,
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
            10..18 => origin.send(),
            18..30 => origin.reply(&mut dice),
            30..37 => origin.tick(&mut dice),
            37 | 38 => {
                origin.target =
                    Target { leader: NodeId(dice.below(3) + 1), term: Term(origin.target.term.0 + 1) }
            }
            _ => {
                let withdrawn = origin.forwarder.withdraw().map(|request| origin.end(request));
                assert!(withdrawn.is_none_or(|it| it.binding().is_none()), "a withdrawn request has not run");
            }
        }
        assert_eq!(origin.forwarder.pending(), origin.waiting.len(), "the number of requests");
        if origin.forwarder.is_window_full() {
            run.reach("the window of attempts is full");
        }
    }
}

impl Origin {
    fn end(&mut self, request: u32) -> Waiting {
        self.waiting.remove(&request).expect("a request ends once")
    }

    fn fills_window(&self, counts: fn(&Waiting) -> bool) -> bool {
        let sizes = Vec::from_iter(self.waiting.values().filter(|it| counts(it)).map(|it| it.pending.bytes));
        sizes.len() >= WINDOW || sizes.iter().sum::<usize>() >= WINDOW_BYTES
    }

    fn submit(&mut self, bytes: usize, dice: &mut Dice) {
        self.requests += 1;
        let deadline = self.now.after(TICK * dice.roll(1..=15));
        let pending = PendingRequest { request: self.requests, is_write: dice.one_in(2), bytes, deadline };
        self.waiting.insert(self.requests, Waiting { pending: pending.clone(), sent: None });
        self.forwarder.submit(pending);
    }

    fn send(&mut self) {
        let is_remote = self.target.leader != ME;
        while let Some((attempt, &PendingRequest { request, deadline, .. })) =
            self.forwarder.next_attempt(self.target)
        {
            assert!(!is_remote || !self.fills_window(|it| it.binding().is_some()), "the window holds");
            let is_new = self.attempts.last().is_none_or(|last| last.number < attempt.number);
            assert!(is_new && attempt.term == self.target.term, "the leader can admit {attempt:?}");
            self.attempts.push(attempt);
            let waiting = self.waiting.get_mut(&request).expect("an ended request is never sent");
            assert!(waiting.binding().is_none(), "{waiting:?} may run twice");
            waiting.sent = Some(Sent { attempt, is_remote, deadline, late_ticks: 0 });
        }
        let may_wait = self.may_pause || (is_remote && self.fills_window(|it| it.sent.is_some()));
        assert!(
            may_wait || self.waiting.values().all(|it| it.binding().is_some()),
            "no request waits in vain"
        );
    }

    /// A reply to a recent attempt, or to the one with its number of an earlier run.
    fn reply(&mut self, dice: &mut Dice) {
        let Some(mut attempt) = dice.recent(&self.attempts, 6) else { return };
        attempt.run -= u64::from(dice.one_in(6));
        let found = self.waiting.values_mut().find(|it| it.sent.is_some_and(|sent| sent.attempt == attempt));
        let (ended, must_end) = match dice.roll(0..=3) {
            0 if attempt.run == RUN => {
                let deadline = self.now.after(TICK * dice.roll(1..=15));
                self.forwarder.set_deadline(attempt, deadline);
                return found.into_iter().flat_map(|it| &mut it.sent).for_each(|it| it.deadline = deadline);
            }
            1 => (self.forwarder.interrupted(attempt), found.as_ref().is_some_and(|it| it.pending.is_write)),
            2 => {
                self.forwarder.declined(attempt);
                (None, false)
            }
            _ => (self.forwarder.answered(attempt), found.as_ref().is_some_and(|it| it.binding().is_some())),
        };
        if let Some(request) = ended {
            assert_eq!(
                self.end(request).sent.map(|it| it.attempt),
                Some(attempt),
                "a reply ends its own request"
            );
        } else if let Some(waiting) = found {
            assert!(!must_end, "its reply ends {waiting:?}");
            waiting.sent = None;
            self.may_pause = true;
        }
    }

    fn tick(&mut self, dice: &mut Dice) {
        self.now = self.now.after(TICK);
        self.may_pause = false;
        let target = (!dice.one_in(6)).then_some(self.target);
        for sent in self.waiting.values_mut().flat_map(|it| &mut it.sent).filter(|it| it.is_remote) {
            sent.late_ticks +=
                u32::from(sent.late_ticks > 0 || target.is_some_and(|it| it.term > sent.attempt.term));
        }
        for (request, expiry) in self.forwarder.tick(target, self.now) {
            let ended = self.end(request);
            let is_true = match expiry {
                Expiry::Unsent => ended.binding().is_none() && self.now >= ended.pending.deadline,
                // A leader that has retired needs some time for its last replies.
                Expiry::Unanswered => ended
                    .sent
                    .is_some_and(|it| it.is_remote && (self.now >= it.deadline || it.late_ticks > 2)),
            };
            assert!(is_true, "{expiry:?} at {:?} is false for {ended:?}", self.now);
        }
        for waiting in self.waiting.values() {
            let has_time = waiting
                .binding()
                .map_or(self.now < waiting.pending.deadline, |it| !it.is_remote || self.now < it.deadline);
            assert!(has_time, "{waiting:?} ends by its deadline");
        }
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
        let leads = led > 0 && attempt.term == Term(led);
        if deduplicator.admit(NodeId(from), attempt) {
            assert!(leads && admitted.insert(key(attempt.number)), "{attempt:?} may run twice");
        } else {
            assert!(!leads || !is_new, "{attempt:?} is new and in order, so it is admitted");
        }
    }
}

/// Only a forwarder constructs an attempt, so this one is decoded.
fn new_attempt(run: u64, number: u64, term: Term) -> Attempt {
    let bytes = postcard::to_vec(&(run, number, term)).expect("it encodes");
    postcard::from_bytes(&bytes).expect("it decodes")
}
