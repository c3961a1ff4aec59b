//! Draws traces as sequence diagrams: SVG, HTML and Mermaid.
//!
//! Time runs downwards, and each row is one event: an action, with the flushes and inbox reads of the same node that
//! directly follow it. Its number is that of the action in the trace. Each node has a lane. A message is an arrow from
//! where it was sent to where it arrived. A lost message ends in a cross, an arrow with two heads means that a copy
//! stays in flight, and a message that never arrives is a stub. A bar along the left marks a cycle that repeats for
//! ever.

// | file | concern |
// |---|---|
// | `layout.rs` | positions, such that no labels overlap |
// | `svg.rs` | a self-contained picture, for light and dark pages |
// | `html.rs` | a page with the picture and a list of events |
// | `mermaid.rs` | a Mermaid diagram |

mod html;
pub mod layout;
mod mermaid;
mod svg;

pub use crate::spec::PhaseLabel;

/// The most actions of a drawing: a larger one would be unreadable.
pub const ROWS_MAX: usize = 400;

/// The content of a drawing, without positions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written and read by whoever draws")]
pub struct Drawing {
    /// The protocol and the world.
    pub title: String,
    /// The property that is violated at the end.
    pub violated: Option<String>,
    /// The nodes, from left to right.
    pub lanes: Vec<Lane>,
    /// The events, from top to bottom.
    pub rows: Vec<Row>,
    /// The phases of the nodes.
    pub phases: Vec<PhaseSpan>,
    /// The messages that were sent and never arrived.
    pub undelivered: Vec<UndeliveredMessage>,
    /// The number of rows before the cycle, if the run is endless. If that is all rows, nothing happens in the cycle.
    pub cycle: Option<usize>,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written and read by whoever draws")]
pub struct Lane {
    /// Its name.
    pub name: String,
    /// Its state at the end, in a few short lines.
    pub state: Vec<String>,
}

/// One event: an action, with the flushes and inbox reads of the same node that directly follow it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written and read by whoever draws")]
pub struct Row {
    /// The number of its first action, from 1.
    pub step: usize,
    /// The description of the event, in one line.
    pub text: String,
    /// The virtual time in nanoseconds, in simulations.
    pub at_ns: Option<u64>,
    /// What is drawn.
    pub kind: RowKind,
}

/// What is drawn for an event.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "the two things there are to draw")]
pub enum RowKind {
    /// A message.
    Message {
        /// The lane of the sender.
        from: usize,
        /// The lane of the receiver.
        to: usize,
        /// The number of rows before it was sent.
        sent: usize,
        /// The content of the message.
        label: String,
        /// Whether it arrives.
        delivery: Delivery,
    },
    /// An event at one node.
    Local {
        /// Its lane.
        lane: usize,
        /// The kind of the event.
        kind: LocalKind,
        /// The description, in lines.
        label: Vec<String>,
    },
}

/// The fate of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "what a network can do")]
pub enum Delivery {
    /// It arrives.
    Delivered,
    /// It arrives, and a copy stays in flight.
    Duplicated,
    /// It is lost.
    Lost,
}

/// The kind of an event at one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "every kind has its mark")]
pub enum LocalKind {
    /// A timer expires.
    Timer,
    /// The application asks for something.
    Request,
    /// A record becomes durable.
    Disk,
    /// The node reads its inbox.
    Inbox,
    /// The node crashes and restarts.
    Crash,
    /// Its clock moves.
    Clock,
}

/// A phase of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written and read by whoever draws")]
pub struct PhaseSpan {
    /// The lane.
    pub lane: usize,
    /// The number of rows before it begins.
    pub from: usize,
    /// The number of rows before it ends.
    pub upto: usize,
    /// Its name and colour.
    pub phase: PhaseLabel,
}

/// A message that was sent and never arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "written and read by whoever draws")]
pub struct UndeliveredMessage {
    /// The lane of the sender.
    pub from: usize,
    /// The lane of the receiver.
    pub to: usize,
    /// The number of rows before it was sent.
    pub sent: usize,
    /// The description, in one line.
    pub text: String,
}

impl Drawing {
    /// How long the message of row `at` was in flight, as text. `None` if it was lost or arrived immediately.
    #[must_use]
    pub fn delay(&self, at: usize) -> Option<String> {
        let row = self.rows.get(at)?;
        let RowKind::Message { sent, delivery, .. } = &row.kind else { return None };
        if *delivery == Delivery::Lost {
            return None;
        }
        let since = sent.checked_sub(1).and_then(|before| self.rows.get(before)).and_then(|row| row.at_ns);
        match (row.at_ns, since) {
            (Some(now), Some(then)) if now > then => Some(format!("+{}", duration(now - then))),
            (Some(_), Some(_)) => None,
            _ => match (at + 1).saturating_sub(*sent) {
                0 | 1 => None,
                steps => Some(format!("+{steps}")),
            },
        }
    }
}

/// The label for the cycle of an endless run. `moves` says whether the cycle has any actions, as opposed to a
/// run that simply stops.
pub(crate) const fn cycle_label(moves: bool) -> &'static str {
    if moves { "from here on, again and again:" } else { "from here on, nothing that must happen is left" }
}

/// Formats nanoseconds in a suitable unit.
pub(crate) fn duration(nanos: u64) -> String {
    let (unit, name) = match nanos {
        0..1_000 => return format!("{nanos} ns"),
        1_000..1_000_000 => (1_000, "us"),
        1_000_000..1_000_000_000 => (1_000_000, "ms"),
        _ => (1_000_000_000, "s"),
    };
    let (whole, tenth) = (nanos / unit, nanos % unit * 10 / unit);
    if tenth == 0 { format!("{whole} {name}") } else { format!("{whole}.{tenth} {name}") }
}
