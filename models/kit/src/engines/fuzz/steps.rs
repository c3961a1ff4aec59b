//! Fuzzes one machine with arbitrary messages, requests, times and crashes, and checks its guarantees after every step.
//!
//! This reaches inputs that the well-behaved peers and applications of a world never send.

use std::any::type_name;
use std::collections::{BTreeMap, VecDeque};

use arbitrary::{Result as Drawn, Unstructured};
use quorate::durable::Recover;
use quorate::ledger::{LedgerOf, Output};
use quorate::machine::{Capabilities, Context, Effect, Input, InputOf, Machine};
use quorate::time::Time;

use super::circumstances::Circumstances;
use super::events::{self, record_input};
use super::start::{checked_with_disk, run_target};
use super::subject::{DiskOf, MachineOf, Subject, draw_input, label, recover};

/// At the end of a run, the maximum number of queued inputs and request timeouts that we deliver while
/// requests are still unanswered.
const FINAL_INPUTS_MAX: usize = 1000;
/// A step with more effects than this counts as a violation. The small limits of a fuzzed machine should keep
/// it far below.
const EFFECTS_MAX: usize = 1 << 12;

/// Counts of events, to see whether a run or a corpus reaches anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record of numbers")]
pub struct Tally {
    /// Steps taken.
    pub steps: u64,
    /// Requests that expect an answer.
    pub requests: u64,
    /// Records that became durable.
    pub durable: u64,
    /// Requests to read entries back from the log.
    pub loads: u64,
    /// Crashes.
    pub crashes: u64,
    /// Notices to the application, by machine and [`label`].
    pub notices: BTreeMap<String, u64>,
    /// Steps, by machine and its [`Subject::role`] after them.
    pub roles: BTreeMap<String, u64>,
}

impl Tally {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.requests += other.requests;
        self.durable += other.durable;
        self.loads += other.loads;
        self.crashes += other.crashes;
        for (sum, more) in [(&mut self.notices, &other.notices), (&mut self.roles, &other.roles)] {
            more.iter().for_each(|(label, count)| *sum.entry(label.clone()).or_default() += count);
        }
    }
}

impl From<Tally> for u64 {
    /// The number of steps.
    fn from(tally: Tally) -> Self {
        tally.steps
    }
}

/// Drives a machine as `bytes` determine, until they are used up. A message of another node is stepped only if the machine
/// [admits](Machine::admit_message) it.
///
/// After every step, the invariants of the machine must hold, and its state must match the records it emitted. After
/// every record, it must recover from the records so far. Every request that has a [key](Subject::request_key) must be
/// answered exactly once, at the latest at the end.
///
/// # Errors
/// The violated property, and all events that have led to it.
///
/// # Panics
/// If the machine panics: that violates its first guarantee. The message lists the events too.
pub fn steps<S: Subject>(bytes: &[u8]) -> Result<Tally, String> {
    run_target::<S, _>("fuzz::steps", checked_with_disk, &|| {
        let mut u = Unstructured::new(bytes);
        let Ok((subject, (disk, applied))) = arbitrary_start::<S>(&mut u) else { return Ok(None) };
        Harness::start(&subject, disk, applied, DiskOrigin::Own, &u)?.run(&mut u).map(Some)
    })
}

fn arbitrary_start<S: Subject>(u: &mut Unstructured<'_>) -> Drawn<(S, (DiskOf<S>, u64))> {
    let subject = S::arbitrary(u)?;
    let disk = subject.arbitrary_disk(u)?;
    Ok((subject, disk))
}

/// The next event.
enum Event<I> {
    /// The machine receives an input, at this time and with these results of its first two choices. Without
    /// them, `Circumstances` generates all choices.
    Input(I, Time, Option<[u32; 2]>),
    /// The machine receives the next input from its own driver.
    Inbox,
    /// Up to this many records become durable.
    Flush(usize),
    /// The machine crashes with at most this many of its pending records durable, and restarts.
    Crash(usize),
}

/// Who wrote the disk from which a machine recovers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DiskOrigin {
    /// A machine of the same configuration.
    Own,
    /// Another writer, possibly with other limits.
    Foreign,
}

impl DiskOrigin {
    /// Checks the invariants of a machine. Its size limits are checked only for `Own`, because another writer
    /// may have stored more than they allow.
    pub(super) fn check<S: Subject>(self, subject: &S, machine: &MachineOf<S>) -> Result<(), String> {
        subject.check_invariants(machine)?;
        if self == Self::Own { subject.check_limits(machine) } else { Ok(()) }
    }
}

/// A fuzzed machine with a simulated driver: a ledger, a disk and an inbox.
pub(super) struct Harness<'s, S: Subject> {
    subject: &'s S,
    machine: S::Machine,
    ledger: LedgerOf<S::Machine>,
    now: Time,
    /// The content of the disk, with only the durable records applied.
    disk: DiskOf<S>,
    /// What `disk` will contain once every record emitted so far is durable.
    emitted: DiskOf<S>,
    applied: u64,
    disk_origin: DiskOrigin,
    /// The maximum number of entries that the driver returns for one read, so that machines also see partial
    /// reads.
    load_max: usize,
    inbox: VecDeque<InputOf<S::Machine>>,
    /// For each request key, how many answers are still due. A crash clears it.
    awaited: BTreeMap<S::RequestKey, u64>,
    /// The circumstances of the current event, which generate the choices of all its steps.
    circumstances: Circumstances,
    tally: Tally,
}

