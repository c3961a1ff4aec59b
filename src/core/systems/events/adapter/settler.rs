//! Sends one consumer's verdicts (acknowledgements, retries and so on) to the broker in batches.

use alloc::collections::VecDeque;
use alloc::string::String;

use super::{Call, Next, Outcome, Results, Sender, answers};
use crate::events::EventCommand;
use crate::events::broker::{Broker, BrokerCommand, BrokerError, Receipt, Verdict};
use crate::replicated::{Cause, Error};

/// The estimated memory of one queued verdict, which is charged to the `Budget`.
const VERDICT_BYTES: u64 = 256;

/// Sends acknowledgements and other verdicts to one group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Settler {
    group: String,
    verdicts: VecDeque<(Receipt, Verdict)>,
    /// The number of verdicts in the pending write.
    sent: usize,
}

impl Settler {
    /// The sender for `group`.
    pub fn new(group: &str) -> Self {
        Self { group: group.into(), verdicts: VecDeque::new(), sent: 0 }
    }

    /// Whether a clean stop should report it if `verdict` could not be sent. Losing any other kind of verdict
    /// does little harm, because the delivery then times out and the message is delivered again.
    pub const fn is_reported(verdict: Verdict) -> bool {
        matches!(verdict, Verdict::Ack | Verdict::Reject)
    }
}

impl Sender for Settler {
    type Item = (Receipt, Verdict);
    type Done = ();

    fn measure(_: &Self::Item) -> Result<u64, BrokerError> {
        Ok(VERDICT_BYTES)
    }

    fn is_strict(&self) -> bool {
        false
    }

    fn load(&mut self, verdicts: VecDeque<Self::Item>) {
        self.verdicts = verdicts;
    }

    fn step(&mut self, outcome: Outcome) -> Next<Results<Self>> {
        if matches!(outcome, Outcome::Begin) {
            self.sent = self.verdicts.len().min(Broker::MAX_BATCH);
            let verdicts = self.verdicts.drain(..self.sent).collect();
            let command = BrokerCommand::Settle { group: self.group.clone(), verdicts };
            return Next::Call(Call::Write(EventCommand::Broker(command)));
        }
        let is_in_doubt = outcome.is_in_doubt();
        let effects = answers::effects(outcome);
        let result = |at| match &effects {
            Ok(effects) if effects.get(at) == Some(&true) => Ok(()),
            // The broker found the receipt stale, but that may be because an earlier attempt of this same
            // write had already applied the verdict. So the outcome is unknown.
            Ok(_) if is_in_doubt => Err(Error::Unknown(Cause::TimedOut).into()),
            Ok(_) => Err(BrokerError::StaleReceipt),
            Err(error) => Err(error.clone()),
        };
        Next::Done((0..core::mem::take(&mut self.sent)).map(result).collect())
    }
}
