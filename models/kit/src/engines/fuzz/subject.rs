//! The trait that a machine implements to be fuzzed.

use std::fmt::{Debug, Display};
use std::iter;

use arbitrary::{Arbitrary, Result as Drawn, Unstructured};
use quorate::durable::{Image, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::ledger::OutputOf;
use quorate::machine::{Effect, Input, InputOf, Machine, Recorder};
use quorate::time::Time;

use super::circumstances::Circumstances;
use super::events::{record, record_input};

/// Limits for `disk_of_earlier_run`: how many steps that run takes, and how many of its records become
/// durable.
const EARLIER_STEPS_MAX: usize = 24;
const EARLIER_RECORDS_MAX: usize = 32;

/// The machine of a subject.
pub type MachineOf<S> = <S as Subject>::Machine;
/// The content of its disk.
pub type DiskOf<S> = Image<<MachineOf<S> as Machine>::Cell, <MachineOf<S> as Machine>::Entry>;

/// Its requests.
pub type RequestOf<S> = <MachineOf<S> as Machine>::Request;
/// Its notices.
pub type NoticeOf<S> = <MachineOf<S> as Machine>::Notice;

/// The bounds for the parts of inputs and records.
pub trait Value: Clone + PartialEq + Debug {}
impl<T: Clone + PartialEq + Debug> Value for T {}

/// A configured machine, with the checks that apply to it.
///
/// Methods that draw from [`Unstructured`] fail only if it runs out of bytes.
pub trait Subject: Sized {
    /// The machine.
    type Machine: Recover<Message: Value, Timer: Value, Request: Value, Cell: Value, Entry: Value, Notice: Debug>;
    /// Identifies a request and its answers; `()` if no request expects an answer.
    type RequestKey: Ord + Debug;

    /// Draws a configuration, with small limits that are soon reached.
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self>;

    /// The id of the node and its configuration.
    fn node(&self) -> (NodeId, <Self::Machine as Machine>::Config);

    /// Draws a disk that a machine of this configuration may have written, and the index up to which its application
    /// has applied it. By default, it comes from [an earlier run](disk_of_earlier_run).
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    fn arbitrary_disk(&self, u: &mut Unstructured<'_>) -> Drawn<(DiskOf<Self>, u64)> {
        disk_of_earlier_run(self, u)
    }

    /// Draws any input that the machine may receive; most inputs should be relevant in its current state.
    ///
    /// # Errors
    /// Only if `u` runs out of bytes.
    fn arbitrary_input(
        &self,
        machine: &Self::Machine,
        u: &mut Unstructured<'_>,
    ) -> Drawn<InputOf<Self::Machine>>;

    /// The key of the answer that a request expects. There must be as many answers as requests, once everything is
    /// durable.
    fn request_key(&self, request: &RequestOf<Self>) -> Option<Self::RequestKey> {
        let _ = request;
        None
    }

    /// Whether `timer` is the timeout that fails requests which are waiting for peers. At the end of a run,
    /// the harness fires such timers before it checks that every request was answered.
    fn is_request_timeout(&self, timer: <Self::Machine as Machine>::Timer) -> bool {
        let _ = timer;
        false
    }

    /// The request that a notice answers.
    fn answered_request(&self, notice: &NoticeOf<Self>) -> Option<Self::RequestKey> {
        let _ = notice;
        None
    }

    /// Returns the application's applied index after it receives `notice`, given that it was `applied`
    /// before.
    ///
    /// # Errors
    /// The violated property: the application was notified twice or out of order.
    fn apply_notice(&self, notice: &NoticeOf<Self>, applied: u64) -> Result<u64, String> {
        let _ = notice;
        Ok(applied)
    }

    /// Checks that an output of the node is within its limits.
    ///
    /// # Errors
    /// The violated property.
    fn check_output(&self, output: &OutputOf<Self::Machine>) -> Result<(), String> {
        let _ = output;
        Ok(())
    }

    /// Checks the invariants of the machine and the limits of its memory, after each step.
    ///
    /// # Errors
    /// The violated property.
    fn check_invariants(&self, machine: &Self::Machine) -> Result<(), String> {
        let _ = machine;
        Ok(())
    }

    /// Checks that the state of the machine is within its limits, in memory and on disk, after each step. Not called if
    /// another writer has changed the disk, since it may have written more.
    ///
    /// # Errors
    /// The violated property.
    fn check_limits(&self, machine: &Self::Machine) -> Result<(), String> {
        let _ = machine;
        Ok(())
    }

    /// The role of the machine after a step, often the [`label`] of its phase. Steps are counted by role.
    fn role(&self, machine: &Self::Machine) -> String {
        let _ = machine;
        String::new()
    }
}

/// Completes an implementation of [`Subject`] whose requests and answers have a field `id: RequestId`: lists the
/// requests that expect an answer, and the notices that answer them.
///
/// ```ignore
/// quorate_check::answers_by_id!(Request::{Begin, Cancel} => Notice::{Accepted, Refused});
/// ```
#[macro_export]
macro_rules! answers_by_id {
    ($request:ident::{$($asked:ident),+} => $notice:ident::{$($answer:ident),+}) => {
        type RequestKey = ::quorate::id::RequestId;

        fn request_key(&self, request: &$crate::fuzz::subject::RequestOf<Self>) -> Option<Self::RequestKey> {
            match request {
                $($request::$asked { id, .. })|+ => Some(*id),
                #[allow(unreachable_patterns, reason = "all requests may be listed")]
                _ => None,
            }
        }

        fn answered_request(&self, notice: &$crate::fuzz::subject::NoticeOf<Self>) -> Option<Self::RequestKey> {
            match notice {
                $($notice::$answer { id, .. })|+ => Some(*id),
                #[allow(unreachable_patterns, reason = "all notices may be listed")]
                _ => None,
            }
        }
    };
}

/// Names a value for statistics: its variant, then fields that hold `true` or `Some`, and the names of variants in its
/// fields. For example, `Refused { id: RequestId(3), reason: TooLate }` becomes `Refused TooLate`.
pub fn label(value: &impl Debug) -> String {
    let text = format!("{value:#?}");
    let variant = text.split(|at: char| !at.is_alphanumeric()).next().unwrap_or_default();
    // In `{:#?}` output, the top-level fields are the lines that are indented by exactly four spaces.
    let fields = text.lines().filter_map(|line| line.strip_prefix("    "));
    let named = fields.filter(|field| !field.starts_with(' ')).filter_map(|field| {
        let field = field.trim_end_matches(',');
        let (name, value) = field.split_once(": ").unwrap_or((field, field));
        match value {
            "true" | "Some(" => Some(name),
            "None" => None,
            _ => (value.starts_with(char::is_uppercase) && value.ends_with(char::is_alphanumeric))
                .then_some(value),
        }
    });
    iter::once(variant).chain(named).collect::<Vec<_>>().join(" ")
}

/// Checks a limit, for [`Subject::check_limits`].
///
/// # Errors
/// There are more than `most` of `what`.
pub fn at_most<N: PartialOrd + Display>(what: &str, found: N, most: N) -> Result<(), String> {
    if found > most { Err(format!("{found} {what}, limit {most}")) } else { Ok(()) }
}

/// Recovers the machine of a subject from a disk.
pub(super) fn recover<S: Subject>(
    subject: &S,
    disk: &DiskOf<S>,
    applied: u64,
) -> Result<S::Machine, RecoverError> {
    S::Machine::recover(subject.node().1, disk, applied)
}

/// Runs a machine for some steps and returns the disk that this leaves: some of its records became durable, and the
/// application has applied some of them. The disk is often empty.
///
/// # Errors
/// Only if `u` runs out of bytes.
pub fn disk_of_earlier_run<S: Subject>(subject: &S, u: &mut Unstructured<'_>) -> Drawn<(DiskOf<S>, u64)> {
    let (mut disk, mut applied) = (Image::default(), 0);
    if u.arbitrary()? {
        return Ok((disk, applied));
    }
    let mut records = u.int_in_range(1..=EARLIER_RECORDS_MAX)?;
    let mut machine = recover(subject, &disk, applied).map_err(|_| arbitrary::Error::IncorrectFormat)?;
    record(format_args!("an earlier run writes the disk, and crashes before the next recovery"));
    let mut next = Input::Start;
    for _ in 0..EARLIER_STEPS_MAX {
        let mut cx = Recorder::new(Time::ZERO, &[]);
        if Circumstances::of_next_input(u).admits(subject, &mut machine, &next) {
            record_input(&next, Time::ZERO);
            machine.step(next, &mut cx);
        }
        for effect in cx.effects {
            match effect {
                Effect::Persist(_) if records == 0 => return Ok((disk, applied)),
                Effect::Persist(record) => {
                    records -= 1;
                    disk.apply(record).map_err(|_| arbitrary::Error::IncorrectFormat)?;
                }
                Effect::Notify { notice, .. } => {
                    applied = subject.apply_notice(&notice, applied).unwrap_or(applied);
                }
                _ => {}
            }
        }
        next = draw_input(subject, &machine, u)?;
    }
    Ok((disk, applied))
}

/// Generates an input for the machine, retrying after a failure. `Arbitrary` always fails for a variant with
/// an uninhabited type, such as a timer of type `Never`, and picking such a variant must not end the run.
pub(super) fn draw_input<S: Subject>(
    subject: &S,
    machine: &MachineOf<S>,
    u: &mut Unstructured<'_>,
) -> Drawn<InputOf<MachineOf<S>>> {
    loop {
        let remaining = u.len();
        let drawn = subject.arbitrary_input(machine, u);
        // Retry only if the failed attempt consumed bytes. Otherwise the next one would fail in the same way,
        // forever.
        if drawn.is_ok() || u.len() == remaining {
            return drawn;
        }
    }
}

/// Any recoverable machine whose configuration and inputs can be drawn from bytes. Only the general contract of
/// machines is checked.
#[derive(Clone, Debug)]
pub struct AnyMachine<Mc: Machine> {
    config: Mc::Config,
}

impl<Mc> Subject for AnyMachine<Mc>
where
    Mc: Recover<
            Config: Clone,
            Message: Value,
            Timer: Value,
            Request: Value,
            Cell: Value,
            Entry: Value,
            Notice: Debug,
        >,
    Mc::Config: for<'a> Arbitrary<'a>,
    Input<Mc::Message, Mc::Timer, Mc::Request, Mc::Entry>: for<'a> Arbitrary<'a>,
{
    type Machine = Mc;
    type RequestKey = ();

    fn arbitrary(u: &mut Unstructured<'_>) -> Drawn<Self> {
        Ok(Self { config: u.arbitrary()? })
    }

    fn node(&self) -> (NodeId, Mc::Config) {
        (NodeId(1), self.config.clone())
    }

    fn arbitrary_input(&self, _: &Mc, u: &mut Unstructured<'_>) -> Drawn<InputOf<Mc>> {
        u.arbitrary()
    }
}
