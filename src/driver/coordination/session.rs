//! The client session that all writes of a node share, so that a retried write runs only once. The
//! [`SessionClient`] makes the decisions, and this file makes the calls that it asks for.

use std::sync::Mutex;

use super::KeyspaceNode;
use super::node::Shared;
use crate::driver::runtime::lock;
use crate::driver::service::Session;
use crate::internal::coordination::STOPPED;
use crate::internal::replicated::client::{SessionClient, SessionEnd, SessionWrite, WriteStep};
use crate::replicated::{CommandNumber, Error};

pub(super) struct Sessions {
    client: SessionClient,
    /// The service's handles for the sessions that `client` uses. We need them to close or release those
    /// sessions.
    open: Vec<Session>,
}

impl Sessions {
    pub(super) const fn new(client: SessionClient) -> Self {
        Self { client, open: Vec::new() }
    }

    fn take_ended(&mut self) -> Option<(SessionEnd, Session)> {
        let end = self.client.take_ended()?;
        let (SessionEnd::Close(id) | SessionEnd::Release(id)) = end;
        let at = self.open.iter().position(|session| session.id() == id)?;
        Some((end, self.open.swap_remove(at)))
    }
}

impl Shared {
    /// Applies `change`, and then closes or releases the sessions that no write needs any more.
    fn change_sessions(&self, change: impl FnOnce(&mut Sessions)) {
        let mut ended = self.sessions.change(|sessions| {
            change(sessions);
            sessions.take_ended()
        });
        while let Some((end, session)) = ended {
            match end {
                SessionEnd::Close(_) => self.service.close_session(session),
                SessionEnd::Release(_) => drop(session),
            }
            ended = self.sessions.change(Sessions::take_ended);
        }
    }
}

impl Drop for Shared {
    /// Give up our session, because the application may keep using the service after this node is gone.
    fn drop(&mut self) {
        self.change_sessions(|sessions| sessions.client.retire_session());
    }
}

/// The session state of one write. Dropping it reports the write as finished to the `SessionClient`, even if
/// the task was cancelled.
pub(super) struct Write<'a> {
    node: &'a KeyspaceNode,
    state: Mutex<SessionWrite>,
    pub(super) result: Result<(), Error>,
}

impl<'a> Write<'a> {
    pub(super) fn begin(node: &'a KeyspaceNode) -> Self {
        Self { node, state: Mutex::new(SessionWrite::new(node.now())), result: Err(STOPPED) }
    }

    /// The session and command number for the next attempt. Waits for a session to be opened if there is
    /// none.
    pub(super) async fn number(&self) -> Result<CommandNumber, Error> {
        loop {
            let step = self.node.shared.sessions.until(|sessions| {
                let step = sessions.client.next(&mut lock(&self.state));
                (step != Ok(WriteStep::AwaitSession)).then_some(step)
            });
            match step.await? {
                WriteStep::Send(number) => return Ok(number),
                // Open the session in a background task. Other writes wait for it too, so it must not depend
                // on this write being polled.
                _ => self.node.spawn_with(open_session, report_stop),
            }
        }
    }
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        let write = lock(&self.state).clone();
        self.node.shared.change_sessions(|sessions| sessions.client.finish(write, self.result));
    }
}

async fn open_session(node: KeyspaceNode) {
    let result = node.service().open_session().await;
    let id = result.as_ref().map(Session::id).map_err(|error| *error);
    node.shared.change_sessions(|sessions| {
        sessions.client.on_opened(id, node.now());
        sessions.open.extend(result);
    });
}

/// If the node stops, [`open_session`] may be dropped before it has a result. Report a failure in its place,
/// so that the writes waiting for the session do not hang.
fn report_stop(node: &KeyspaceNode) {
    if node.is_stopped() {
        node.shared.change_sessions(|sessions| sessions.client.on_opened(Err(STOPPED), node.now()));
    }
}
