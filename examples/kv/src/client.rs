//! Client connections: one task each. Requests may be pipelined; they take effect in order (with shards, those of each
//! hash slot do), and replies keep that order.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use example_support::tls::{Reloader, ServerTls};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_rustls::TlsAcceptor;

use crate::args::ClientArgs;
use crate::backend::Node;
use crate::command::{Op, Outcome};
use crate::password::Password;
use crate::pipeline::{Batch, Pending, Pipeline};
use crate::reply::{Protocol, Reply};
use crate::requests::{self, Local};
use crate::socket::{Backlog, CHUNK_BYTES, Socket, Stream};
use crate::{describe, print_error};

/// The most clients at a time, if the limit of open files allows.
const CLIENTS_MAX: usize = 512;
/// This many are admitted under any limit.
const CLIENTS_MIN: usize = 8;
/// The most descriptors that [`quorate_operator::Server`] uses.
const OPERATOR_DESCRIPTORS: usize = 20;
/// The time for the TLS handshake and the password together. Without it, anyone could occupy the places of clients.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The results of the operations of a batch that have no reply yet.
type Results = vec::IntoIter<Result<Outcome, Reply>>;

/// The conditions for clients.
pub(crate) struct Admission {
    pub(crate) password: Option<Password>,
    certificate: Option<Reloader>,
    backlog: Backlog,
    clients_max: usize,
}

impl Admission {
    pub(crate) fn load(args: &ClientArgs) -> Result<Self, String> {
        let files = args.client_cert.clone().zip(args.client_key.clone());
        // Only the node has a certificate: clients prove themselves with the password.
        let tls =
            files.map(|(certificate, key)| ServerTls { certificate, key, authorities: None, protocols: &[] });
        Ok(Self {
            password: Password::load(args.password_file.as_deref())?,
            certificate: tls.map(|tls| Reloader::start(tls, print_error)).transpose()?,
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
pub(crate) async fn accept(node: Node, listener: TcpListener, admission: Admission) {
    let places = Arc::new(Semaphore::new(admission.clients_max));
    for id in 1..=i64::MAX {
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
        let tls = admission.certificate.as_ref().map(Reloader::acceptor);
        let mut pipeline = Pipeline::new(admission.password.clone());
        pipeline.is_sharded = matches!(node, Node::Sharded(_));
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
        let mut copy = is_mixed.then(|| batch.ops.clone());
        let mut results = self.node.run(batch.ops).await.into_iter();
        copy.take_if(|_| !results.as_slice().iter().any(is_over_quota));
        let mut copy = copy.into_iter().flatten();
        for pending in batch.replies {
            let count = pending.operations();
            let mut again;
            let ops: Vec<Op> = copy.by_ref().take(count).collect();
            // The quota has refused an entry as a whole. Its reads and deletions must go on, so each request runs alone.
            let results = if !ops.is_empty() && results.as_slice().first().is_some_and(is_over_quota) {
                results.nth(count - 1);
                again = self.node.run(ops).await.into_iter();
                &mut again
            } else {
                &mut results
            };
            match pending {
                // The operations of a transaction fail together.
                Pending::Exec(_) if count > 0 && matches!(results.as_slice(), [Err(_), ..]) => {
                    results.by_ref().take(count - 1).for_each(drop);
                    self.answer(Pending::Outcome, results).await?;
                }
                Pending::Exec(queued) => {
                    Reply::write_array_head(queued.len(), &mut self.out);
                    for pending in queued {
                        self.answer(pending, results).await?;
                    }
                }
                pending => self.answer(pending, results).await?,
            }
        }
        self.flush().await?;
        Ok(!batch.is_last)
    }

    async fn answer(&mut self, pending: Pending, results: &mut Results) -> io::Result<()> {
        let reply = match pending {
            Pending::Reply(reply) => reply,
            Pending::Local(request) => self.on_local(request).await,
            _ => results.next().map_or(Reply::Null, |result| result.map_or_else(|error| error, Reply::from)),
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
            Local::Info(sections) => self.node.info(&sections).await,
            Local::Cluster(topology) => self.node.view().reply(topology),
            Local::Change(request) => self.node.change(request).await,
            Local::CountLed => self.node.count_led().await,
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

fn is_over_quota(result: &Result<Outcome, Reply>) -> bool {
    matches!(result, Err(Reply::Error(text)) if text.starts_with("OOM "))
}
