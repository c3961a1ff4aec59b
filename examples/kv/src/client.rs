//! Client connections: one task each. Requests may be pipelined; they take effect in order, and replies keep that order.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use quorate::replicated::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::command::{Op, Outcome};
use crate::node::Node;
use crate::pipeline::{Pending, Pipeline};
use crate::reply::{Protocol, Reply};
use crate::requests::{self, Local};
use crate::{describe, members};

/// The most clients at a time: half of the usual limit of open files.
const CLIENTS_MAX: usize = 512;
/// A connection without a request for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long one write of a reply may take.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to read from a client after the last reply, before the connection is closed.
const LINGER: Duration = Duration::from_secs(1);
/// The most bytes read at a time. Replies are also written once they reach this size.
const CHUNK_BYTES: usize = 64 << 10;

/// The outcomes of a batch that have no reply yet.
type Outcomes = Result<vec::IntoIter<Outcome>, Error>;

/// Accepts clients until the process ends.
pub(crate) async fn accept(node: Node, listener: TcpListener) {
    let places = Arc::new(Semaphore::new(CLIENTS_MAX));
    for id in 1.. {
        let Ok((stream, _)) = listener.accept().await else {
            // Most likely there are no file descriptors left: wait until clients disconnect.
            sleep(Duration::from_millis(50)).await;
            continue;
        };
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else {
            // The socket does not block: the reply normally fits into its buffer, and is optional.
            let error = format!("-ERR max number of clients reached: {CLIENTS_MAX}\r\n");
            let _ = stream.into_std().and_then(|mut stream| stream.write(error.as_bytes()));
            continue;
        };
        let (node, name, out) = (node.clone(), Bytes::new(), Vec::new());
        let connection = Connection { node, stream, id, name, protocol: Protocol::Resp2, out };
        tokio::spawn(async move {
            // Nothing to report: the client notices itself when its connection breaks.
            let _ = connection.serve().await;
            drop(place);
        });
    }
}

struct Connection {
    node: Node,
    stream: TcpStream,
    id: i64,
    name: Bytes,
    protocol: Protocol,
    /// Encoded replies that are not sent yet.
    out: Vec<u8>,
}

impl Connection {
    /// Serves the client until it disconnects or sends a malformed request.
    async fn serve(mut self) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        let (mut pipeline, mut chunk) = (Pipeline::default(), Vec::with_capacity(CHUNK_BYTES));
        while timeout(IDLE_TIMEOUT, self.stream.read_buf(&mut chunk)).await?? > 0 {
            pipeline.requests.push(&chunk);
            chunk.clear();
            while let Some(batch) = pipeline.next_batch() {
                let mut outcomes = self.run(batch.ops, batch.writes).await.map(Vec::into_iter);
                for pending in batch.replies {
                    let reply = self.reply(pending, &mut outcomes).await;
                    self.send(reply).await?;
                }
                self.flush().await?;
                if batch.is_last {
                    return self.close().await;
                }
            }
        }
        Ok(())
    }

    /// Runs operations atomically and in order: as one entry of the log, or as one linearizable read.
    async fn run(&self, ops: Vec<Op>, writes: bool) -> Result<Vec<Outcome>, Error> {
        if writes {
            self.node.service.write(ops).await
        } else if ops.is_empty() {
            Ok(Vec::new())
        } else {
            let reads =
                ops.into_iter().filter_map(|op| if let Op::Read(read) = op { Some(read) } else { None });
            self.node.service.read(reads.collect()).await
        }
    }

    async fn reply(&mut self, pending: Pending, outcomes: &mut Outcomes) -> Reply {
        let next = |outcomes: &mut vec::IntoIter<Outcome>| outcomes.next().map_or(Reply::Null, Reply::from);
        match (pending, outcomes) {
            (Pending::Reply(reply), _) => reply,
            (Pending::Local(request), _) => self.on_local(request).await.unwrap_or_else(Reply::from),
            (Pending::Outcome | Pending::Exec(_), Err(error)) => Reply::from(*error),
            (Pending::Outcome, Ok(outcomes)) => next(outcomes),
            (Pending::Exec(queued), Ok(outcomes)) => {
                let reply = |queued| if let Pending::Reply(reply) = queued { reply } else { next(outcomes) };
                Reply::Array(queued.into_iter().map(reply).collect())
            }
        }
    }

    async fn on_local(&mut self, request: Local) -> Result<Reply, Error> {
        Ok(match request {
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
            Local::Info(sections) => describe::info(&self.node, &sections).await?,
            Local::Cluster(topology) => describe::cluster(&self.node, topology).await?,
            Local::Change(request) => members::change(&self.node.service, request).await,
        })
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
        timeout(WRITE_TIMEOUT, self.stream.write_all(&self.out)).await??;
        self.out.clear();
        Ok(())
    }

    /// Closes the connection after the last reply. Reads and drops input for a while first: a socket that is closed
    /// with unread input resets the connection, and the client might lose the reply.
    async fn close(mut self) -> io::Result<()> {
        self.stream.shutdown().await?;
        timeout(LINGER, tokio::io::copy(&mut self.stream, &mut tokio::io::sink())).await?.map(drop)
    }
}
