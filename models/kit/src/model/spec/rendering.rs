//! How traces and drawings show machines, messages and records.

use quorate::machine::RecordOf;

use super::{EntryOf, MessageOf, NoticeOf, RequestOf, Spec, TimerOf};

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
