//! `Operated`, the trait through which the operator's socket and the HTTP endpoint talk to any kind of node.

use std::io::Write;
use std::path::Path;

use quorate::driver::NodeError;
use quorate::driver::service::{DiskService, DiskStateMachine, Event, Health, Member, Served, Service};
use quorate::id::NodeId;
use quorate::raft::{MemberChange, StoreId};
use quorate::replicated;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::error::cannot;
use crate::protocol::{Call, Request, Response, SILENCE_TIMEOUT, unexpected};

/// The handle of a running node that can be [mounted](crate::Mounted): it then answers `status`, `members`, probes and monitors.
///
/// The methods run on the threads of the sockets, and may block.
pub trait Operated: Clone + Send + Sync + 'static {
    /// The requests of this kind of node's own commands, which [`ask_node`] sends. Use `()` if there are none.
    type Request: Serialize + DeserializeOwned;
    /// The answers to them. One has at most 1 MiB of JSON.
    type Answer: Serialize + DeserializeOwned;

    /// What the log calls this kind of node. Each line begins with this name and the node's id.
    const LOG_NAME: &'static str = "node";

    /// As [`Service::health`]. It decides the probes, so it must not wait for the node.
    fn health(&self) -> Health;

    /// Lines that `status` prints after the health: conditions of this kind of node that need an operator. By default there are none.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// The text of `/metrics`.
    fn prometheus(&self) -> String {
        self.health().to_prometheus()
    }

    /// As [`Service::members`].
    fn members(&self) -> Vec<Member>;

    /// As [`Service::joining_store`].
    fn joining_store(&self) -> Option<StoreId>;

    /// As [`Service::change_members`], and waits for the reply.
    ///
    /// # Errors
    /// The command repeats a change that was not applied for a transient cause. It prints any other error.
    fn change_members(&self, changes: Vec<MemberChange>) -> Result<(), replicated::Error>;

    /// As [`Service::transfer_leadership`], and waits for the reply. By default the node refuses.
    ///
    /// # Errors
    /// The command prints the error.
    fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
        let _ = to;
        Err(Error::Refused("this kind of node chooses its leaders itself".to_owned()))
    }

    /// Writes a backup. By default the node refuses.
    ///
    /// # Errors
    /// The command prints the error.
    fn backup(&self, sink: &mut dyn Write) -> Result<(), Error> {
        let _ = sink;
        Err(Error::Refused("this kind of node writes no backups".to_owned()))
    }

    /// Carries out one of the node's own commands.
    ///
    /// # Errors
    /// [`ask_node`] returns the text of the error as [`Error::Refused`].
    fn answer(&self, request: Self::Request) -> Result<Self::Answer, Error>;

    /// As [`Service::next_event`].
    fn next_event(&self) -> Option<Event>;

    /// Blocks until the next event, and describes it for the log. Implement it if your node has events that
    /// an [`Event`] cannot express.
    fn next_log_line(&self) -> Option<String> {
        self.next_event().map(|event| crate::server::describe(&event))
    }

    /// As [`Service::join`].
    ///
    /// # Errors
    /// The node has stopped because of a failure.
    fn join(&self) -> Result<(), NodeError>;
}

/// Sends `request` to the node of kind `N` that runs in `directory`, and returns its [answer](Operated::answer).
///
/// # Errors
/// No such node runs there, it refuses the request, or it is silent for a minute.
pub fn ask_node<N: Operated>(directory: &Path, request: &N::Request) -> Result<N::Answer, Error> {
    let request =
        serde_json::to_value(request).map_err(|error| cannot("encode the request")(error.into()))?;
    match Call::start(directory, &Request::Own(request), SILENCE_TIMEOUT)?.response()? {
        Response::Own(answer) => serde_json::from_value(answer).map_err(|_| unexpected()),
        _ => Err(unexpected()),
    }
}

/// Implements `Operated` by forwarding to the inherent methods, which have the same names on `Service` and
/// `DiskService`.
macro_rules! forward_to_service {
    () => {
        type Request = ();
        type Answer = ();

        fn health(&self) -> Health {
            self.health()
        }

        fn members(&self) -> Vec<Member> {
            self.members()
        }

        fn joining_store(&self) -> Option<StoreId> {
            self.joining_store()
        }

        fn change_members(&self, changes: Vec<MemberChange>) -> Result<(), replicated::Error> {
            self.change_members(changes).wait()
        }

        fn transfer_leadership(&self, to: NodeId) -> Result<(), Error> {
            self.transfer_leadership(to).wait().map_err(|error| Error::Refused(error.to_string()))
        }

        fn backup(&self, sink: &mut dyn Write) -> Result<(), Error> {
            self.backup_to(sink, |_, _| {})?;
            Ok(())
        }

        fn answer(&self, (): ()) -> Result<(), Error> {
            Ok(())
        }

        fn next_event(&self) -> Option<Event> {
            self.next_event()
        }

        fn join(&self) -> Result<(), NodeError> {
            self.join()
        }
    };
}

impl<S: Served> Operated for Service<S> {
    forward_to_service!();
}

impl<D: DiskStateMachine> Operated for DiskService<D> {
    forward_to_service!();
}
