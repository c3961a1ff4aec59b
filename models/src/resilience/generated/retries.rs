//! Retries and hedges, their budget, and deadlines.

use std::time::Duration;

use quorate::internal::resilience::{count_refusal, forbid_retries, report_outage, set_alternative};
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::resilience::retry::{Attempt, Budget, Call, Class, Config, End, Next, Report};
use quorate::resilience::{Backoff, Deadline, JITTER_STEPS, Outcome, Ratio};
use quorate::time::Delay;

use super::draws::at;
use super::reference::retry::RetryModel;
use super::{Dice, Generator, Run, record, repeat};

const TICK: Duration = Duration::from_millis(50);
const STEPS: u32 = 40;

const HEDGED: &str = "a call is hedged";
const EXHAUSTED: &str = "a call uses up its retries";
const ENFORCED: &str = "a call is repeated after two servers have enforced a quota";

pub(super) const CALLS: Generator = Generator {
    claim: "each attempt begins as in the reference, and a call ends by its deadline",
    must_reach: &[HEDGED, EXHAUSTED, ENFORCED],
    run: |run| repeat(run, 300, STEPS, compare_call),
};

pub(super) const MACHINES: Generator = Generator {
    claim: "as a machine, a call notifies each attempt and its end once, and sets its timer for each wait",
    must_reach: &[],
    run: |run| repeat(run, 60, STEPS, compare_machine),
};

pub(super) const BUDGETS: Generator = Generator {
    claim: "a retry budget has exactly its burst and its share",
    must_reach: &[],
    run: |run| repeat(run, 10, STEPS, compare_budget),
};

pub(super) const DEADLINES: Generator = Generator {
    claim: "a deadline counts from the lowest reading of the clock, and never returns",
    must_reach: &[],
    run: |run| repeat(run, 10, STEPS, compare_deadline),
};

pub(super) fn rules(dice: &mut Dice, tick: Duration) -> Config {
    let mut config = Config::default();
    config.timeout = tick * dice.pick(&[0, 4, 10, 24, 60, 200]);
    config.idempotent = !dice.one_in(3);
    config.max_retries = dice.roll(0..=5);
    config.hedge_after = dice.one_in(2).then(|| tick * dice.roll(0..=3));
    for backoff in [&mut config.not_sent, &mut config.failed, &mut config.overloaded] {
        let shortest = tick * dice.roll(0..=2);
        let first = Delay::between(shortest, shortest + tick * dice.roll(0..=2));
        match dice.roll(0..=7) {
            0 => *backoff = None,
            1..=3 => {}
            _ => *backoff = Some(Backoff { first, max: tick * dice.roll(1..=9) }),
        }
    }
    config
}

fn compare_call(dice: &mut Dice, run: &mut Run) {
    let config = rules(dice, TICK);
    let mut now = TICK * dice.roll(0..=50);
    let mut call = Call::new(config);
    let mut model = RetryModel::new(config, now);
    let is_crowded = dice.one_in(3);
    // The service answers for some steps. Then only time passes.
    for step in 0..2 * STEPS {
        let next = call.poll(at(now));
        assert_eq!(next, model.poll(now), "step {step} of {config:?}");
        match next {
            Next::End(end) => {
                record(&end);
                if end == End::Exhausted {
                    run.reach(EXHAUSTED);
                }
                report(&mut call, &mut model, class(dice, is_crowded), now, dice);
                return assert_eq!(call.poll(at(now)), next, "a late result changes no end");
            }
            Next::Begin(attempt) => {
                match attempt {
                    Attempt::Hedge => run.reach(HEDGED),
                    Attempt::Retry if model.has_alternative && model.quota_refusals >= 2 => {
                        run.reach(ENFORCED);
                    }
                    _ => {}
                }
                admit(&mut call, &mut model, now, dice);
            }
            Next::Wait(wait) if step >= STEPS || dice.one_in(8) => now += wait,
            Next::Wait(wait) => {
                now += wait.min(TICK * dice.roll(0..=4));
                report(&mut call, &mut model, class(dice, is_crowded), now, dice);
            }
        }
        assert!(now <= model.deadline, "no wait outlasts the deadline");
    }
    panic!("the call has not ended: {config:?}");
}

