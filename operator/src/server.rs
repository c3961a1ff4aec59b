//! The server that runs inside a node. It answers operator commands on the Unix socket, and serves metrics
//! and probes over HTTP.

use std::fmt;
use std::io::{self, BufReader};
use std::path::Path;

use quorate::driver::LogQueue;
use quorate::driver::service::{Event, Obstacle, Served, Service};
use quorate::id::NodeId;
use quorate::raft::Notice;
use quorate::replicated::{self, Cause};

use crate::acceptor::Acceptor;
use crate::error::cannot;
use crate::output::log_node;
use crate::protocol::{Request, Response, SILENCE_TIMEOUT, receive, send};
use crate::report::Report;
use crate::socket::{self, Stream};
use crate::upload::send_backup;
use crate::{Error, Monitoring, Operated, http};

/// How `status` and the log name the hold after a disaster recovery.
pub(crate) const HOLD: &str =
    "holds every new saga after a recovery: reconcile and release the held ones, and run `sagas lift-hold`";

/// A [`Mounted`] service.
pub type Server<S> = Mounted<Service<S>>;

impl<S: Served> Server<S> {
    /// As [`Mounted::new`].
    ///
    /// # Errors
    /// A socket cannot be opened, for example because another process uses it.
    pub fn mount(
        service: &Service<S>,
        directory: impl AsRef<Path>,
        monitoring: &Monitoring,
    ) -> Result<Self, Error> {
        Self::new(service, directory, monitoring)
    }

    /// The service, for the program's clients.
    #[must_use]
    pub const fn service(&self) -> &Service<S> {
        self.node()
    }
}

/// Answers operators and monitors for [any kind of node](Operated), on threads of its own. It uses at most 20 descriptors.
#[must_use = "dropping it closes its sockets"]
pub struct Mounted<N> {
    node: N,
    _acceptors: [Option<Acceptor>; 2],
}

impl<N: Operated> Mounted<N> {
    /// Opens the [socket for commands](crate#access) in the node's `directory`, and the HTTP endpoint if one is asked for.
    /// To stop the node at a signal, call [`on_stop_signal`](crate::on_stop_signal).
    ///
    /// # Errors
    /// A socket cannot be opened, for example because another process uses it.
    pub fn new(node: &N, directory: impl AsRef<Path>, monitoring: &Monitoring) -> Result<Self, Error> {
        let directory = directory.as_ref();
        let operated = node.clone();
        let commands = socket::listen(directory, move |stream| serve(&operated, &stream))
            .map_err(cannot(format_args!("listen for operators in {}", directory.display())))?;
        let monitors = monitoring.metrics.map(|address| {
            http::listen(address, node.clone()).map_err(cannot(format_args!("listen on --metrics {address}")))
        });
        Ok(Self { node: node.clone(), _acceptors: [commands, monitors.transpose()?] })
    }

    /// The node, for the program's clients.
    #[must_use]
    pub const fn node(&self) -> &N {
        &self.node
    }

    /// Blocks until the node has stopped. Meanwhile it takes the node's events, and prints them to standard error.
    ///
    /// # Errors
    /// The node has stopped because of a failure.
    pub fn join(self) -> Result<(), Error> {
        let me = self.node.health().node;
        self.log_events();
        let outcome = self.node.join().inspect(|()| log_node::<N>(me, "stopped"));
        LogQueue::flush_all();
        outcome.map_err(Error::Node)
    }

    /// Prints the node's events until it has stopped.
    pub(crate) fn log_events(&self) {
        let me = self.node.health().node;
        let mut last = String::new();
        while let Some(line) = self.node.next_log_line() {
            // Skip consecutive duplicates. A peer that we reject keeps retrying, and would flood the log with
            // the same line.
            if line != last {
                log_node::<N>(me, &line);
                last = line;
            }
        }
    }
}

impl<N: fmt::Debug> fmt::Debug for Mounted<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Mounted").field(&self.node).finish()
    }
}

pub(crate) fn describe(event: &Event) -> String {
    match event {
        Event::Registering => "is new: the first start of a cluster needs every node".to_owned(),
        Event::Raft(Notice::Joining { store }) => {
            format!(
                "waits to join: run `members add` or `members replace` at the leader, with `--store {store}`"
            )
        }
        Event::Raft(Notice::LeaderChanged { term, leader: Some(leader) }) => {
            format!("node {} leads term {}", leader.0, term.0)
        }
        Event::Raft(Notice::LeaderChanged { leader: None, .. }) => "knows no leader".to_owned(),
        Event::Raft(Notice::MembersChanged { members }) => {
            let members =
                members.members().iter().map(|member| format!("{} {:?}", member.node.0, member.status));
            format!("the members are {}", members.collect::<Vec<_>>().join(", "))
        }
        Event::Raft(Notice::NotRegistered { peer, reason }) => {
            format!("is rejected by node {}: {reason}", peer.0)
        }
        Event::Raft(Notice::Rejected { from, reason }) => format!("rejects node {}: {reason}", from.0),
        Event::Raft(Notice::LongMessagesLost { peer }) => {
            format!("reaches node {} only with short messages: check the MTU of the path", peer.0)
        }
        Event::NeedsOperator { description, .. } => format!("needs an operator: {description}"),
        other => format!("{other:?}"),
    }
}

fn serve(node: &impl Operated, stream: &Stream) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    stream.set_write_timeout(Some(SILENCE_TIMEOUT))?;
    let response = match receive(&mut BufReader::new(stream)) {
        Ok(Request::Status) => {
            let health = node.health();
            let mut report = Report::new(&health, &node.members(), node.joining_store());
            report.warnings = node.warnings();
            let text =
                report.warnings.iter().fold(health.to_string(), |text, line| format!("{text}\n{line}"));
            Response::Status { text, report: report.into() }
        }
        Ok(Request::Change(changes)) => match node.change_members(changes) {
            Ok(()) => Response::Done,
            Err(error @ replicated::Error::NotApplied(cause))
                if error.is_transient() && cause != Cause::Stopped =>
            {
                Response::Busy(cause.to_string())
            }
            Err(error) => Response::Failed(error.to_string()),
        },
        Ok(Request::Lead(to)) => match hand_over(node, to) {
            Ok(()) => Response::Done,
            Err(error) => Response::Failed(format!("the handover to node {} has failed: {error}", to.0)),
        },
        Ok(Request::Backup) => send_backup(node, stream)?,
        Ok(Request::Own(request)) => match serde_json::from_value(request).map(|it| node.answer(it)) {
            Ok(Ok(answer)) => Response::Own(serde_json::to_value(answer)?),
            Ok(Err(error)) => Response::Failed(error.to_string()),
            Err(_) => {
                Response::Failed("the node lacks this command: use the program that it runs".to_owned())
            }
        },
        Err(error) => Response::Failed(format!("the node cannot read the request: {error}")),
    };
    send(stream, &response)
}

/// Transfers the leadership to `to`. Writes pause during a transfer, so we fail without starting one if we
/// already know that `to` cannot take over, for example because it is unreachable.
fn hand_over(node: &impl Operated, to: NodeId) -> Result<(), Error> {
    let health = node.health();
    let target = health.members.iter().find(|member| member.node == to && to != health.node);
    match target.and_then(|target| target.waits_for) {
        None | Some(Obstacle::Entries(_) | Obstacle::Promotion) => node.transfer_leadership(to),
        Some(obstacle) => {
            Err(Error::Refused(format!("{obstacle}. Choose another voter, or try again later")))
        }
    }
}
