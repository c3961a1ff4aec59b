//! A client's connection to one node. One task dials, greets and reads, and another writes.
//!
//! The `Caller` decides when the node is dead, and then closes the connection.

use core::mem::take;
use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::runner::Runner;
use crate::Payload;
use crate::driver::network::dialer::{Dialer, Dialing};
use crate::driver::network::endpoint::Endpoint;
use crate::driver::network::link::AnyLink;
use crate::driver::network::link_error::{LinkError, LinkErrorKind};
use crate::driver::network::options::Options;
#[cfg(feature = "tls")]
use crate::driver::network::tls::ClientKey;
use crate::driver::network::two_way::{FrameReader, WriteHalf};
use crate::driver::runtime::OnDrop;
use crate::driver::runtime::duplex::Closer;
use crate::driver::runtime::monitor::Monitor;
use crate::id::NodeId;
use crate::internal::replicated::client::{
    CLIENT, ENVELOPE_BYTES, MAX_REPLY_BYTES, PORT, PortRefusal, ToClient, ToNode, VERSION,
};
use crate::raft::Refusal;
use crate::replicated::{Cause, Encoded, Error, Notice, Request};
use crate::time::Time;
use crate::wire::frame::Address;

/// A node closes a connection that has been silent for five times as long.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Lets the writer of a dropped client end, even if its node never reads again.
const WRITE_TIMEOUT: Duration = Duration::from_mins(5);

/// What all connections of one client share.
pub(super) struct Connector {
    pub(super) options: Options,
    link: AnyLink,
    /// For each address, its dialer and the number of connections so far.
    nodes: Vec<(Endpoint, Arc<Dialer>, AtomicUsize)>,
    application: &'static str,
    #[cfg(feature = "tls")]
    key: Option<ClientKey>,
}

impl Connector {
    pub(super) fn new(options: Options, endpoints: Vec<Endpoint>, application: &'static str) -> Self {
        let dialing = Dialing::new(&options);
        let node = |(endpoint, number): (Endpoint, u64)| {
            (endpoint.clone(), dialing.to(NodeId(number), endpoint), AtomicUsize::new(0))
        };
        Self {
            nodes: endpoints.into_iter().zip(1..).map(node).collect(),
            link: AnyLink::dialling_tcp(&options),
            options,
            application,
            #[cfg(feature = "tls")]
            key: None,
        }
    }

    #[cfg(feature = "tls")]
    pub(super) fn with_key(self, key: Option<ClientKey>) -> Self {
        Self { key, ..self }
    }
}

pub(super) struct Connection {
    /// The position of the node in the list of addresses.
    position: usize,
    outbox: Monitor<Outbox>,
}

#[derive(Default)]
struct Outbox {
    /// The requests with their deadlines. The caller limits their number.
    requests: Vec<(Request<Encoded, Encoded>, Time)>,
    /// Set once the node has welcomed us.
    max_request_bytes: Option<usize>,
    closer: Option<Closer>,
    /// The writer ends once it has sent the requests.
    is_ending: bool,
}

impl Connection {
    pub(super) fn new(position: usize) -> Arc<Self> {
        Arc::new(Self { position, outbox: Monitor::default() })
    }

    /// Queues `request`. Returns its failure instead if it is so long that the node would close the connection.
    pub(super) fn send(
        &self,
        request: Request<Encoded, Encoded>,
        deadline: Time,
    ) -> Option<Notice<Encoded, Encoded>> {
        self.outbox.change(|outbox| match &request {
            Request::Write { id, command: value, .. } | Request::Read { id, query: value }
                if let Some(limit) = outbox.max_request_bytes.filter(|limit| value.size_bytes() > *limit) =>
            {
                let refusal = Refusal::TooLarge { limit };
                Some(Notice::Failed { id: *id, error: Error::NotApplied(Cause::Refused(refusal)) })
            }
            _ => {
                outbox.requests.push((request, deadline));
                None
            }
        })
    }

    pub(super) fn close(&self) {
        let closer = self.outbox.change(|outbox| {
            outbox.is_ending = true;
            outbox.requests.clear();
            outbox.closer.take()
        });
        closer.inspect(|close| close());
    }

    /// Closes the connection after its last request, which may end the session.
    pub(super) fn close_when_sent(&self) {
        let has_writer = self.outbox.change(|outbox| {
            outbox.is_ending = true;
            outbox.max_request_bytes.is_some()
        });
        if !has_writer {
            self.close();
        }
    }

    pub(super) async fn run(self: Arc<Self>, runner: Arc<Runner>) {
        let _closes = OnDrop(|| self.close());
        let cause = self.talk(&runner).await.unwrap_or(Cause::Unreachable);
        runner.report(&self, |caller, now| caller.on_closed(cause, now));
    }