impl<'s, S: Subject> Harness<'s, S> {
    /// Recovers a machine from `disk` and starts it. `u` has the bytes of the events that follow.
    pub(super) fn start(
        subject: &'s S,
        disk: DiskOf<S>,
        applied: u64,
        disk_origin: DiskOrigin,
        u: &Unstructured<'_>,
    ) -> Result<Self, String> {
        events::record(format_args!("recovery from {disk:?}, applied {applied}"));
        let machine = recover_checked(subject, &disk, applied)?;
        let mut life = Self {
            ledger: LedgerOf::<MachineOf<S>>::new(subject.node().0),
            subject,
            machine,
            now: Time::ZERO,
            emitted: disk.clone(),
            disk,
            applied,
            disk_origin,
            load_max: usize::MAX,
            inbox: VecDeque::new(),
            awaited: BTreeMap::new(),
            circumstances: Circumstances::of_next_input(u),
            tally: Tally::default(),
        };
        life.step(Input::Start, &[])?;
        Ok(life)
    }

    /// Runs until the bytes are used up.
    pub(super) fn run(&mut self, u: &mut Unstructured<'_>) -> Result<Tally, String> {
        while !u.is_empty() {
            self.circumstances = Circumstances::of_next_input(u);
            // Generating an event can fail, for example when the bytes run out. That simply ends the run.
            let Ok(happening) = self.arbitrary_event(u) else { break };
            self.handle_event(happening)?;
        }
        self.finish()?;
        Ok(std::mem::take(&mut self.tally))
    }

    fn arbitrary_event(&self, u: &mut Unstructured<'_>) -> Drawn<Event<InputOf<S::Machine>>> {
        Ok(match u.int_in_range(0..=31)? {
            0 => Event::Crash(u.int_in_range(0..=8)?),
            1..=5 => Event::Flush(u.int_in_range(1..=4)?),
            6..=9 => Event::Flush(usize::MAX),
            10..=16 => Event::Inbox,
            17 => {
                let (now, choices) = u.arbitrary()?;
                Event::Input(draw_input(self.subject, &self.machine, u)?, Time(now), Some(choices))
            }
            _ => {
                let now = Time(self.now.0.saturating_add(u.int_in_range(0..=7)?));
                Event::Input(draw_input(self.subject, &self.machine, u)?, now, None)
            }
        })
    }

    fn handle_event(&mut self, happening: Event<InputOf<S::Machine>>) -> Result<(), String> {
        match happening {
            Event::Input(input, now, choices) => {
                self.now = now;
                if !self.circumstances.admits(self.subject, &mut self.machine, &input) {
                    // The message was rejected, but `admit_message` takes `&mut self` and may have changed
                    // the machine. So check the machine as we do after a step.
                    self.disk_origin.check(self.subject, &self.machine)?;
                    return self.machine.check_durable_state(&self.emitted).map_err(str::to_owned);
                }
                if let Input::Request(request) = &input
                    && let Some(ticket) = self.subject.request_key(request)
                {
                    self.tally.requests += 1;
                    *self.awaited.entry(ticket).or_default() += 1;
                }
                self.step(input, choices.as_slice().as_flattened())
            }
            Event::Inbox => match self.inbox.pop_front() {
                Some(input) => self.step(input, &[]),
                None => Ok(()),
            },
            Event::Flush(most) => {
                self.flush(most)?;
                self.load_max = most;
                self.handle_outputs()
            }
            Event::Crash(durable) => self.crash(durable),
        }
    }

    /// Takes one step, and checks the guarantees after it and after each of its records.
    fn step(&mut self, input: InputOf<S::Machine>, choices: &[u32]) -> Result<(), String> {
        self.tally.steps += 1;
        record_input(&input, self.now);
        let effects = self.circumstances.step(&mut self.machine, input.clone(), self.now, choices);
        let broken = |what: &str| format!("{what}, after {input:?}");
        if effects.len() > EFFECTS_MAX {
            return Err(broken(&format!("{} effects of one step", effects.len())));
        }
        for effect in effects {
            if let Effect::Persist(record) = &effect {
                for change in record.split() {
                    self.emitted.apply(change).map_err(|misfit| broken(&misfit.to_string()))?;
                    let recovered = recover_checked(self.subject, &self.emitted, self.applied);
                    recovered.map_err(|error| broken(&error))?;
                }
            }
            let mut port = self.ledger.context(self.now, || 0);
            Context::<S::Machine>::emit(&mut port, effect);
        }
        self.disk_origin.check(self.subject, &self.machine).map_err(|what| broken(&what))?;
        self.machine.check_durable_state(&self.emitted).map_err(broken)?;
        let back = recover_checked(self.subject, &self.emitted, self.applied)?;
        back.check_durable_state(&self.emitted).map_err(broken)?;
        *self.tally.roles.entry(of_machine::<S>(&self.subject.role(&self.machine))).or_default() += 1;
        self.handle_outputs()
    }

