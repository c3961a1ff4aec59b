//! A state machine of constant size that uses every hook of a running replica.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::{ActiveLevel, StateMachine};
use serde::{Deserialize, Serialize};

use super::{Dice, ms};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Command {
    pub id: u64,
    /// It lengthens the response and the page too.
    pub padding: String,
    pub seals: bool,
    pub sets_deadline: bool,
    pub version: u32,
}

impl Command {
    pub fn random(id: u64, dice: &mut Dice) -> Self {
        Self {
            id,
            padding: "x".repeat(dice.pick(&[0, 0, 1, 5, 20, 60])),
            seals: dice.one_in(5),
            sets_deadline: dice.one_in(16),
            version: dice.one_in(16).into(),
        }
    }
}

/// All that the entries have done to a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    pub writes: u64,
    pub hash: u64,
    pub pages: u64,
    pub clock: Duration,
    pub deadline: Option<Duration>,
}

impl Summary {
    pub fn write(&mut self, index: Index, command: &Command) -> String {
        self.writes += 1;
        self.hash = self.hash.rotate_left(7) ^ command.id ^ (index.0 << 16);
        self.pages += u64::from(command.seals);
        if command.sets_deadline {
            self.deadline = Some(self.clock + ms(150));
        }
        format!("{}{}", self.writes, command.padding)
    }

    pub fn advance(&mut self, elapsed: Duration) {
        self.clock += elapsed;
        self.deadline.take_if(|deadline| *deadline <= self.clock);
    }
}

#[derive(Default)]
pub struct Tally {
    pub summary: Summary,
    pub version: u32,
    pub id_offset: u64,
    /// Shared with the states that snapshots restore.
    pub copying: Rc<Cell<Copying>>,
    page: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum Copying {
    #[default]
    Quick,
    /// The next snapshot hangs.
    Slow,
    Hung,
}

impl StateMachine for Tally {
    type Command = Command;
    type Response = String;
    type Query = ();
    type Answer = Summary;
    type Snapshot = [Summary; 1];
    const VERSION: u32 = 1;

    fn apply(&mut self, index: Index, command: Command) -> String {
        let response = self.summary.write(index, &command);
        self.page = command.seals.then(|| response.clone());
        response
    }

    fn query(&self, (): ()) -> Summary {
        assert!(!self.is_copying_snapshot(), "a query waits for the copy");
        self.summary
    }

    fn snapshot(&self) -> [Summary; 1] {
        if self.copying.get() == Copying::Slow {
            self.copying.set(Copying::Hung);
        }
        [self.summary]
    }

    fn restore(&mut self, summary: Summary) {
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

    fn digest(&self) -> Option<u64> {
        Some(self.summary.hash)
    }

    fn is_copying_snapshot(&self) -> bool {
        self.copying.get() == Copying::Hung
    }
}
