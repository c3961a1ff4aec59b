//! A state machine that uses every hook of a replica. Its size changes only on request.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate::Payload;
use quorate::raft::Index;
use quorate::replicated::{ActiveLevel, Encoded, StateMachine};
use serde::{Deserialize, Serialize};

use super::ms;
use crate::generated::dice::Dice;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Command {
    pub(super) id: u64,
    /// It lengthens the response and the page too.
    pub(super) padding: String,
    pub(super) seals: bool,
    pub(super) sets_deadline: bool,
    pub(super) is_keep_alive: bool,
    pub(super) version: u32,
    /// The new number of further bytes in each snapshot.
    pub(super) ballast: Option<u32>,
    /// If this is set, the encoding has a further byte that the decoder does not expect.
    #[serde(skip_deserializing, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_unreadable: bool,
}

impl Command {
    /// A command of this many bytes, or of one less if no padding fits exactly.
    pub(super) fn of_size(bytes: usize) -> Self {
        let mut command = Self { padding: "x".repeat(bytes), ..Self::default() };
        command.padding.truncate(bytes - (command.size() - bytes));
        command
    }

    pub(super) fn size(&self) -> usize {
        Encoded::new(self).expect("a command encodes").size_bytes()
    }

    pub(super) fn random(id: u64, dice: &mut Dice) -> Self {
        Self {
            id,
            padding: "x".repeat(dice.pick(&[0, 0, 1, 5, 20, 60])),
            seals: dice.one_in(5),
            sets_deadline: dice.one_in(10),
            is_keep_alive: dice.one_in(3),
            version: dice.one_in(16).into(),
            ballast: None,
            is_unreadable: false,
        }
    }
}

/// All that the entries have done to a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Summary {
    pub(super) writes: u64,
    pub(super) hash: u64,
    pub(super) pages: u64,
    pub(super) page_bytes: u64,
    pub(super) ballast: u32,
    /// By how much a restore has raised the indices.
    pub(super) jump: u64,
    pub(super) clock: Duration,
    pub(super) deadline: Option<Duration>,
    /// As in `Command`. It is set only in the copy for a snapshot.
    #[serde(skip_deserializing, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_unreadable: bool,
}

impl Summary {
    pub(super) fn write(&mut self, index: Index, command: &Command) -> String {
        self.writes += 1;
        self.hash = self.hash.rotate_left(7) ^ command.id ^ (index.0 << 16);
        self.pages += u64::from(command.seals);
        if command.sets_deadline {
            self.deadline = Some(self.clock + ms(150));
        }
        self.ballast = command.ballast.unwrap_or(self.ballast);
        let response = format!("{}{}", self.writes, command.padding);
        self.page_bytes += if command.seals { response.len() as u64 } else { 0 };
        response
    }

    pub(super) fn advance(&mut self, elapsed: Duration) {
        self.clock += elapsed;
        self.deadline.take_if(|deadline| *deadline <= self.clock);
    }
}

#[derive(Default)]
pub(super) struct Tally {
    pub(super) summary: Summary,
    pub(super) version: u32,
    pub(super) id_offset: u64,
    /// Shared with the states that snapshots restore.
    pub(super) copying: Rc<Cell<Copying>>,
    /// Unless it is 0, the digest and the pages differ from those of other replicas.
    pub(super) bias: Cell<u64>,
    /// If this is set, the state has no digest, and the bias changes the responses instead.
    pub(super) lacks_digest: Cell<bool>,
    page: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Copying {
    #[default]
    Quick,
    /// The next snapshot hangs.
    Slow,
    Hung,
    /// Snapshots do not read back as written.
    Unreadable,
}

impl StateMachine for Tally {
    type Command = Command;
    type Response = String;
    type Query = ();
    type Answer = Summary;
    type Snapshot = [(Summary, String); 1];
    const VERSION: u32 = 1;
    const APPLICATION: &'static str = "tally";

    fn apply(&mut self, index: Index, command: Command) -> String {
        let response = self.summary.write(index, &command);
        self.page = command
            .seals
            .then(|| if self.bias.get() == 0 { response.clone() } else { format!("{response}!") });
        let bias = Some(self.bias.get()).filter(|bias| *bias > 0 && self.lacks_digest.get());
        bias.map_or(response, |bias| format!("wrong by {bias}"))
    }

    fn query(&self, (): ()) -> Summary {
        assert!(!self.is_copying_snapshot(), "a query waits for the copy");
        self.summary
    }

    fn snapshot(&self) -> [(Summary, String); 1] {
        if self.copying.get() == Copying::Slow {
            self.copying.set(Copying::Hung);
        }
        let is_unreadable = self.copying.get() == Copying::Unreadable;
        [(Summary { is_unreadable, ..self.summary }, "x".repeat(self.summary.ballast as usize))]
    }

    fn restore(&mut self, (summary, _): (Summary, String)) {
        self.summary = summary;
    }

    fn empty(&self) -> Self {
        Self { copying: Rc::clone(&self.copying), ..Self::default() }
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        self.summary.advance(elapsed);
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.summary.deadline.map(|deadline| deadline - self.summary.clock)
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.page.take().map(String::into_bytes)
    }

    fn set_version(&mut self, version: u32) {
        self.version = version;
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.id_offset = active.id_offset;
    }

    fn version_of(command: &Command) -> u32 {
        command.version
    }

    fn may_grow(command: &Command) -> bool {
        !command.padding.is_empty()
    }

    fn is_keep_alive(command: &Command) -> bool {
        command.is_keep_alive
    }

    fn index_jumped(&mut self, from: Index, to: Index) {
        self.summary.jump = to.0 - from.0;
    }

    fn digest(&self) -> Option<u64> {
        (!self.lacks_digest.get()).then(|| self.summary.hash ^ self.bias.get())
    }

    fn is_copying_snapshot(&self) -> bool {
        self.copying.get() == Copying::Hung
    }
}
