//! What the clients were told, and its check for linearizability. The final journal gives the order, so the check needs no search.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate::driver::sharding::Error;
use quorate::testing::simulation::{Down, Sim, SimNode};

use super::journals::{Append, Journal, Name, Node, Token, append};

pub struct History {
    sim: Sim,
    next_token: AtomicU32,
    calls: Mutex<Vec<Call>>,
}

/// A request of a [`Node`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Method {
    Write,
    WriteHere,
    Read,
    ReadHere,
    ReadCaughtUp,
}

#[derive(Debug)]
struct Call {
    method: Method,
    name: Name,
    token: Token,
    began: Duration,
    ended: Duration,
    result: Result<Result<Output, Error>, Down>,
}

#[derive(Debug)]
enum Output {
    Length(usize),
    Journal(Journal),
}

impl History {
    pub fn new(sim: Sim) -> Self {
        Self { sim, next_token: AtomicU32::new(0), calls: Mutex::default() }
    }

    /// Makes and records one request.
    pub async fn call(
        &self,
        node: &SimNode<Node>,
        method: Method,
        name: Name,
    ) -> Result<Result<(), Error>, Down> {
        let token = self.next_token.fetch_add(1, Relaxed);
        let command = Append { token, ..append(name) };
        let began = self.sim.now();
        let request = node.call(async |node| match method {
            Method::Write => node.write(command).await.map(Output::Length),
            Method::WriteHere => node.write_here(command).await.map(Output::Length),
            Method::Read => node.read(name).await.map(Output::Journal),
            Method::ReadHere => node.read_here(name).await.map(Output::Journal),
            Method::ReadCaughtUp => node.read_caught_up(name).await.map(Output::Journal),
        });
        let result = request.await;
        let verdict = match &result {
            Ok(reply) => Ok(reply.as_ref().map(|_| ()).map_err(Clone::clone)),
            Err(down) => Err(*down),
        };
        self.calls.lock().unwrap().push(Call { method, name, token, began, ended: self.sim.now(), result });
        verdict
    }

    /// The greatest length of the journal that a write had returned before `time`.
    pub fn acknowledged(&self, name: Name, time: Duration) -> usize {
        let calls = self.calls.lock().unwrap();
        let length = |call: &Call| if let Ok(Ok(Output::Length(length))) = call.result { length } else { 0 };
        calls.iter().filter(|call| call.name == name && call.ended < time).map(length).max().unwrap_or(0)
    }

    /// Judges the calls for `name` by its `journal`, which was read after all of them.
    pub fn check(&self, name: Name, journal: &[Token]) {
        let calls = self.calls.lock().unwrap();
        let calls: Vec<_> = calls.iter().filter(|call| call.name == name).collect();
        for (index, token) in journal.iter().enumerate() {
            assert!(!journal[..index].contains(token), "write {token} has run twice: {journal:?}");
            assert!(calls.iter().any(|call| call.token == *token), "nobody has written {token} to {name}");
        }
        let ranked: Vec<_> =
            calls.iter().filter_map(|call| Some((self.rank(call, journal)?, call))).collect();
        // A write with an unknown outcome may run after its call has ended, and a local read may be of any age.
        for (first_rank, first) in ranked.iter().filter(|(_, call)| matches!(call.result, Ok(Ok(_)))) {
            for (rank, call) in ranked.iter().filter(|(_, call)| call.method != Method::ReadCaughtUp) {
                assert!(
                    call.began <= first.ended || rank >= first_rank,
                    "not linearizable: {call:?} after {first:?}"
                );
            }
        }
    }

    /// The place of `call` in the order: the length of the journal, and whether the call is a read. `None` if it has not run.
    fn rank(&self, call: &Call, journal: &[Token]) -> Option<(usize, bool)> {
        let length = journal.iter().position(|token| *token == call.token).map(|index| index + 1);
        match &call.result {
            Ok(Ok(Output::Journal(read))) => {
                assert!(
                    journal.starts_with(read),
                    "a read is no prefix of the journal: {call:?}, {journal:?}"
                );
                return Some((read.len(), true));
            }
            Ok(Ok(Output::Length(told))) => {
                assert_eq!(length, Some(*told), "an acknowledged write is lost or misplaced: {call:?}");
            }
            Err(Down::Killed) if !matches!(call.method, Method::Write | Method::WriteHere) => {}
            Ok(Err(Error::Unknown(_))) | Err(Down::Killed) => {
                self.sim.count(if length.is_some() {
                    "unknown, and applied"
                } else {
                    "unknown, and not applied"
                });
            }
            Ok(Err(Error::NotApplied(_) | Error::Moved(_))) | Err(_) => {
                assert_eq!(length, None, "a refused write has run: {call:?}");
            }
            Ok(Err(_)) => panic!("a valid request was rejected: {call:?}"),
        }
        Some((length?, false))
    }
}
