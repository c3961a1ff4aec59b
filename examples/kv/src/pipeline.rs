//! Pipelines and transactions: groups the requests of one connection into batches.
//!
//! Requests that are pending at a replica together may take effect in any order. So a connection has one batch in progress,
//! and a batch is one command or one query. A transaction (`MULTI` to `EXEC`) is never split, so it is atomic.

use bytes::Bytes;
use quorate::sharding::slot_of;

use crate::command::{COMMAND_BYTES_MAX, Op, READ_BYTES_MAX, Read};
use crate::password::Password;
use crate::reply::Reply;
use crate::requests::{self, Local, Request};
use crate::resp::{ARGUMENT_BYTES_MAX, Malformed, Requests};

/// The most requests of one batch. Further ones are not read until these are answered (backpressure).
const REQUESTS_MAX: usize = 512;
/// An upper bound of what the encoding of a command adds to each word.
const WORD_BYTES: usize = 4;
const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// The requests of a connection that are not in progress yet.
#[derive(Debug, Default)]
pub(crate) struct Pipeline {
    pub(crate) requests: Requests,
    /// Whether a request or a transaction must stay within one hash slot.
    pub(crate) is_sharded: bool,
    password: Option<Password>,
    transaction: Transaction,
    /// The request that did not fit into the last batch.
    next: Batch,
}

#[derive(Debug, Default)]
enum Transaction {
    #[default]
    None,
    Open(Batch),
    /// A request was refused, so `EXEC` will fail.
    Aborted,
}

/// Consecutive requests.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) ops: Vec<Op>,
    /// One for each request.
    pub(crate) replies: Vec<Pending>,
    /// Whether an operation changes the state.
    writes: bool,
    /// Whether the connection must be closed after these replies.
    pub(crate) is_last: bool,
    bytes: usize,
    /// The number of values that the operations read.
    values: usize,
}

/// The source of a reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Pending {
    /// The outcome of the next operation.
    Outcome,
    Reply(Reply),
    Local(Local),
    /// The replies of a transaction.
    Exec(Vec<Self>),
}

impl Pending {
    /// The number of operations whose outcomes this reply needs.
    pub(crate) fn operations(&self) -> usize {
        match self {
            Self::Outcome => 1,
            Self::Reply(_) | Self::Local(_) => 0,
            Self::Exec(queued) => queued.iter().map(Self::operations).sum(),
        }
    }
}

impl Pipeline {
    /// With a password, all requests but `AUTH`, `HELLO AUTH` and `QUIT` are refused until the client has sent it.
    pub(crate) fn new(password: Option<Password>) -> Self {
        let mut requests = Requests::default();
        requests.is_unauthenticated = password.is_some();
        Self { requests, password, ..Self::default() }
    }

    /// The next batch, if a complete request has arrived.
    pub(crate) fn next_batch(&mut self) -> Option<Batch> {
        let mut batch = std::mem::take(&mut self.next);
        while batch.replies.len() < REQUESTS_MAX && !batch.is_last {
            let next = match self.requests.next() {
                Ok(Some(words)) => self.on_request(&words.into_iter().map(Bytes::from).collect::<Vec<_>>()),
                Ok(None) => break,
                Err(Malformed::Http) => Batch { is_last: true, ..Batch::default() },
                Err(malformed) => Batch { is_last: true, ..Batch::reply(Reply::error(malformed)) },
            };
            if batch.replies.is_empty() {
                batch = next;
            } else if batch.has_room_for(&next) {
                batch.append(next);
            } else {
                self.next = next;
                break;
            }
        }
        (!batch.replies.is_empty() || batch.is_last).then_some(batch)
    }

