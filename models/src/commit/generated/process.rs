//! A machine with its disk and its timers. Unlike a node of the test cluster, it needs no recovery and no notices that can be cloned.

use std::collections::VecDeque;
use std::time::Duration;

use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine, Release};
use quorate::time::Time;

use crate::generated::dice::Dice;

/// Virtual time passes in these steps. Most timeouts are multiples of it, so a run meets each deadline exactly.
pub(super) const TICK: Duration = Duration::from_millis(100);
pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) type DiskOf<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;

pub(super) struct Process<M: Machine> {
    pub(super) id: NodeId,
    pub(super) machine: M,
    pub(super) disk: DiskOf<M>,
    pub(super) context: Effects<M>,
    /// The process crashes after so many further effects. At zero, it is down.
    pub(super) crash_after: Option<u32>,
}

pub(super) struct Effects<M: Machine> {
    now: Time,
    dice: Dice,
    /// The effects that are not carried out yet. Each waits for all earlier ones, but see `has_slow_disk`.
    pub(super) pending: VecDeque<EffectOf<M>>,
    timers: Vec<(Time, M::Timer)>,
    pub(super) max_message_bytes: usize,
    /// Whether the messages and notices that need no fsync overtake all other pending effects.
    pub(super) has_slow_disk: bool,
}

pub(super) enum Output<M: Machine> {
    Message(NodeId, M::Message),
    Notice(M::Notice),
}

impl<M: Machine<Entry: Clone>> Process<M> {
    pub(super) fn new(id: NodeId, machine: M, disk: DiskOf<M>, dice: Dice) -> Self {
        let context = Effects {
            now: Time::ZERO,
            dice,
            pending: VecDeque::new(),
            timers: Vec::new(),
            max_message_bytes: usize::MAX,
            has_slow_disk: false,
        };
        Self { id, machine, disk, context, crash_after: None }
    }

    pub(super) fn is_up(&self) -> bool {
        self.crash_after != Some(0)
    }

    pub(super) fn step(&mut self, input: InputOf<M>, now: Time) {
        if self.is_up() {
            self.context.now = now;
            self.machine.step(input, &mut self.context);
        }
    }

    /// Carries out effects until one leaves the process.
    pub(super) fn next_output(&mut self, now: Time) -> Option<Output<M>> {
        while self.is_up() {
            let effect = self.context.take_next()?;
            self.crash_after = self.crash_after.map(|effects| effects - 1);
            match effect {
                _ if !self.is_up() => {}
                Effect::Persist(record) => self.disk.apply(record).expect("each record fits the disk"),
                Effect::Send { to, message, .. } if to == self.id => {
                    self.step(Input::Message { from: to, message }, now);
                }
                Effect::Send { to, message, .. } => return Some(Output::Message(to, message)),
                Effect::Notify { notice, .. } => return Some(Output::Notice(notice)),
                Effect::Load { log, from, upto } => {
                    let entries = self.disk.range(log, from..=upto).cloned().collect();
                    self.step(Input::Loaded { log, from, entries }, now);
                }
                Effect::SetTimer { .. } | Effect::CancelTimer(_) => {}
            }
        }
        None
    }

    /// Prepares a crash in which up to `most` pending records become durable. One fsync covers several steps,
    /// so the messages and notices between those records are lost.
    pub(super) fn write_pending(&mut self, most: usize) {
        if !self.is_up() {
            return;
        }
        let pending = self.context.pending.drain(..);
        let records =
            pending.filter_map(|it| if let Effect::Persist(record) = it { Some(record) } else { None });
        records.take(most).for_each(|record| self.disk.apply(record).expect("each record fits the disk"));
    }

    /// Removes a timer that is due.
    pub(super) fn take_due_timer(&mut self, now: Time) -> Option<M::Timer> {
        let due = self.context.timers.iter().position(|(due, _)| *due <= now).filter(|_| self.is_up())?;
        Some(self.context.timers.remove(due).1)
    }
}

impl<M: Machine> Effects<M> {
    fn take_next(&mut self) -> Option<EffectOf<M>> {
        let is_immediate = |effect: &EffectOf<M>| {
            matches!(
                effect,
                Effect::Send { release: Release::Immediate, .. }
                    | Effect::Notify { release: Release::Immediate, .. }
            )
        };
        let overtaking = if self.has_slow_disk { self.pending.iter().position(is_immediate) } else { None };
        self.pending.remove(overtaking.unwrap_or(0))
    }
}

impl<M: Machine> Context<M> for Effects<M> {
    fn now(&self) -> Time {
        self.now
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.dice.roll(0..=upto.saturating_sub(1))
    }

    fn max_message_bytes(&self) -> usize {
        self.max_message_bytes
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        match effect {
            Effect::SetTimer { timer, after } => {
                self.timers.retain(|(_, other)| *other != timer);
                let delay = after.at(self.dice.roll(0..=u32::MAX));
                self.timers.push((self.now.after(delay), timer));
            }
            Effect::CancelTimer(timer) => self.timers.retain(|(_, other)| *other != timer),
            effect => self.pending.push_back(effect),
        }
    }
}