    /// Makes at most `most` records durable. Returns whether there were any.
    fn flush(&mut self, most: usize) -> Result<bool, String> {
        let Some(batch) = self.ledger.begin_batch(most) else { return Ok(false) };
        for record in self.ledger.batch() {
            self.tally.durable += 1;
            events::record(format_args!("durable: {record:?}"));
            self.disk.apply(record.clone()).map_err(|misfit| misfit.to_string())?;
        }
        self.ledger.complete(batch);
        Ok(true)
    }

    fn flush_all(&mut self) -> Result<(), String> {
        while self.flush(usize::MAX)? {}
        self.handle_outputs()
    }

    fn handle_outputs(&mut self) -> Result<(), String> {
        while let Some(output) = self.ledger.next_output() {
            self.subject.check_output(&output)?;
            match output {
                Output::Send { to, .. } if to == self.subject.node().0 => {
                    return Err("a message of the node to itself was sent to the network".to_owned());
                }
                Output::Send { message, .. } => {
                    // A real event loop calls these methods for each outgoing message. We call them only to
                    // check that they don't panic.
                    let _ = self.machine.origin();
                    let _ = S::Machine::is_urgent(&message);
                    let _ = S::Machine::for_peer(message.clone(), Capabilities::NONE);
                    let _ = S::Machine::for_peer(message, S::Machine::CAPABILITIES);
                }
                Output::Loopback(message) => {
                    self.inbox.push_back(Input::Message { from: self.subject.node().0, message });
                }
                Output::Notify(notice) => self.handle_notice(&notice)?,
                Output::Load { log, from, upto } => {
                    self.tally.loads += 1;
                    let entries = self.disk.range(log, from..=upto).take(self.load_max).cloned().collect();
                    self.inbox.push_back(Input::Loaded { log, from, entries });
                }
            }
        }
        Ok(())
    }

    fn handle_notice(&mut self, notice: &<S::Machine as Machine>::Notice) -> Result<(), String> {
        *self.tally.notices.entry(of_machine::<S>(&label(notice))).or_default() += 1;
        self.applied = self.subject.apply_notice(notice, self.applied)?;
        let Some(ticket) = self.subject.answered_request(notice) else { return Ok(()) };
        match self.awaited.get_mut(&ticket) {
            Some(awaited) if *awaited > 1 => *awaited -= 1,
            Some(_) => _ = self.awaited.remove(&ticket),
            None => return Err(format!("{ticket:?} is answered twice, or was never requested")),
        }
        Ok(())
    }

    /// Crashes the machine after at most `durable` more records; effects that wait for later records are lost.
    fn crash(&mut self, durable: usize) -> Result<(), String> {
        if durable > 0 && self.flush(durable)? {
            self.handle_outputs()?;
        }
        self.tally.crashes += 1;
        events::record(format_args!("crash, and recovery from {:?}, applied {}", self.disk, self.applied));
        self.machine = recover_checked(self.subject, &self.disk, self.applied)?;
        self.ledger = LedgerOf::<MachineOf<S>>::new(self.subject.node().0);
        self.emitted = self.disk.clone();
        self.inbox.clear();
        self.awaited.clear();
        self.step(Input::Start, &[])
    }

    fn expire_request_timeout(&mut self) -> Option<InputOf<S::Machine>> {
        let (timer, _) =
            self.ledger.timers().iter().find(|(timer, _)| self.subject.is_request_timeout(*timer))?;
        self.ledger.timers_mut().cancel(timer);
        Some(Input::Timer(timer))
    }

    /// Ends a run: flushes all records, and delivers queued inputs and request timeouts. After that, every
    /// request must have been answered.
    fn finish(&mut self) -> Result<(), String> {
        self.load_max = usize::MAX;
        self.flush_all()?;
        for _ in 0..FINAL_INPUTS_MAX {
            let input = self.inbox.pop_front().or_else(|| self.expire_request_timeout());
            let Some(input) = input.filter(|_| !self.awaited.is_empty()) else { break };
            self.step(input, &[])?;
            self.flush_all()?;
        }
        if self.disk != self.emitted {
            return Err("the disk differs from the emitted records".to_owned());
        }
        match self.awaited.keys().next() {
            Some(ticket) => Err(format!("{ticket:?} was never answered")),
            None => Ok(()),
        }
    }
}

fn recover_checked<S: Subject>(subject: &S, disk: &DiskOf<S>, applied: u64) -> Result<S::Machine, String> {
    let machine = recover(subject, disk, applied).map_err(|corrupt| corrupt.to_string())?;
    subject.check_invariants(&machine)?;
    Ok(machine)
}

/// Prefixes `what` with the machine's type name, as in `Coordinator::Begun`.
fn of_machine<S: Subject>(what: &str) -> String {
    let path = type_name::<MachineOf<S>>();
    let path = path.split_once('<').map_or(path, |(path, _)| path);
    format!("{}::{what}", path.rsplit("::").next().unwrap_or_default())
}
