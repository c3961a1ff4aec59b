//! The client's side of a session: numbers for commands, and acknowledgements.

use core::fmt;
use std::sync::{Arc, Mutex};

use crate::driver::runtime::lock;
use crate::internal::replicated::client::{CommandNumbers, SessionEnd};
use crate::replicated::{CommandNumber, SessionId};

/// A client session, for exactly-once retries. It belongs to no node.
///
/// ```
/// # use quorate::driver::service::{Served, Service};
/// # fn run<S: Served<Command = u64>>(nodes: &[Service<S>]) -> Result<(), quorate::replicated::Error> {
/// let session = nodes[0].open_session().wait()?;
/// let command = session.command();
/// let response = nodes.iter().find_map(|node| node.write_once(command.number(), 5).wait().ok());
/// # Ok(()) }
/// ```
///
/// The session ends when it is dropped, after its last [`CommandGuard`]. If it has begun no command, or one is unfinished,
/// another client may hold its id. Then it is only [released](crate::replicated::Request::ReleaseSession).
/// It stays until it expires, or until another session needs its place.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    numbers: Arc<Mutex<Numbers>>,
}

/// One command of a [`Session`]. Dropping the guard [finishes](Session::finish) the command, also in a cancelled task.
#[derive(Debug)]
#[must_use = "once the guard is dropped, the command may no longer run"]
pub struct CommandGuard {
    number: u64,
    numbers: Arc<Mutex<Numbers>>,
}

/// Ends a session through the node that opened it.
pub(super) type Closer = Box<dyn FnOnce(SessionEnd) + Send>;

/// The state that a session and its guards share. When the last of them is dropped, the session is closed or
/// released.
struct Numbers {
    session: SessionId,
    commands: CommandNumbers,
    closer: Option<Closer>,
}

impl Session {
    pub(super) fn new(id: SessionId, closer: Closer) -> Self {
        let numbers = Numbers { session: id, commands: CommandNumbers::default(), closer: Some(closer) };
        Self { id, numbers: Arc::new(Mutex::new(numbers)) }
    }

    /// The id. To hand the session to a remote client, use [`detach`](Self::detach).
    #[must_use]
    pub const fn id(&self) -> SessionId {
        self.id
    }

    /// Leaves the session open until it expires. A remote client that receives the id can number its commands itself.
    #[must_use]
    pub fn detach(self) -> SessionId {
        lock(&self.numbers).closer = None;
        self.id
    }

    /// Begins a command. Hold the guard until its last attempt has ended.
    pub fn command(&self) -> CommandGuard {
        CommandGuard { number: lock(&self.numbers).begin().number, numbers: Arc::clone(&self.numbers) }
    }

    /// The number for all attempts of a new command. In code that may be cancelled, use [`command`](Self::command).
    pub fn begin(&mut self) -> CommandNumber {
        lock(&self.numbers).begin()
    }

    /// The same number with the latest acknowledgements: for the next attempt after
    /// [`SessionFull`](crate::replicated::Cause::SessionFull).
    #[must_use]
    pub fn renew(&self, number: CommandNumber) -> CommandNumber {
        CommandNumber { session: number.session, ..lock(&self.numbers).attempt(number.number) }
    }

    /// Declares that a command will not be repeated, so the replicas may forget its response. Call this for every command:
    /// an unfinished one blocks the session after [`max_responses`](crate::replicated::SessionLimits::max_responses) more.
    pub fn finish(&mut self, number: CommandNumber) {
        lock(&self.numbers).commands.finish(number.number);
    }
}

impl CommandGuard {
    /// The number for the next attempt, with the latest acknowledgements.
    #[must_use]
    pub fn number(&self) -> CommandNumber {
        lock(&self.numbers).attempt(self.number)
    }
}

impl Drop for CommandGuard {
    fn drop(&mut self) {
        lock(&self.numbers).commands.finish(self.number);
    }
}

impl Numbers {
    fn begin(&mut self) -> CommandNumber {
        let number = self.commands.begin();
        self.attempt(number)
    }

    fn attempt(&self, number: u64) -> CommandNumber {
        self.commands.attempt(self.session, number)
    }
}

impl Drop for Numbers {
    fn drop(&mut self) {
        if let Some(closer) = self.closer.take() {
            closer(self.commands.end(self.session));
        }
    }
}

impl fmt::Debug for Numbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.commands.fmt(f)
    }
}
