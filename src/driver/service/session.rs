//! The client's side of a session: numbers for commands, and acknowledgements.

use std::collections::BTreeSet;

use crate::replicated::{CommandNumber, SessionId};

/// A client session, for exactly-once retries. It belongs to no node.
///
/// ```
/// # use quorate::driver::service::{Served, Service};
/// # fn run<S: Served<Command = u64>>(nodes: &[Service<S>]) -> Result<(), quorate::replicated::Error> {
/// let mut session = nodes[0].open_session().wait()?;
/// let number = session.begin();
/// let response = nodes.iter().find_map(|node| node.write_once(number, 5).wait().ok());
/// session.finish(number);
/// # Ok(()) }
/// ```
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    next: u64,
    unfinished: BTreeSet<u64>,
}

impl Session {
    pub(super) const fn new(id: SessionId) -> Self {
        Self { id, next: 0, unfinished: BTreeSet::new() }
    }

    /// The id. A remote client that receives it can number its commands itself.
    #[must_use]
    pub const fn id(&self) -> SessionId {
        self.id
    }

    /// The number for all attempts of a new command.
    pub fn begin(&mut self) -> CommandNumber {
        let number = self.next;
        self.next = number.saturating_add(1);
        self.unfinished.insert(number);
        self.renew(CommandNumber { session: self.id, number, acknowledged: 0 })
    }

    /// The same number with the latest acknowledgements: for the next attempt after
    /// [`SessionFull`](crate::replicated::Cause::SessionFull).
    #[must_use]
    pub fn renew(&self, number: CommandNumber) -> CommandNumber {
        CommandNumber { acknowledged: self.unfinished.first().copied().unwrap_or(self.next), ..number }
    }

    /// Declares that a command will not be repeated, so the replicas may forget its response. Call this for every command:
    /// an unfinished one blocks the session after [`max_responses`](crate::replicated::SessionLimits::max_responses) more.
    pub fn finish(&mut self, number: CommandNumber) {
        self.unfinished.remove(&number.number);
    }
}
