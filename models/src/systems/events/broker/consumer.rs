//! An application with a consumer.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use quorate::events::EventResponse;
use quorate::events::broker::{BrokerError, BrokerResponse, Receipt, Verdict};
use quorate::internal::events::{
    Backlog, Call, Fetching, Outcome, Prefetch, Readiness, Sender, Settler, Turn,
};
use quorate::time::Time;
use quorate_check::state_machine::Client;

use super::super::caller::Caller;
use super::clients::{Action, Clients, Lane};

pub(super) const CREDIT: &str = "a consumer holds at most its credit";
pub(super) const TIMELY: &str = "a message is handed out with most of its timeout left";
pub(super) const RETURNED: &str = "a fetched message is handed out or released";
pub(super) const CONTINUES: &str = "a consumer ends only without its group";

/// The timeout of the group of a [slow](Pace::Slow) consumer.
pub(super) const ACK_TIMEOUT: Duration = Duration::from_secs(4);

type Verdicts = (Receipt, Verdict);

#[derive(Clone, Debug, Hash)]
pub(super) struct Consumer {
    pub(super) group: &'static str,
    credit: u32,
    /// It may give each of these verdicts once, in place of an acknowledgement.
    mishaps: Vec<Verdict>,
    pub(super) pace: Pace,
    /// In a world: its remaining fetches. It then makes one call at a time.
    pub(super) fetches: Option<u8>,
    /// The acknowledgements that have failed as stale.
    pub(super) stale: Vec<Receipt>,
    has_left: bool,
    process: Process,
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(super) enum Pace {
    /// It takes each message at once, and waits for its group before each fetch.
    Patient,
    /// It fetches without that read.
    Eager,
    /// As `Eager`, but its clock runs while messages wait for it. It gives no verdicts, and may leave.
    Slow,
}

/// The state that a crash loses.
#[derive(Clone, Debug, Hash)]
struct Process {
    prefetch: Prefetch,
    phase: Phase,
    caller: Caller,
    backlog: Backlog<Settler, Verdicts, Verdicts>,
    settling: Option<(Settler, VecDeque<Verdicts>)>,
    settler: Caller,
    /// The deliveries of the application.
    held: Vec<Receipt>,
    /// The deliveries that it has not seen, and when their fetch began and ended.
    unseen: Vec<Receipt>,
    began: Time,
    ended: Time,
}

#[derive(Clone, Debug, Hash)]
enum Phase {
    Idle,
    Waiting(Readiness),
    Fetching(Fetching),
}

impl Process {
    fn new(group: &str, credit: u32) -> Self {
        Self {
            prefetch: Prefetch::new(group, credit),
            phase: Phase::Idle,
            caller: Caller::default(),
            backlog: Backlog::new(Settler::new(group)),
            settling: None,
            settler: Caller::default(),
            held: Vec::new(),
            unseen: Vec::new(),
            began: Time::ZERO,
            ended: Time::ZERO,
        }
    }
}

impl Consumer {
    pub(super) fn new(group: &'static str, credit: u32, mishaps: Vec<Verdict>) -> Self {
        let process = Process::new(group, credit);
        Self {
            group,
            credit,
            mishaps,
            pace: Pace::Patient,
            fetches: None,
            stale: Vec::new(),
            has_left: false,
            process,
        }
    }

    pub(super) fn restart(&mut self) {
        self.process = Process::new(self.group, self.credit);
    }

    pub(super) const fn caller(&mut self, lane: Lane) -> &mut Caller {
        if matches!(lane, Lane::Main) { &mut self.process.caller } else { &mut self.process.settler }
    }

    fn now(&self, now: Time) -> Time {
        if self.pace == Pace::Slow { now } else { Time::ZERO }
    }

    pub(super) fn actions(&self, now: Time) -> Vec<Action> {
        let Process { prefetch, caller, settler, held, unseen, .. } = &self.process;
        let mut actions = Vec::from_iter(settler.is_paused().then_some(Action::Proceed(Lane::Side)));
        let is_free = self.fetches.is_none() || (caller.is_idle() && settler.is_idle());
        let has_turn = match prefetch.clone().turn(self.now(now)) {
            Some(Turn::Deliver(..)) => true,
            Some(Turn::Fetch) => self.fetches != Some(0) || !unseen.is_empty(),
            _ => false,
        };
        if caller.is_paused() || (is_free && caller.is_idle() && has_turn) {
            actions.push(Action::Proceed(Lane::Main));
        }
        if self.pace == Pace::Slow {
            actions.extend((!unseen.is_empty() && !self.has_left).then_some(Action::Leave));
        } else if is_free && !held.is_empty() {
            actions.extend(self.mishaps.iter().chain([&Verdict::Ack]).copied().map(Action::Settle));
        }
        actions
    }

    pub(super) fn act(&mut self, action: Action, cx: &mut Client<'_, Clients>) {
        match action {
            Action::Proceed(Lane::Main) if self.process.caller.is_idle() => self.take_turn(cx),
            Action::Proceed(lane) => {
                if let Some(outcome) = self.caller(lane).proceed(lane, cx) {
                    self.receive(lane, outcome, cx);
                }
            }
            Action::Settle(verdict) => {
                if let Some(at) = self.mishaps.iter().position(|mishap| *mishap == verdict) {
                    self.mishaps.remove(at);
                }
                let receipt = self.process.held[0];
                self.submit(vec![(receipt, verdict)], cx);
                if verdict != Verdict::Extend {
                    self.process.held.remove(0);
                    self.process.prefetch.finish();
                }
            }
            Action::Leave => {
                self.process.prefetch.close();
                self.send_due(cx);
                cx.ensure(self.process.unseen.is_empty() || !self.process.caller.is_idle(), RETURNED);
                self.has_left = true;
            }
            Action::GiveUp => {}
        }
    }

