//! The part that runs inside a node: it answers the commands and the monitors.

use std::fmt;
use std::io::{self, BufReader, BufWriter, Write};
use std::path::Path;

use quorate::driver::service::{Event, Served, Service};
use quorate::raft::Notice;
use quorate::replicated::{self, Cause};

use crate::acceptor::Acceptor;
use crate::error::cannot;
use crate::output::log;
use crate::protocol::{Request, Response, SILENCE_TIMEOUT, receive, send};
use crate::report::Report;
use crate::socket::{self, Stream};
use crate::{Error, Monitoring, http};

/// A backup is sent in pieces of at least this size.
const PIECE_BYTES: usize = 64 << 10;

/// Answers operators and monitors for a running service, on threads of its own. It uses at most 20 descriptors.
#[must_use = "dropping it closes its sockets"]
pub struct Server<S: Served> {
    service: Service<S>,
    _acceptors: [Option<Acceptor>; 2],
}

impl<S: Served> Server<S> {
    /// Opens the [socket for commands](crate#access) in the node's `directory`, and the HTTP endpoint if one is asked for.
    ///
    /// # Errors
    /// A socket cannot be opened, for example because another process uses it.
    pub fn mount(
        service: &Service<S>,
        directory: impl AsRef<Path>,
        monitoring: &Monitoring,
    ) -> Result<Self, Error> {
        let (directory, operated, monitored) = (directory.as_ref(), service.clone(), service.clone());
        let commands = socket::listen(directory, move |stream| serve(&operated, &stream))
            .map_err(cannot(format_args!("listen for operators in {}", directory.display())))?;
        let monitors = monitoring.metrics.map(|address| {
            http::listen(address, move || monitored.health())
                .map_err(cannot(format_args!("listen on --metrics {address}")))
        });
        Ok(Self { service: service.clone(), _acceptors: [commands, monitors.transpose()?] })
    }

    /// The service, for the program's clients.
    #[must_use]
    pub const fn service(&self) -> &Service<S> {
        &self.service
    }

    /// Blocks until the node has stopped. Meanwhile it takes the node's events, and prints them to standard error.
    ///
    /// # Errors
    /// The node has stopped because of a failure.
    pub fn join(self) -> Result<(), Error> {
        let (me, mut last) = (self.service.health().node.0, String::new());
        while let Some(event) = self.service.next_event() {
            // A rejected peer repeats its messages.
            let line = describe(&event);
            if line != last {
                log(format_args!("node {me}: {line}"));
                last = line;
            }
        }
        self.service.join().map_err(Error::Node)?;
        log(format_args!("node {me}: stopped"));
        Ok(())
    }
}

impl<S: Served> fmt::Debug for Server<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Server").field(&self.service).finish()
    }
}

fn describe(event: &Event) -> String {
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
        other => format!("{other:?}"),
    }
}

fn serve<S: Served>(service: &Service<S>, stream: &Stream) -> io::Result<()> {
    stream.set_read_timeout(Some(SILENCE_TIMEOUT))?;
    stream.set_write_timeout(Some(SILENCE_TIMEOUT))?;
    let response = match receive(&mut BufReader::new(stream)) {
        Ok(Request::Status) => {
            let health = service.health();
            let report = Report::new(&health, &service.members(), service.joining_store());
            Response::Status { text: health.to_string(), report: report.into() }
        }
        Ok(Request::Change(changes)) => match service.change_members(changes).wait() {
            Ok(()) => Response::Done,
            Err(error @ replicated::Error::NotApplied(cause))
                if error.is_transient() && cause != Cause::Stopped =>
            {
                Response::Busy(cause.to_string())
            }
            Err(error) => Response::Failed(error.to_string()),
        },
        Ok(Request::Backup) => {
            let mut pieces = BufWriter::with_capacity(PIECE_BYTES, Pieces(stream));
            let result = service.backup_to(&mut pieces, |_, _| {});
            pieces.flush()?;
            result.map_or_else(|error| Response::Failed(error.to_string()), |_| Response::Done)
        }
        Err(error) => Response::Failed(format!("the node cannot read the request: {error}")),
    };
    send(stream, &response)
}

/// Announces each write, so that a failure can follow the bytes of a backup.
struct Pieces<'a>(&'a Stream);

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        send(self.0, &Response::Bytes(bytes.len() as u64))?;
        self.0.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
