//! Client connections: one task each. Requests may be pipelined; they take effect in order, and replies keep that order.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use quorate::driver::service::{Condition, Service};
use quorate::replicated::{Cause, Error};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsAcceptor;

use crate::args::ClientArgs;
use crate::command::{Op, Outcome};
use crate::node::Node;
use crate::password::Password;
use crate::pipeline::{Batch, Pending, Pipeline};
use crate::reply::{Protocol, Reply};
use crate::requests::{self, Local};
use crate::socket::{Backlog, CHUNK_BYTES, Socket, Stream};
use crate::tls::Certificate;
use crate::{describe, members};

/// The most clients at a time, if the limit of open files allows.
const CLIENTS_MAX: usize = 512;
/// This many are admitted under any limit.
const CLIENTS_MIN: usize = 8;
/// The most descriptors that [`quorate_operator::Server`] uses.
const OPERATOR_DESCRIPTORS: usize = 20;
/// The time for the TLS handshake and the password together. Without it, anyone could occupy the places of clients.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcomes of a batch that have no reply yet.
type Outcomes = Result<vec::IntoIter<Outcome>, Error>;

/// The conditions for clients.
pub(crate) struct Admission {
    pub(crate) password: Option<Password>,
    certificate: Option<Certificate>,
    backlog: Backlog,
    clients_max: usize,
}

impl Admission {
    pub(crate) fn load(args: &ClientArgs) -> Result<Self, String> {
        let files = args.client_cert.as_ref().zip(args.client_key.as_ref());
        Ok(Self {
            password: Password::load(args.password_file.as_deref())?,
            certificate: files.map(|(certificate, key)| Certificate::load(certificate, key)).transpose()?,
            backlog: Backlog::new(args.max_backlog),
            clients_max: CLIENTS_MAX,
        })
    }

    /// Shares the `descriptors` that peers and store leave between clients and the operator.
    pub(crate) fn limit_clients(&mut self, descriptors: usize) {
        self.clients_max = descriptors.saturating_sub(OPERATOR_DESCRIPTORS).clamp(CLIENTS_MIN, CLIENTS_MAX);
    }
}

/// Accepts clients until the process ends.
pub(crate) async fn accept(node: Node, listener: TcpListener, mut admission: Admission) {
    let places = Arc::new(Semaphore::new(admission.clients_max));
    for id in 1.. {
        let Ok((stream, _)) = listener.accept().await else {
            // Most likely there are no file descriptors left: wait until clients disconnect.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            // The socket does not block: the reply normally fits into its buffer, and is optional.
            let error = format!("-ERR max number of clients reached: {}\r\n", admission.clients_max);
            let _ = stream.into_std().and_then(|mut stream| stream.write(error.as_bytes()));
            continue;
        };
        let (node, backlog) = (node.clone(), admission.backlog.clone());
        let tls = admission.certificate.as_mut().map(Certificate::acceptor);
        let pipeline = Pipeline::new(admission.password.clone());
        // An error is not reported: the client notices itself when its connection breaks.
        tokio::spawn(async move {
            let (_place, deadline) = (place, Instant::now() + LOGIN_TIMEOUT);
            let socket = Socket::new(timeout_at(deadline, handshake(stream, tls)).await??, backlog);
            let (name, protocol, out) = (Bytes::new(), Protocol::Resp2, Vec::new());
            Connection { node, socket, pipeline, id, name, protocol, out }.serve(deadline).await
        });
    }
}

async fn handshake(stream: TcpStream, tls: Option<TlsAcceptor>) -> io::Result<Box<dyn Stream>> {
    stream.set_nodelay(true)?;
    Ok(match tls {
        Some(tls) => Box::new(tls.accept(stream).await?),
        None => Box::new(stream),
    })
}

struct Connection {
    node: Node,
    socket: Socket,
    pipeline: Pipeline,
    id: i64,
    name: Bytes,
    protocol: Protocol,
    /// Encoded replies that are not sent yet.
    out: Vec<u8>,
}

impl Connection {
    /// Serves the client until it disconnects, sends a malformed request, or has not sent the password by the deadline.
    async fn serve(mut self, deadline: Instant) -> io::Result<()> {
        loop {
            let goes_on = match self.pipeline.next_batch() {
                batch if self.pipeline.requests.is_unauthenticated => {
                    timeout_at(deadline, self.step(batch)).await?
                }
                batch => self.step(batch).await,
            };
            if !goes_on? {
                return self.socket.close().await;
            }
        }
    }