    /// The application asks for a message.
    fn take_turn(&mut self, cx: &mut Client<'_, Clients>) {
        let now = self.now(cx.now());
        let turn = self.process.prefetch.turn(now);
        let due = self.send_due(cx);
        let process = &mut self.process;
        if let Some(Turn::Deliver(receipt, _)) = turn {
            process.held.push(receipt);
            process.unseen.retain(|other| *other != receipt);
            cx.ensure(process.held.len() <= self.credit as usize, CREDIT);
            // After a slow fetch, the message was in flight a moment ago.
            let age = now.since(process.began);
            cx.ensure(age < ACK_TIMEOUT / 2 || now == process.ended, TIMELY);
            return cx.ensure(age.is_zero() || due.contains(&(receipt, Verdict::Extend)), TIMELY);
        }
        cx.ensure(process.unseen.is_empty(), RETURNED);
        if self.fetches == Some(0) {
            return;
        }
        self.fetches = self.fetches.map(|left| left - 1);
        if self.pace == Pace::Patient {
            process.phase = Phase::Waiting(Readiness::new(self.group));
            self.receive(Lane::Main, Outcome::Begin, cx);
        } else {
            self.fetch(cx);
        }
    }

    fn fetch(&mut self, cx: &mut Client<'_, Clients>) {
        let now = self.now(cx.now());
        self.process.began = now;
        self.process.phase = Phase::Fetching(self.process.prefetch.fetch(self.group, now));
        self.receive(Lane::Main, Outcome::Begin, cx);
    }

    pub(super) fn receive(&mut self, lane: Lane, outcome: Outcome, cx: &mut Client<'_, Clients>) {
        let now = self.now(cx.now());
        let process = &mut self.process;
        if let Outcome::Written { response: EventResponse::Broker(BrokerResponse::Delivered(new)), .. } =
            &outcome
        {
            process.unseen.extend(new);
        }
        match (lane, &mut process.phase) {
            (Lane::Side, _) => self.settle(outcome, cx),
            (_, Phase::Idle) => {}
            (_, Phase::Waiting(readiness)) => {
                let outcome = if matches!(outcome, Outcome::Woken(_)) { Outcome::Begin } else { outcome };
                match process.caller.drive(outcome, lane, cx, |it| readiness.step(it)) {
                    None => {}
                    Some(Ok(0)) => process.caller.start(Call::Wait, lane, cx),
                    Some(Ok(_)) => self.fetch(cx),
                    Some(Err(_)) => cx.ensure(false, CONTINUES),
                }
            }
            (_, Phase::Fetching(fetching)) => {
                let step = |outcome| Ok::<_, Infallible>(fetching.step(outcome));
                let Some(Ok(fetched)) = process.caller.drive(outcome, lane, cx, step) else { return };
                process.phase = Phase::Idle;
                process.ended = now;
                let has_timer = process.prefetch.hold(fetched, now).is_some();
                self.send_due(cx);
                cx.ensure(has_timer || self.process.unseen.is_empty(), RETURNED);
                if self.pace == Pace::Slow {
                    let has_ended = matches!(self.process.prefetch.clone().turn(now), Some(Turn::End(_)));
                    return cx.ensure(self.has_left == has_ended, RETURNED);
                }
                for _ in 0..self.process.unseen.len() {
                    self.take_turn(cx);
                }
            }
        }
    }

    /// Sends the releases and extensions of the prefetch, and returns them.
    fn send_due(&mut self, cx: &mut Client<'_, Clients>) -> Vec<Verdicts> {
        let due = self.process.prefetch.take_verdicts();
        self.process.unseen.retain(|receipt| !due.contains(&(*receipt, Verdict::Release)));
        self.submit(due.clone(), cx);
        due
    }

    fn submit(&mut self, verdicts: Vec<Verdicts>, cx: &mut Client<'_, Clients>) {
        let backlog = &mut self.process.backlog;
        let idle = verdicts
            .into_iter()
            .filter_map(|it| backlog.push(Ok(it), || Some(it)).ok()?)
            .reduce(|first, _| first);
        if let Some(sender) = idle {
            self.process.settling = backlog.reload(sender);
            self.settle(Outcome::Begin, cx);
        }
    }

    fn settle(&mut self, mut outcome: Outcome, cx: &mut Client<'_, Clients>) {
        let process = &mut self.process;
        while let Some((mut sender, waiters)) = process.settling.take() {
            let step = |outcome| Ok::<_, Infallible>(sender.step(outcome));
            let Some(Ok(results)) = process.settler.drive(outcome, Lane::Side, cx, step) else {
                return process.settling = Some((sender, waiters));
            };
            for (result, (receipt, verdict)) in results.into_iter().zip(waiters) {
                if verdict == Verdict::Ack && result == Err(BrokerError::StaleReceipt) {
                    self.stale.push(receipt);
                }
            }
            process.settling = process.backlog.reload(sender);
            outcome = Outcome::Begin;
        }
    }
}
