//! The bulkhead, and the buffer between a producer and a consumer.

use std::time::Duration;

use quorate::resilience::backpressure::{Buffer, Overflow, Pushed};
use quorate::resilience::bulkhead::{Admission, Bulkhead, Config, Event, Full};
use quorate::resilience::{FinishError, Token};

use super::draws::at;
use super::{Dice, Generator, Run, record, repeat};

const TICK: Duration = Duration::from_millis(1);
const STEPS: u32 = 200;
const MAX_WAIT_TICKS: u32 = 9;

const STEPPED_BACK: &str = "the clock goes back while several calls wait";

pub(super) const BULKHEADS: Generator = Generator {
    claim: "a bulkhead serves calls in order, ends each wait on time, and loses no place",
    must_reach: &[STEPPED_BACK],
    run: |run| repeat(run, 20, STEPS, compare_bulkhead),
};

pub(super) const BUFFERS: Generator = Generator {
    claim: "a buffer delivers or returns each item, as its overflow says",
    must_reach: &[],
    run: |run| repeat(run, 8, STEPS, compare_buffer),
};

struct Waiter {
    token: Token,
    /// The lowest reading of the clock since its arrival.
    since: Duration,
    max_wait: Duration,
}

/// A bulkhead, and the calls that it must have.
struct Compared {
    bulkhead: Bulkhead,
    config: Config,
    running: Vec<Token>,
    waiting: Vec<Waiter>,
    now: Duration,
}

fn compare_bulkhead(dice: &mut Dice, run: &mut Run) {
    let config = Config { max_calls: dice.roll(1..=4), max_waiting: dice.roll(0..=5) };
    let bulkhead = Bulkhead::new(config).unwrap();
    let mut both = Compared { bulkhead, config, running: Vec::new(), waiting: Vec::new(), now: TICK * 2000 };
    // Some of these tokens have ended.
    let mut issued = Vec::new();
    for _ in 0..STEPS {
        match dice.roll(0..=19) {
            0..7 => issued.extend(both.acquire(TICK * dice.roll(0..=MAX_WAIT_TICKS))),
            7..9 => dice.try_pick(&both.running).into_iter().for_each(|token| both.finish(token)),
            9..11 => dice.recent(&issued, 8).into_iter().for_each(|token| both.finish(token)),
            11 => both.finish_foreign(),
            12..15 => both.now += TICK * dice.roll(1..=3),
            15 => {
                both.now -= TICK * dice.roll(1..=6);
                if both.waiting.len() > 1 {
                    run.reach(STEPPED_BACK);
                }
            }
            _ => while both.poll() {},
        }
        both.compare_counts();
    }

    while both.poll() {}
    both.now += TICK * MAX_WAIT_TICKS;
    while both.poll() {}
    both.running.clone().into_iter().for_each(|token| both.finish(token));
    let Compared { bulkhead, .. } = &both;
    assert_eq!((bulkhead.running(), bulkhead.waiting(), bulkhead.next_due()), (0, 0, None), "idle again");
}

impl Compared {
    const fn has_place(&self) -> bool {
        self.running.len() < self.config.max_calls as usize
    }

    fn observe_clock(&mut self) {
        self.waiting.iter_mut().for_each(|waiter| waiter.since = waiter.since.min(self.now));
    }

    fn acquire(&mut self, max_wait: Duration) -> Option<Token> {
        let may_run = self.waiting.is_empty() && self.has_place();
        let may_wait = !max_wait.is_zero() && self.waiting.len() < self.config.max_waiting as usize;
        match self.bulkhead.acquire(max_wait, at(self.now)) {
            Ok(Admission::Running(token)) if may_run => {
                self.running.push(token.clone());
                Some(token)
            }
            Ok(Admission::Waiting(token)) if !may_run && may_wait => {
                self.observe_clock();
                self.waiting.push(Waiter { token: token.clone(), since: self.now, max_wait });
                Some(token)
            }
            Err(Full) if !may_run && !may_wait => None,
            other => panic!("{other:?}, but may run: {may_run}, may wait: {may_wait}"),
        }
    }

    fn finish(&mut self, token: Token) {
        let before = self.running.len() + self.waiting.len();
        self.running.retain(|other| *other != token);
        self.waiting.retain(|waiter| waiter.token != token);
        let was_outstanding = self.running.len() + self.waiting.len() < before;
        assert_eq!(
            self.bulkhead.finish(token),
            if was_outstanding { Ok(()) } else { Err(FinishError::Ended) }
        );
    }

    /// Ends the token that a copy of the bulkhead issues next.
    fn finish_foreign(&mut self) {
        if let Ok(Admission::Running(token) | Admission::Waiting(token)) =
            self.bulkhead.clone().acquire(TICK, at(self.now))
        {
            assert_eq!(self.bulkhead.finish(token), Err(FinishError::Unknown));
        }
    }

    /// Returns whether a wait has ended.
    fn poll(&mut self) -> bool {
        self.observe_clock();
        let overdue = self.earliest_timeout().filter(|(due, _)| *due <= self.now);
        let expected = match overdue {
            Some((_, position)) => Some(Event::TimedOut(self.waiting.remove(position).token)),
            None if self.has_place() && !self.waiting.is_empty() => {
                let token = self.waiting.remove(0).token;
                self.running.push(token.clone());
                Some(Event::Started(token))
            }
            None => None,
        };
        assert_eq!(self.bulkhead.poll(at(self.now)), expected);
        expected.is_some()
    }

    /// Its time, and the position of its call.
    fn earliest_timeout(&self) -> Option<(Duration, usize)> {
        self.waiting.iter().map(|waiter| waiter.since + waiter.max_wait).zip(0..).min()
    }

    fn compare_counts(&self) {
        let Self { bulkhead, running, waiting, .. } = self;
        assert_eq!((bulkhead.running(), bulkhead.waiting()), (running.len(), waiting.len()));
        assert_eq!(bulkhead.next_due(), self.earliest_timeout().map(|(due, _)| at(due)));
    }
}

fn compare_buffer(dice: &mut Dice, _: &mut Run) {
    let max_items = 1 + dice.index(4);
    let overflow =
        dice.pick(&[Overflow::Block, Overflow::DropOldest, Overflow::DropNewest, Overflow::Refuse]);
    record(&overflow);
    let mut buffer = Buffer::new(max_items, overflow).unwrap();
    let mut items = Vec::new();
    for item in 0..STEPS {
        if dice.one_in(2) {
            items.push(item);
            let expected = match overflow {
                _ if items.len() <= max_items => Pushed::Stored,
                Overflow::DropOldest => Pushed::Dropped(items.remove(0)),
                Overflow::DropNewest => Pushed::Dropped(items.remove(max_items)),
                Overflow::Block => Pushed::Blocked(items.remove(max_items)),
                Overflow::Refuse => Pushed::Refused(items.remove(max_items)),
            };
            assert_eq!(buffer.push(item), expected);
        } else {
            assert_eq!(buffer.pop(), (!items.is_empty()).then(|| items.remove(0)));
        }
        assert_eq!(buffer.room(), max_items - items.len());
    }
}
