//! The session that the writes of a node share. The [`SessionClient`] decides; this file makes its calls.

use std::sync::Mutex;

use super::KeyspaceNode;
use super::node::Shared;
use crate::driver::runtime::lock;
use crate::driver::service::Session;
use crate::internal::coordination::STOPPED;
use crate::replicated::client::{SessionClient, SessionEnd, SessionWrite, WriteStep};
use crate::replicated::{CommandNumber, Error};

pub(super) struct Sessions {
    client: SessionClient,
    /// The handles through which the client's sessions are ended.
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
    /// Changes the sessions, and then ends those that no write needs.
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
    /// The service may outlive its node.
    fn drop(&mut self) {
        self.change_sessions(|sessions| sessions.client.retire_session());
    }
}

/// One write. Dropping it finishes the write, also in a cancelled task.
pub(super) struct Write<'a> {
    node: &'a KeyspaceNode,
    state: Mutex<SessionWrite>,
    pub(super) result: Result<(), Error>,
}

impl<'a> Write<'a> {
    pub(super) fn begin(node: &'a KeyspaceNode) -> Self {
        Self { node, state: Mutex::new(SessionWrite::new(node.now())), result: Err(STOPPED) }
    }

    /// The number for the next attempt.
    pub(super) async fn number(&self) -> Result<CommandNumber, Error> {
        loop {
            let step = self.node.shared.sessions.until(|sessions| {
                let step = sessions.client.next(&mut lock(&self.state));
                (step != Ok(WriteStep::AwaitSession)).then_some(step)
            });
            match step.await? {
                WriteStep::Send(number) => return Ok(number),
                // Other writes wait for this session, so it is opened in the background.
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

/// A stop may drop [`open_session`] before it has a result.
fn report_stop(node: &KeyspaceNode) {
    if node.is_stopped() {
        node.shared.change_sessions(|sessions| sessions.client.on_opened(Err(STOPPED), node.now()));
    }
}
