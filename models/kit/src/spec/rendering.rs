//! How traces and drawings show machines, messages and records.

use quorate::machine::RecordOf;

use super::{EntryOf, MessageOf, NoticeOf, RequestOf, Spec, TimerOf};

/// How traces and sequence diagrams show a protocol. By default they use `Debug`.
pub trait Rendering<S: Spec> {
    /// A machine in a few words (its role, its term): shown in traces where it changes. Without a summary, each step
    /// shows the fields that it has changed, by `Debug`.
    fn summary(&self, machine: &S::Machine) -> String {
        let _ = machine;
        String::new()
    }

    /// The phase of a machine (its role and its term), for drawings: a phase has one colour and this label in
    /// the lane of its node. `None` where there are no phases.
    fn phase_label(&self, machine: &S::Machine) -> Option<PhaseLabel> {
        let _ = machine;
        None
    }

    /// A message, a record or the like in a few words, for traces.
    fn show(&self, shown: &Shown<'_, S>) -> String {
        shown.debug()
    }
}

/// A phase of a machine, as drawings show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PhaseLabel {
    /// The label, in a word or two.
    pub label: String,
    /// Its colour, in degrees on the colour wheel: 0 is red, 120 green, 240 blue.
    pub hue: u16,
}

/// A part of a protocol that traces show in a few words.
pub enum Shown<'a, S: Spec> {
    /// A message.
    Message(&'a MessageOf<S>),
    /// A timer.
    Timer(TimerOf<S>),
    /// A request from an application.
    Request(&'a RequestOf<S>),
    /// A change of durable state.
    Record(&'a RecordOf<S::Machine>),
    /// An entry of a log.
    Entry(&'a EntryOf<S>),
    /// A notice to an application.
    Notice(&'a NoticeOf<S>),
}

impl<S: Spec> Shown<'_, S> {
    /// The `Debug` output.
    #[must_use]
    pub fn debug(&self) -> String {
        match self {
            Self::Message(message) => format!("{message:?}"),
            Self::Timer(timer) => format!("{timer:?}"),
            Self::Request(request) => format!("{request:?}"),
            Self::Record(record) => format!("{record:?}"),
            Self::Entry(entry) => format!("{entry:?}"),
            Self::Notice(notice) => format!("{notice:?}"),
        }
    }
}