/// Reports arrive in any order, even if no attempt is in flight, and the timer fires early or late.
fn compare_machine(dice: &mut Dice, _: &mut Run) {
    let config = rules(dice, TICK);
    let mut now = TICK * dice.roll(0..=50);
    let mut call = Call::new(config);
    let mut model = RetryModel::new(config, now);
    let mut input = Input::Start;
    let mut has_ended = false;
    for _ in 0..STEPS {
        if let Input::Request(report) = input {
            record(&report);
            model.report(report, now, 0);
        }
        let mut recorder = Recorder::new(at(now), &[]);
        call.step(input, &mut recorder);
        if has_ended {
            return assert_eq!(recorder.effects, [], "a call that has ended is silent");
        }
        let mut steps = recorder.effects.into_iter().filter_map(|effect| match effect {
            Effect::Notify { notice, .. } => Some(notice),
            Effect::SetTimer { after, .. } => Some(Next::Wait(after.max)),
            _ => None,
        });
        loop {
            let expected = model.poll(now);
            assert_eq!(steps.next(), Some(expected), "{config:?}");
            if !matches!(expected, Next::Begin(_)) {
                has_ended = matches!(expected, Next::End(_));
                break;
            }
        }
        assert_eq!(steps.next(), None);

        now += TICK * dice.roll(0..=2);
        input = match dice.roll(0..=9) {
            0 => Input::Request(Report::Refused),
            1..=3 => Input::Request(Report::Admitted),
            4..=6 => Input::Request(Report::Ended(class(dice, false))),
            _ => Input::Timer(()),
        };
    }
}

/// A policy admits or refuses the attempt that begins.
fn admit(call: &mut Call, model: &mut RetryModel, now: Duration, dice: &mut Dice) {
    if dice.one_in(20) {
        forbid_retries(call);
        model.config.max_retries = 0;
    }
    let report = if dice.one_in(10) { Report::Refused } else { Report::Admitted };
    call.report(report, at(now), |_| 0);
    model.report(report, now, 0);
}

fn class(dice: &mut Dice, is_crowded: bool) -> Class {
    let retry_after = if dice.one_in(20) { Duration::MAX } else { TICK * dice.pick(&[0, 1, 2, 6, 24]) };
    let overloaded = Class::Overloaded { retry_after };
    let (class, outcomes) = match dice.roll(0..=11) {
        0 => (Class::of(&Ok::<(), ()>(())), [Outcome::Succeeded; 3]),
        1 => (Class::Permanent, [Outcome::Succeeded, Outcome::Succeeded, Outcome::Ignored]),
        2..=4 if !is_crowded => (Class::NotSent, [Outcome::Failed; 3]),
        5..=8 if !is_crowded => (Class::of(&Err::<(), ()>(())), [Outcome::Failed; 3]),
        _ => (overloaded, [Outcome::Ignored, Outcome::Failed, Outcome::Failed]),
    };
    record(&class);
    assert_eq!([class.availability(), class.health(), class.outcome()], outcomes, "{class:?}");
    class
}

/// Reports a result in the way of the driver, which knows whether it is an outage, and whether another server is left.
fn report(call: &mut Call, model: &mut RetryModel, class: Class, now: Duration, dice: &mut Dice) {
    let is_outage = dice.one_in(4);
    count_refusal(call, class, is_outage);
    model.quota_refusals += u32::from(matches!(class, Class::Overloaded { .. }) && !is_outage);
    model.has_alternative = dice.one_in(2);
    set_alternative(call, model.has_alternative);

    let any = dice.roll(0..=JITTER_STEPS - 1);
    let jitter = dice.pick(&[0, any, JITTER_STEPS - 1]);
    let choose = |upto| {
        assert_eq!(upto, JITTER_STEPS, "the steps of a wide range");
        jitter
    };
    if class == Class::Failed && is_outage {
        let retry_after = TICK * dice.roll(0..=4);
        report_outage(call, retry_after, at(now), choose);
        let class = if model.config.idempotent { Class::Overloaded { retry_after } } else { class };
        model.report(Report::Ended(class), now, jitter);
    } else {
        call.report(Report::Ended(class), at(now), choose);
        model.report(Report::Ended(class), now, jitter);
    }
}

fn compare_budget(dice: &mut Dice, _: &mut Run) {
    let price = dice.roll(1..=7);
    let deposit = dice.roll(1..=price);
    let burst = dice.roll(0..=4);
    let share = Ratio::new(deposit, price).unwrap();
    let mut budget = Budget::new(share, burst);
    let mut balance = burst * price;
    for _ in 0..STEPS {
        if dice.one_in(2) {
            budget.deposit();
            balance = (balance + deposit).min(burst * price);
        } else {
            assert_eq!(budget.withdraw(), balance >= price, "a balance of {balance}/{price}");
            balance = balance.checked_sub(price).unwrap_or(balance);
        }
        assert_eq!((budget.available(), budget.share()), (balance / price, share));
    }
}

fn compare_deadline(dice: &mut Dice, _: &mut Run) {
    let mut now = TICK * 200;
    let mut lowest = now;
    let mut timeout = TICK * dice.roll(0..=12);
    let mut deadline = Deadline::within(timeout, at(now));
    for _ in 0..STEPS {
        now = if dice.one_in(4) { now - TICK * dice.roll(1..=4) } else { now + TICK };
        lowest = lowest.min(now);
        let left = (lowest + timeout).saturating_sub(now);
        if left.is_zero() {
            timeout = Duration::ZERO;
        }
        let reserve = TICK * dice.roll(0..=3);
        assert_eq!(deadline.next_hop(reserve, at(now)), (left > reserve).then(|| left - reserve));
        assert_eq!(deadline.left(at(now)), left);
    }
}
