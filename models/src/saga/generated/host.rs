//! A machine with its ledger and its disk. The generator decides when a timer expires, and where a crash ends a
//! step.

use std::collections::BTreeMap;
use std::fmt::Debug;

use quorate::id::NodeId;
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, RecordOf, Release};
use quorate::testing::{DiskOf, Testable};
use quorate::time::{Delay, Time};

use crate::generated::inputs::record;

/// An input that the encoding of a host does not read back as written.
pub(super) const UNREADABLE: [u8; 1] = [0xff];

pub(super) struct Host<M: Testable> {
    pub(super) machine: M,
    /// The ledger's timers, each with the delay that the machine asked for. The ledger keeps only a due time.
    pub(super) timers: BTreeMap<M::Timer, Delay>,
    pub(super) can_encode: fn(&M::Message) -> bool,
    me: NodeId,
    ledger: LedgerOf<M>,
    disk: DiskOf<M>,
    /// Whether a notice may leave before the records of its step are durable.
    is_immediate: fn(&M::Notice) -> bool,
}

pub(super) struct Outputs<M: Testable> {
    pub(super) sent: Vec<(NodeId, M::Message)>,
    pub(super) notices: Vec<M::Notice>,
    pub(super) records: Vec<RecordOf<M>>,
    /// Whether the step had further effects.
    pub(super) is_cut: bool,
}

impl<M: Testable> Host<M> {
    pub(super) fn new(config: M::Config, is_immediate: fn(&M::Notice) -> bool) -> Self {
        let me = M::configured_node(&config).expect("the configuration names its node");
        let ledger = LedgerOf::<M>::new(me);
        let disk = DiskOf::<M>::default();
        let machine = M::recover(config, &disk, 0).expect("the configuration is valid");
        Self { machine, timers: BTreeMap::new(), can_encode: |_| true, me, ledger, disk, is_immediate }
    }

    pub(super) fn restart(&mut self, config: M::Config) -> Outputs<M> {
        self.machine = M::recover(config, &self.disk, 0).expect("each prefix of the records recovers");
        self.ledger = LedgerOf::<M>::new(self.me);
        self.step(Input::Start)
    }

    pub(super) fn step(&mut self, input: InputOf<M>) -> Outputs<M> {
        self.step_until(input, usize::MAX)
    }

    /// Carries out only the first records and outputs of a step. If that cuts the step, a restart must follow.
    pub(super) fn step_until(&mut self, input: InputOf<M>, max_effects: usize) -> Outputs<M> {
        match &input {
            Input::Timer(timer) => self.ledger.timers_mut().cancel(*timer),
            Input::Request(request) => record(request),
            Input::Message { message, .. } => record(message),
            _ => {}
        }
        let mut cx = Effects { effects: Vec::new(), can_encode: self.can_encode };
        self.machine.step(input, &mut cx);
        for effect in cx.effects {
            self.inspect(&effect);
            Context::<M>::emit(&mut self.ledger.context(Time::ZERO, || 0), effect);
        }
        self.timers = self.ledger.timers().iter().map(|(timer, _)| (timer, self.timers[&timer])).collect();
        self.carry_out(max_effects)
    }

    /// Looks at the parts of an effect that the ledger does not pass on: its release, or its delay.
    fn inspect(&mut self, effect: &EffectOf<M>) {
        match effect {
            Effect::Send { message, release, .. } => {
                assert_eq!(*release, Release::AfterPersist, "{message:?} must wait for the disk");
            }
            Effect::Notify { notice, release } => {
                let is_immediate = (self.is_immediate)(notice);
                assert_eq!(*release == Release::Immediate, is_immediate, "the release of {notice:?}");
            }
            Effect::SetTimer { timer, after } => _ = self.timers.insert(*timer, *after),
            _ => {}
        }
    }

    fn carry_out(&mut self, max_effects: usize) -> Outputs<M> {
        let mut outputs =
            Outputs { sent: Vec::new(), notices: Vec::new(), records: Vec::new(), is_cut: false };
        for _ in 0..max_effects {
            match self.ledger.next_output() {
                Some(Output::Send { to, message }) => outputs.sent.push((to, message)),
                Some(Output::Loopback(message)) => outputs.sent.push((self.me, message)),
                Some(Output::Notify(notice)) => {
                    record(&notice);
                    outputs.notices.push(notice);
                }
                Some(Output::Load { .. }) => panic!("a machine of sagas reads its log only at recovery"),
                None => {
                    let Some(batch) = self.ledger.begin_batch(1) else { break };
                    for record in self.ledger.batch() {
                        self.disk.apply(record.clone()).expect("each record applies to the disk");
                        outputs.records.push(record.clone());
                    }
                    self.ledger.complete(batch);
                }
            }
        }
        outputs.is_cut = self.ledger.has_work();
        outputs
    }

    pub(super) fn assert_durable(&self) {
        assert_eq!(self.machine.check_durable_state(&self.disk), Ok(()), "the disk must hold the state");
    }
}

/// Collects the effects of a step, so that the host can inspect them before the ledger gets them.
struct Effects<M: Testable> {
    effects: Vec<EffectOf<M>>,
    can_encode: fn(&M::Message) -> bool,
}

impl<M: Testable> Context<M> for Effects<M> {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn choose(&mut self, _: u32) -> u32 {
        0
    }

    fn emit(&mut self, effect: EffectOf<M>) {
        self.effects.push(effect);
    }

    fn can_encode(&self, message: &dyn Fn() -> M::Message) -> bool {
        (self.can_encode)(&message())
    }
}

/// Compares two lists in any order.
pub(super) fn assert_same<T: PartialEq + Debug>(found: &[T], expected: &[T], cause: &dyn Debug) {
    let count = |all: &[T], one: &T| all.iter().filter(|other| *other == one).count();
    let is_same =
        found.len() == expected.len() && expected.iter().all(|one| count(found, one) == count(expected, one));
    assert!(is_same, "expected {expected:?} after {cause:?}, but found {found:?}");
}