    fn on_request(&mut self, words: &[Bytes]) -> Batch {
        let Some((name, arguments)) = words.split_first() else { return Batch::default() };
        let bytes = words.iter().map(|word| word.len() + WORD_BYTES).sum();
        let in_transaction = !matches!(self.transaction, Transaction::None);
        let request = requests::parse(name, arguments).map(|request| match request {
            Request::Op(Op::Read(Read::Count)) if self.is_sharded => Request::Local(Local::CountLed),
            request => request,
        });
        match request.and_then(|request| self.admit(request)) {
            Err(error) => self.refuse(error),
            Ok(Request::Op(op)) if self.crosses_slots([&op]) => self.refuse(Reply::error(CROSSSLOT)),
            Ok(Request::Op(op)) => self.run_or_queue(Batch { bytes, ..Batch::op(op) }),
            Ok(Request::Reply(reply)) => self.run_or_queue(Batch { bytes, ..Batch::reply(reply) }),
            Ok(Request::Quit) => Batch { is_last: true, ..Batch::reply(Reply::OK) },
            Ok(Request::Auth { .. }) => unreachable!("`admit` has replaced it"),
            Ok(Request::Local(Local::Change(_) | Local::CountLed)) if in_transaction => {
                self.refuse(Reply::error("ERR Command not allowed inside a transaction"))
            }
            Ok(Request::Local(request)) => {
                self.run_or_queue(Batch { bytes, replies: vec![Pending::Local(request)], ..Batch::default() })
            }
            Ok(Request::Multi) if in_transaction => {
                Batch::reply(Reply::error("ERR MULTI calls can not be nested"))
            }
            Ok(Request::Multi) => {
                self.transaction = Transaction::Open(Batch::default());
                Batch::reply(Reply::OK)
            }
            Ok(Request::Discard) => Batch::reply(match std::mem::take(&mut self.transaction) {
                Transaction::None => Reply::error("ERR DISCARD without MULTI"),
                _ => Reply::OK,
            }),
            Ok(Request::Exec) => match std::mem::take(&mut self.transaction) {
                Transaction::None => Batch::reply(Reply::error("ERR EXEC without MULTI")),
                Transaction::Open(queued) if self.crosses_slots(&queued.ops) => {
                    Batch::reply(Reply::error(CROSSSLOT))
                }
                Transaction::Open(queued) => Batch { replies: vec![Pending::Exec(queued.replies)], ..queued },
                Transaction::Aborted => {
                    Batch::reply(Reply::error("EXECABORT Transaction discarded because of previous errors."))
                }
            },
        }
    }

    fn crosses_slots<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> bool {
        let mut slots = ops.into_iter().flat_map(Op::keys).map(|key| slot_of(key));
        self.is_sharded && slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }

    /// Checks the password. Every request passes here in the order of arrival, before it can join a batch.
    fn admit(&mut self, request: Request) -> Result<Request, Reply> {
        let Request::Auth { user, password, then } = request else {
            let is_refused = self.requests.is_unauthenticated && request != Request::Quit;
            return if is_refused {
                Err(Reply::error("NOAUTH Authentication required."))
            } else {
                Ok(request)
            };
        };
        let is_right = self.password.as_ref().is_none_or(|expected| expected.matches(&password.0));
        let error = match user {
            None if self.password.is_none() => "ERR Client sent AUTH, but no password is set",
            _ if is_right && user.as_ref().is_none_or(|user| user == "default") => {
                self.requests.is_unauthenticated = false;
                return Ok(*then);
            }
            _ => "WRONGPASS invalid username-password pair",
        };
        Ok(Request::Reply(Reply::error(error)))
    }

    fn run_or_queue(&mut self, request: Batch) -> Batch {
        match &mut self.transaction {
            Transaction::None => return request,
            Transaction::Open(queued) if queued.bytes + request.bytes > COMMAND_BYTES_MAX => {
                let error = format!("ERR too big transaction: the limit is {COMMAND_BYTES_MAX} bytes");
                return self.refuse(Reply::error(error));
            }
            Transaction::Open(queued) => queued.append(request),
            Transaction::Aborted => {}
        }
        Batch::reply(Reply::Simple("QUEUED"))
    }

    fn refuse(&mut self, error: Reply) -> Batch {
        if let Transaction::Open(_) = self.transaction {
            self.transaction = Transaction::Aborted;
        }
        Batch::reply(error)
    }
}

impl Batch {
    fn reply(reply: Reply) -> Self {
        Self { replies: vec![Pending::Reply(reply)], ..Self::default() }
    }

    fn op(op: Op) -> Self {
        let values = match &op {
            Op::Read(Read::Get(_)) => 1,
            Op::Read(Read::GetMany(keys)) => keys.len(),
            _ => 0,
        };
        let writes = !matches!(op, Op::Read(_));
        Self { ops: vec![op], replies: vec![Pending::Outcome], writes, values, ..Self::default() }
    }

    /// Reads between writes share their entry of the log, as long as the largest values could not exceed its limit.
    fn has_room_for(&self, next: &Self) -> bool {
        let reads_fit = self.values + next.values <= READ_BYTES_MAX / ARGUMENT_BYTES_MAX;
        self.bytes + next.bytes <= COMMAND_BYTES_MAX && (reads_fit || !(self.writes || next.writes))
    }

    fn append(&mut self, next: Self) {
        self.ops.extend(next.ops);
        self.replies.extend(next.replies);
        self.writes |= next.writes;
        self.is_last |= next.is_last;
        self.bytes += next.bytes;
        self.values += next.values;
    }
}