    /// Runs the connection to its end. Returns the cause if the node has refused it.
    async fn talk(self: &Arc<Self>, runner: &Arc<Runner>) -> io::Result<Cause> {
        let Connector { options, link, nodes, .. } = &runner.connector;
        let (endpoint, dialer, attempts) = &nodes[self.position];
        let cancelled = self.outbox.until(|outbox| outbox.is_ending.then_some(()));
        let duplex = dialer.connect(link, attempts.fetch_add(1, Ordering::Relaxed), cancelled).await?;
        let is_ending = self.outbox.change(|outbox| {
            outbox.closer = Some(duplex.closer);
            outbox.is_ending
        });
        if is_ending {
            return Ok(Cause::Unreachable);
        }
        let own = Address { cluster: options.identity.cluster, sender: CLIENT, receiver: PORT };
        let mut reader =
            FrameReader::new(&options.runtime, duplex.wire, own, MAX_REPLY_BYTES + ENVELOPE_BYTES)?;
        let report = |kind, problem: &str| {
            let text = format!("the client cannot use the node at {endpoint}: {problem}");
            options.on_link_error.report(LinkError::new(kind, None, text));
        };
        let refusal = match self.greet(runner, &mut reader).await {
            Ok(ToClient::Welcome { version: VERSION, sessions, max_request_bytes }) => {
                self.outbox.change(|outbox| outbox.max_request_bytes = Some(max_request_bytes as usize));
                self.start_writer(runner, reader.split()?)?;
                runner.report(self, |caller, now| caller.on_connected(sessions, now));
                return self.read(runner, reader).await;
            }
            Ok(ToClient::Refused(refusal)) => refusal,
            Ok(_) => {
                PortRefusal::Rejected("it speaks another version of the protocol: upgrade it".to_owned())
            }
            Err(error) => match rejection_in(&error) {
                Some(problem) => PortRefusal::Rejected(problem),
                None if self.outbox.read(|outbox| outbox.is_ending) => return Err(error),
                None => {
                    let problem =
                        "it has closed the connection: check that this is the port of `serve_clients`";
                    report(LinkErrorKind::Connect, problem);
                    return Err(error);
                }
            },
        };
        if let PortRefusal::Rejected(problem) = &refusal {
            report(LinkErrorKind::ClientRejected, problem);
        }
        Ok(refusal.cause())
    }

    /// Returns the node's first message. Each round trip restarts the caller's timeout, so a distant node gets that
    /// time for each.
    async fn greet(
        self: &Arc<Self>,
        runner: &Arc<Runner>,
        reader: &mut FrameReader<'_>,
    ) -> io::Result<ToClient> {
        let connector = &runner.connector;
        runner.report(self, |caller, now| caller.on_keep_alive(now));
        #[cfg(feature = "tls")]
        if let Some(key) = &connector.key {
            key.connect(reader, &connector.options).await?;
            runner.report(self, |caller, now| caller.on_keep_alive(now));
        }
        reader
            .greet(&ToNode::Hello { version: VERSION, application: connector.application.to_owned() })
            .await?;
        loop {
            if let Some(message) = reader.next()? {
                return Ok(message);
            }
            reader.receive().await?;
        }
    }

    async fn read(self: &Arc<Self>, runner: &Arc<Runner>, mut reader: FrameReader<'_>) -> io::Result<Cause> {
        let mut notices = Vec::new();
        loop {
            while !reader.receive().await? {}
            while let Some(message) = reader.next()? {
                notices.push(match message {
                    ToClient::SessionOpened { id, session } => Notice::SessionOpened { id, session },
                    ToClient::Applied { id, response } => Notice::Applied { id, response },
                    ToClient::Answered { id, answer } => Notice::Answered { id, answer },
                    ToClient::Failed { id, error } => Notice::Failed { id, error },
                    ToClient::Welcome { .. } | ToClient::Refused(_) => return Ok(Cause::Unreachable),
                });
            }
            runner.report(self, |caller, now| {
                caller.on_keep_alive(now);
                notices.drain(..).for_each(|notice| caller.on_notice(notice, now));
            });
            notices.clear();
        }
    }

    fn start_writer(self: &Arc<Self>, runner: &Arc<Runner>, half: WriteHalf) -> io::Result<()> {
        let connection = Arc::clone(self);
        let owner = Arc::clone(runner);
        runner.tasks.spawn("client-out".to_owned(), None, async move {
            let _closes = OnDrop(|| connection.close());
            let _ = connection.write(&owner, half).await;
        })
    }

    async fn write(&self, runner: &Runner, half: WriteHalf) -> io::Result<()> {
        let runtime = &runner.tasks.runtime;
        let mut writer = half.open(runtime, WRITE_TIMEOUT)?;
        loop {
            let next = self
                .outbox
                .until(|it| (it.is_ending || !it.requests.is_empty()).then(|| take(&mut it.requests)));
            match runtime.timeout(KEEP_ALIVE_INTERVAL, next).await {
                None => writer.push_keep_alive(),
                Some(requests) if requests.is_empty() => return Ok(()),
                Some(requests) => {
                    for (request, deadline) in requests {
                        // Measure the remaining time only now, because the request may have waited behind others.
                        if let Some(message) = message_for(request, deadline.since(runtime.now())) {
                            writer.push(message).await?;
                        }
                    }
                }
            }
            writer.flush().await?;
        }
    }
}

fn message_for(request: Request<Encoded, Encoded>, timeout: Duration) -> Option<ToNode> {
    Some(match request {
        Request::OpenSession { id } => ToNode::OpenSession { id },
        Request::Write { id, command, number } => ToNode::Write { id, timeout, number: number?, command },
        Request::Read { id, query } => ToNode::Read { id, timeout, query },
        Request::CloseSession(session) => ToNode::CloseSession(session),
        Request::ReleaseSession(session) => ToNode::ReleaseSession(session),
        _ => return None,
    })
}

/// If an error of the greeting shows that the node will never accept us, says why.
fn rejection_in(error: &io::Error) -> Option<String> {
    #[cfg(feature = "tls")]
    if let Some(problem) = ClientKey::explain(error) {
        return Some(problem);
    }
    let is_foreign = error.kind() == io::ErrorKind::InvalidData;
    is_foreign.then(|| format!("{error}: check the address, and the cluster id, which a restore changes"))
}
