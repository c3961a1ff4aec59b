//! The aggregate: a bank account.

use quorate::events::aggregate::Aggregate;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Account {
    balance: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Command {
    Deposit { amount: u32, note: Option<String> },
    Withdraw { amount: u32, note: Option<String> },
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Booked {
    pub(crate) change: i64,
    pub(crate) note: Option<String>,
}

impl Aggregate for Account {
    const NAME: &str = "account";
    const SNAPSHOT_INTERVAL: u64 = 100;
    type Command = Command;
    type Event = Booked;
    type Rejection = String;

    fn decide(&self, command: &Command) -> Result<Vec<Booked>, String> {
        let (change, note) = match command {
            Command::Deposit { amount, note } => (i64::from(*amount), note.clone()),
            Command::Withdraw { amount, note } => (-i64::from(*amount), note.clone()),
        };
        match self.balance.checked_add(change) {
            Some(0..) => Ok(vec![Booked { change, note }]),
            _ => Err(format!("a balance of {} cannot change by {change}", self.balance)),
        }
    }

    fn evolve(&mut self, booked: &Booked) {
        self.balance += booked.change;
    }
}
