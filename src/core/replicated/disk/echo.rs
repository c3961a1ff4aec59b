//! The state machine of a replica whose data are on disk.

use alloc::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::machine::Never;
use crate::raft::Index;
use crate::replicated::{Cause, Data, Encoded, Error, Notice, StateMachine};
use crate::wire::Encoding;

/// The encoded response of the database to a command. `None` if we never saw the response, because the
/// command was applied before a restart, or by the node whose copy of the database we installed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "its bytes are versioned on disk")]
pub struct Response(pub Option<Encoded>);

impl Response {
    /// The result for the caller.
    ///
    /// # Errors
    /// The command has run once, but its response is gone or unreadable.
    pub fn decode<R: Data>(&self) -> Result<R, Error> {
        self.0.as_ref().and_then(Encoded::decode).ok_or(Error::Unknown(Cause::ResponseNotRetained))
    }

    /// The command for which [`Echo`] returns this response.
    pub(super) fn to_command(&self) -> Encoded {
        // Encoding bytes cannot fail. If it did, the empty fallback would halt the replica as unreadable, and
        // not give a wrong answer.
        Encoded::new(self).unwrap_or_else(|| Encoded(Arc::from([])))
    }
}

/// Converts a notice for the application: decodes a response, and answers a read with the result of `read`,
/// which is `None` once the database is closed.
pub fn typed_notice<R: Data, A>(
    notice: Notice<Response, ()>,
    read: impl FnOnce() -> Option<A>,
) -> Notice<R, A> {
    match notice {
        Notice::Applied { id, response } => match response.decode() {
            Ok(response) => Notice::Applied { id, response },
            Err(error) => Notice::Failed { id, error },
        },
        Notice::Answered { id, answer: () } => match read() {
            Some(answer) => Notice::Answered { id, answer },
            None => Notice::Failed { id, error: Error::NotApplied(Cause::Stopped) },
        },
        Notice::SessionOpened { id, session } => Notice::SessionOpened { id, session },
        Notice::Done { id } => Notice::Done { id },
        Notice::Status { id, status } => Notice::Status { id, status },
        Notice::Failed { id, error } => Notice::Failed { id, error },
        Notice::Raft(notice) => Notice::Raft(notice),
        Notice::SnapshotFailed => Notice::SnapshotFailed,
        Notice::Halted(halt) => Notice::Halted(halt),
        Notice::Diverged { peer, index } => Notice::Diverged { peer, index },
        Notice::Outdated { peer, level } => Notice::Outdated { peer, level },
        Notice::Page { id, data } => Notice::Page { id, data },
        Notice::BackupReady { id, permit } => Notice::BackupReady { id, permit },
    }
}

/// A state machine without data, which returns each command as its response. A query returns nothing: its
/// answer only tells the driver that the database is now recent enough to be read.
///
/// It supports every version, so the replica's `max_version` must be no higher than that of the database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Echo;

impl StateMachine for Echo {
    type Command = Response;
    type Response = Response;
    type Query = ();
    type Answer = ();
    type Snapshot = [Never; 0];

    const VERSION: u32 = u32::MAX;
    // A `Response` contains bytes that the driver has already encoded as the application asks.
    const ENCODING: Encoding = Encoding::Postcard;

    fn apply(&mut self, _: Index, response: Response) -> Response {
        response
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [Never; 0] {
        []
    }

    fn restore(&mut self, part: Never) {
        match part {}
    }
}
