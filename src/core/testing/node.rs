//! One test node: a machine behind the same ledger that production uses, with a disk in memory.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::fmt::Debug;

use super::{Network, Random};
use crate::durable::{Image, Record, Recover};
use crate::id::{LogId, NodeId};
use crate::ledger::{Batch, LedgerOf, Output, PendingEffect};
use crate::machine::{Capabilities, Input, InputOf, Machine, RecordOf};
use crate::node::duties::{Departure, Duties};
use crate::time::Time;

/// A machine that a test can run: it recovers, and its inputs and notices can be copied and printed.
///
/// Implemented for every such machine.
pub trait Testable:
    Recover<
        Config: Clone,
        Message: Clone + Debug,
        Timer: Debug,
        Request: Clone + Debug,
        Cell: Clone + Debug,
        Entry: Clone + Debug,
        Notice: Clone + Debug,
    >
{
}

impl<M> Testable for M where
    M: Recover<
            Config: Clone,
            Message: Clone + Debug,
            Timer: Debug,
            Request: Clone + Debug,
            Cell: Clone + Debug,
            Entry: Clone + Debug,
            Notice: Clone + Debug,
        >
{
}

/// The durable state of machine `M`.
pub type DiskOf<M> = Image<<M as Machine>::Cell, <M as Machine>::Entry>;

/// An effect that was carried out: a record that is durable now, or an output that has left the node.
pub type CarriedOut<M> = PendingEffect<
    <M as Machine>::Message,
    <M as Machine>::Cell,
    <M as Machine>::Entry,
    <M as Machine>::Notice,
>;

/// One node. Every input, effect and crash happens only when the test asks for it.
///
/// A [`Cluster`](super::Cluster) contains nodes and delivers their messages. Use a node alone to test one machine, or
/// machines of different types.
///
/// # Panics
/// A node panics, and so fails the test, when the machine breaks its contract: a record does not apply to the disk,
/// the machine does not recover from the records written so far, its state differs from a disk that holds all of its
/// records, or it violates an invariant of [`with_check`](Self::with_check).
#[derive(Clone, Debug)]
pub struct Node<M: Testable> {
    /// The machine. Its state may be ahead of the disk. While the node is down, the state at the crash.
    pub machine: M,
    /// The pending effects and the timers.
    pub ledger: LedgerOf<M>,
    /// The durable state.
    pub disk: DiskOf<M>,
    /// The configuration, used at the next restart.
    pub config: M::Config,
    /// The last index that the application has applied durably, used at the next restart.
    pub applied: u64,
    /// The node's clock.
    pub now: Time,
    /// The source of choices and jitter.
    pub random: Random,
    /// Whether records become durable on their own. Set it to false for a slow disk.
    pub disk_works: bool,
    /// Whether reads of a log wait in [`loads`](Self::loads) instead of being answered from the disk at once.
    pub loads_wait: bool,
    /// The reads that wait: log, first index, last index.
    pub loads: Vec<(LogId, u64, u64)>,
    /// The node crashes after this many more effects, in the middle of a step if need be.
    pub crash_after: Option<usize>,
    /// Whether the machine is recovered on trial after each record, to show that every prefix of the records recovers.
    /// True by default. The time of a test grows with the square of the log.
    pub recovers_each_prefix: bool,
    /// The number of records that became durable.
    pub records_written: usize,
    /// The capabilities to which a [`Cluster`](super::Cluster) adapts the messages for this node. All of the machine's by
    /// default; with fewer, the node receives what an older release would.
    pub capabilities: Capabilities,
    id: NodeId,
    up: bool,
    notices: Vec<M::Notice>,
    /// The positions in `notices` of the notices that the test has not taken yet.
    untaken: Vec<usize>,
    check: fn(&M) -> Result<(), &'static str>,
}

impl<M: Testable> Node<M> {
    /// A node with an empty disk. Feed it [`Input::Start`] first.
    #[must_use]
    pub fn new(id: NodeId, config: M::Config) -> Self {
        Self::with_disk(id, config, Image::default(), 0)
    }

    /// A node that recovers from `disk`, with an application that has applied everything up to `applied`. Feed it
    /// [`Input::Start`] first.
    #[must_use]
    pub fn with_disk(id: NodeId, config: M::Config, disk: DiskOf<M>, applied: u64) -> Self {
        Self {
            machine: recover(id, &config, &disk, applied),
            ledger: LedgerOf::<M>::new(id),
            disk,
            config,
            applied,
            now: Time::ZERO,
            random: Random::Fixed(0),
            disk_works: true,
            loads_wait: false,
            loads: Vec::new(),
            crash_after: None,
            recovers_each_prefix: true,
            records_written: 0,
            capabilities: M::CAPABILITIES,
            id,
            up: true,
            notices: Vec::new(),
            untaken: Vec::new(),
            check: |_| Ok(()),
        }
    }