    /// Answers a batch, or receives more requests if there is none. Returns whether the connection stays open.
    async fn step(&mut self, batch: Option<Batch>) -> io::Result<bool> {
        let Some(batch) = batch else {
            return self.socket.receive(|bytes| self.pipeline.requests.push(bytes)).await;
        };
        let is_mixed = batch.ops.iter().any(Op::may_grow) && !batch.ops.iter().all(Op::may_grow);
        let mut copy = is_mixed.then(|| batch.ops.clone().into_iter());
        let mut outcomes = self.run(batch.ops).await;
        copy.take_if(|_| !matches!(outcomes, Err(Error::NotApplied(Cause::DiskFull(_)))));
        for pending in batch.replies {
            // The quota has refused the batch as a whole. Its reads and deletions must go on, so each request runs alone.
            if let Some(ops) = &mut copy {
                outcomes = self.run(ops.take(pending.operations()).collect()).await;
            }
            match pending {
                Pending::Exec(queued) if outcomes.is_ok() => {
                    Reply::write_array_head(queued.len(), &mut self.out);
                    for pending in queued {
                        self.answer(pending, &mut outcomes).await?;
                    }
                }
                pending => self.answer(pending, &mut outcomes).await?,
            }
        }
        self.flush().await?;
        Ok(!batch.is_last)
    }

    /// Runs operations atomically and in order: as one entry of the log, or as one linearizable read.
    async fn run(&mut self, ops: Vec<Op>) -> Outcomes {
        let Node { service, has_planted_bug } = &self.node;
        let outcomes = if ops.is_empty() {
            Vec::new()
        } else if ops.iter().all(|op| matches!(op, Op::Read(_))) {
            let reads =
                ops.into_iter().filter_map(|op| if let Op::Read(read) = op { Some(read) } else { None });
            let read = if *has_planted_bug { Service::read_local } else { Service::read };
            read(service, reads.collect()).await?
        } else {
            service.write(ops).await?
        };
        Ok(outcomes.into_iter())
    }

    async fn answer(&mut self, pending: Pending, outcomes: &mut Outcomes) -> io::Result<()> {
        let reply = match (pending, outcomes) {
            (Pending::Reply(reply), _) => reply,
            (Pending::Local(request), _) => self.on_local(request).await,
            (_, Err(Error::NotApplied(_))) if self.node.service.health().condition == Condition::Removed => {
                Reply::error("CLUSTERDOWN this node was removed from the cluster; not applied")
            }
            (_, Err(error)) => Reply::from(*error),
            (_, Ok(outcomes)) => outcomes.next().map_or(Reply::Null, Reply::from),
        };
        self.send(reply).await
    }

    async fn on_local(&mut self, request: Local) -> Reply {
        match request {
            Local::Hello { protocol, name } => {
                self.protocol = protocol.unwrap_or(self.protocol);
                self.name = name.unwrap_or_else(|| self.name.clone());
                describe::hello(self.protocol, self.id)
            }
            Local::SetName(name) => {
                self.name = name;
                Reply::OK
            }
            Local::GetName if self.name.is_empty() => Reply::Null,
            Local::GetName => Reply::Bulk(self.name.clone()),
            Local::Id => Reply::Integer(self.id),
            Local::Commands(names) => requests::describe(&names),
            Local::Info(sections) => describe::info(&self.node.service, &sections).await,
            Local::Cluster(topology) => describe::cluster(&self.node.service, topology),
            Local::Change(request) => members::change(&self.node.service, request).await,
        }
    }

    async fn send(&mut self, reply: Reply) -> io::Result<()> {
        let (mut next, mut stack) = (Some(reply), Vec::new());
        while let Some(reply) = next {
            stack.extend(reply.write_head(self.protocol, &mut self.out).into_iter().rev());
            if self.out.len() >= CHUNK_BYTES {
                self.flush().await?;
            }
            next = stack.pop();
        }
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        // A client without the password gets no part of the backlog.
        self.socket.send(&self.out, !self.pipeline.requests.is_unauthenticated).await?;
        self.out.clear();
        Ok(())
    }
}