    /// Calls `check` after every step and every recovery. An error fails the test.
    #[must_use]
    pub fn with_check(mut self, check: fn(&M) -> Result<(), &'static str>) -> Self {
        self.check = check;
        self.check_invariants(&self.machine);
        self
    }

    /// The node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.id
    }

    /// Whether the node runs: it has not crashed, or was restarted since.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.up
    }

    /// Steps the machine. The effects wait for [`carry_out_next`](Self::carry_out_next). Has no effect on a node that
    /// is down.
    ///
    /// # Panics
    /// If the input is a timer that is not set.
    pub fn feed(&mut self, input: InputOf<M>) {
        if !self.up {
            return;
        }
        if let Input::Timer(timer) = input {
            let set: Vec<_> = self.timers();
            assert!(
                set.contains(&timer),
                "{}: {timer:?} cannot expire: it is not set, only {set:?} are",
                self.id
            );
            self.ledger.timers_mut().cancel(timer);
        }
        self.feed_any(input);
    }

    /// As [`feed`](Self::feed), but also expires timers that are not set: to test that the machine accepts every input
    /// in every state.
    pub fn feed_any(&mut self, input: InputOf<M>) {
        if !self.up {
            return;
        }
        let now = self.now;
        self.duties().step(input, now);
        self.check_invariants(&self.machine);
    }

    /// Borrows this node as `Duties`, so that tests step the machine with the same code as a
    /// [`TypedNode`](crate::node::TypedNode).
    pub(super) fn duties(&mut self) -> Duties<'_, M, impl FnMut() -> u32> {
        let Self { id, machine, ledger, random, .. } = self;
        Duties { me: *id, machine, ledger, format: None, draw: || random.draw() }
    }

    /// Carries out the next effect and returns it: an output that may leave, or else the oldest record. `None` if
    /// there is nothing left to do, if the disk is slow, or if the node has crashed.
    ///
    /// Messages of the node to itself, and reads of a log, are not returned but fed back to the machine.
    pub fn carry_out_next(&mut self) -> Option<CarriedOut<M>> {
        while self.up {
            let output = self.ledger.next_output();
            if output.is_none() && !self.disk_works {
                return None;
            }
            if output.is_none() && !self.ledger.has_pending() {
                self.check_disk();
                return None;
            }
            if self.crash_after == Some(0) {
                self.crash_after = None;
                self.crash(0);
                return None;
            }
            self.crash_after = self.crash_after.map(|effects| effects - 1);
            let Some(output) = output else { return self.write_next().map(PendingEffect::Record) };
            let now = self.now;
            let departure = self.duties().route(output, || now);
            match departure {
                None => self.check_invariants(&self.machine),
                Some(Departure::Load(log, from, upto)) if self.loads_wait => {
                    self.loads.push((log, from, upto));
                }
                Some(Departure::Load(log, from, upto)) => self.load(log, from, upto, usize::MAX),
                Some(Departure::Send(to, _, message)) => {
                    return Some(PendingEffect::Output(Output::Send { to, message }));
                }
                Some(Departure::Notify(notice)) => {
                    self.untaken.push(self.notices.len());
                    self.notices.push(notice.clone());
                    return Some(PendingEffect::Output(Output::Notify(notice)));
                }
            }
        }
        None
    }

    /// Carries out all effects that may happen now, and sends the messages to `network`. The application responds to
    /// each notice with a request or nothing; its requests are fed once no effect is left.
    pub fn carry_out(
        &mut self,
        network: &mut Network<M::Message>,
        mut respond: impl FnMut(&Self, &M::Notice) -> Option<M::Request>,
    ) {
        let mut requests = VecDeque::new();
        loop {
            match self.carry_out_next() {
                Some(PendingEffect::Output(Output::Send { to, message })) => {
                    network.push_back((self.id, to, message));
                }
                Some(PendingEffect::Output(Output::Notify(notice))) => {
                    requests.extend(respond(self, &notice));
                }
                Some(_) => {}
                None => match requests.pop_front() {
                    Some(request) => self.feed(Input::Request(request)),
                    None => return,
                },
            }
        }
    }

    /// Makes the oldest record durable, even on a slow disk. `None` if there is none.
    pub fn write_next(&mut self) -> Option<RecordOf<M>> {
        let batch = self.ledger.begin_batch(1)?;
        let record = self.ledger.batch().next().cloned();
        self.complete(batch);
        record
    }

    /// Makes a batch durable that [`ledger`](Self::ledger) began: for tests in which writing takes time.
    pub fn complete(&mut self, batch: Batch) {
        let records: Vec<_> = self.ledger.batch().cloned().collect();
        records.into_iter().for_each(|record| self.apply(record));
        self.ledger.complete(batch);
    }

    /// Answers a read of a log with at most `at_most` entries.
    pub fn load(&mut self, log: LogId, from: u64, upto: u64, at_most: usize) {
        let entries = self.disk.range(log, from..=upto).take(at_most).cloned().collect();
        self.feed(Input::Loaded { log, from, entries });
    }

    /// Crashes the node. Of the records that are not durable yet, the first `keep` [changes](Record::changes) survive. The
    /// effects that waited for records are lost.
    pub fn crash(&mut self, keep: usize) {
        let records = self.ledger.kept_by_crash(usize::MAX).filter_map(|pending| match pending {
            PendingEffect::Record(record) => Some(record),
            PendingEffect::Output(_) => None,
        });
        let kept: Vec<_> = records.take(keep).collect();
        kept.into_iter().for_each(|record| self.apply(record));
        self.ledger = LedgerOf::<M>::new(self.id);
        self.loads.clear();
        self.up = false;
    }

    /// Recovers from the disk. A node that is up crashes first. Feed it [`Input::Start`] next.
    pub fn restart(&mut self) {
        if self.up {
            self.crash(0);
        }
        M::seed_config(&mut self.config, 0);
        self.machine = recover(self.id, &self.config, &self.disk, self.applied);
        self.check_invariants(&self.machine);
        (self.up, self.disk_works) = (true, true);
    }

    /// The timers that are set, sorted by name.
    #[must_use]
    pub fn timers(&self) -> Vec<M::Timer> {
        self.ledger.timers().iter().map(|(timer, _)| timer).collect()
    }

    /// The timer that is due first, if it is due now.
    #[must_use]
    pub fn due_timer(&self) -> Option<M::Timer> {
        let first = self.ledger.timers().iter().min_by_key(|(_, due)| *due);
        first.filter(|(_, due)| *due <= self.now).map(|(timer, _)| timer)
    }

    /// Whether a timer is set.
    #[must_use]
    pub fn is_set(&self, timer: M::Timer) -> bool {
        self.ledger.timers().iter().any(|(set, _)| set == timer)
    }

    /// All notices, oldest first: those before a crash and those that were taken as well.
    #[must_use]
    pub fn notices(&self) -> &[M::Notice] {
        &self.notices
    }

    /// Takes all notices that no call has taken before, oldest first.
    pub fn take_notices(&mut self) -> Vec<M::Notice> {
        self.untaken.drain(..).map(|at| self.notices[at].clone()).collect()
    }

    /// Takes the oldest notice for which `wanted` returns true. Each notice is taken once, so one that the test has
    /// seen before never matches again.
    pub fn take_notice(&mut self, mut wanted: impl FnMut(&M::Notice) -> bool) -> Option<M::Notice> {
        let found = self.untaken.iter().position(|at| wanted(&self.notices[*at]))?;
        Some(self.notices[self.untaken.remove(found)].clone())
    }

    /// As [`take_notice`](Self::take_notice), but the notice must be there.
    ///
    /// # Panics
    /// If there is no such notice. The message says whether it was taken before.
    pub fn expect_notice(&mut self, mut wanted: impl FnMut(&M::Notice) -> bool) -> M::Notice {
        if let Some(notice) = self.take_notice(&mut wanted) {
            return notice;
        }
        let (id, new) = (self.id, self.take_notices());
        match self.notices.iter().rfind(|notice| wanted(notice)) {
            Some(old) => panic!("{id}: no new notice matches: {old:?} was taken before; new are {new:?}"),
            None => panic!("{id}: no notice matches; new are {new:?}"),
        }
    }

    fn apply(&mut self, record: Record<M::Cell, M::Entry>) {
        for change in record.split() {
            if let Err(error) = self.disk.apply(change) {
                panic!("{}: {record:?} does not apply to the disk: {error}", self.id);
            }
            if self.recovers_each_prefix {
                let mut config = self.config.clone();
                M::seed_config(&mut config, 0);
                self.check_invariants(&recover(self.id, &config, &self.disk, 0));
            }
        }
        self.records_written += 1;
    }

    fn check_invariants(&self, machine: &M) {
        if let Err(error) = (self.check)(machine) {
            panic!("{}: an invariant is violated: {error}", self.id);
        }
    }

    fn check_disk(&self) {
        if let Err(error) = self.machine.check_durable_state(&self.disk) {
            panic!("{}: the machine and its disk differ: {error}", self.id);
        }
    }
}

fn recover<M: Testable>(id: NodeId, config: &M::Config, disk: &DiskOf<M>, applied: u64) -> M {
    M::recover(config.clone(), disk, applied).unwrap_or_else(|error| panic!("{id} does not recover: {error}"))
}
