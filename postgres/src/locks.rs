//! Keeps prepares that wait for locks from filling the pool (head-of-line blocking).
//!
//! Half of the work connections may wait for a lock: a prepare needs a *turn* for that. Without a turn, it has a short `lock_timeout`. When that
//! expires, it rolls back and queues without a connection. It runs again with the next turn, or after a pause, since its own row may be free by then.
//!
//! A queued prepare still has its place at the coordinator. So while no turn ends, the queue is bounded, and further prepares fail soon.
//!
//! An ordinary transaction cannot run again, so it always may wait. It takes a turn or a spare place, which leaves a quarter of the connections to prepares.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate::driver::transactions::ResourceError;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;

use crate::Error;
use crate::pool::{Connections, Lane};
use crate::session::Session;

/// The `lock_timeout` of a prepare without a turn.
const SHORT_WAIT: Duration = Duration::from_millis(100);
/// The pause between two such attempts. The turns count as stalled if none has begun for as long.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct LockWaits {
    turns: Semaphore,
    last_turn: Cell<Instant>,
    /// The prepares that may queue while the turns are stalled.
    queue: Semaphore,
    /// The ordinary transactions that may run without a turn.
    spare: Semaphore,
}

impl LockWaits {
    pub(crate) fn new(connections: usize) -> Self {
        Self {
            turns: Semaphore::new(connections.div_ceil(2)),
            last_turn: Cell::new(Instant::now()),
            queue: Semaphore::new(connections),
            spare: Semaphore::new(connections / 2 - connections / 4),
        }
    }
}

/// Runs an ordinary transaction.
pub(crate) async fn run_once<T>(
    connections: &Rc<Connections>,
    transaction: impl AsyncFnOnce(&Session) -> Result<T, Error>,
) -> Result<T, Error> {
    let waits = &connections.lock_waits;
    let begun = Instant::now();
    let either = async {
        let mut spare = pin!(waits.spare.acquire());
        let mut turn = pin!(waits.turns.acquire());
        poll_fn(|cx| {
            let place = spare.as_mut().poll(cx);
            if place.is_ready() { place } else { turn.as_mut().poll(cx) }
        })
        .await
    };
    let _place = connections.in_time(begun, either).await?;
    connections.run(Lane::Work, begun, transaction).await
}

/// Runs `prepare` until it ends otherwise than by the short `lock_timeout`. After an error it must have rolled back.
pub(crate) async fn run_prepare<T>(
    connections: &Rc<Connections>,
    prepare: impl AsyncFn(&Session, &Attempt) -> Result<T, Error>,
) -> Result<T, Error> {
    let waits = &connections.lock_waits;
    let begun = Instant::now();
    // It outlives the pauses, so that turns are given in order.
    let mut next_turn = pin!(waits.turns.acquire());
    let mut turn = None;
    let mut place_in_queue = None;
    loop {
        let mut may_repeat = false;
        let once = async |session: &Session| {
            let turn = turn.take().or_else(|| waits.turns.try_acquire().ok());
            if turn.is_some() {
                waits.last_turn.set(Instant::now());
            }
            let is_short = turn.is_none() && session.lock_timeout > SHORT_WAIT;
            let attempt = Attempt { is_short, begun: Instant::now(), has_aborted: Cell::new(false) };
            let result = prepare(session, &attempt).await;
            may_repeat = result.as_ref().is_err_and(|error| attempt.has_met_lock(error))
                && begun.elapsed() < session.lock_timeout;
            result
        };
        let result = connections.run(Lane::Work, begun, once).await;
        if !may_repeat {
            return result;
        }
        place_in_queue = place_in_queue.or_else(|| waits.queue.try_acquire().ok());
        if place_in_queue.is_none() && waits.last_turn.get().elapsed() > PAUSE {
            // Its own row may only be busy, while the queue waits for another one.
            if begun.elapsed() < PAUSE {
                continue;
            }
            return result;
        }
        if let Ok(given) = connections.in_time(begun, timeout(PAUSE, &mut next_turn)).await? {
            turn = given.ok();
        }
    }
}

/// One run of the statements of a branch.
pub(crate) struct Attempt {
    is_short: bool,
    begun: Instant,
    /// Whether a statement has failed. The application may have turned that error into one of its own, or ignored it.
    has_aborted: Cell<bool>,
}

impl Attempt {
    /// What must precede the statements, in their transaction.
    pub(crate) fn settings(&self) -> String {
        if self.is_short {
            format!("SET LOCAL lock_timeout = {}", SHORT_WAIT.as_millis())
        } else {
            String::new()
        }
    }

    pub(crate) async fn watch(
        &self,
        session: &Session,
        statements: impl Future<Output = Result<(), ResourceError>>,
    ) -> Result<(), ResourceError> {
        let result = statements.await;
        if self.may_have_expired() {
            let check = session.client.batch_execute("SELECT").await;
            self.has_aborted
                .set(check.is_err_and(|error| error.code() == Some(&SqlState::IN_FAILED_SQL_TRANSACTION)));
        }
        result
    }

    fn may_have_expired(&self) -> bool {
        self.is_short && self.begun.elapsed() >= SHORT_WAIT
    }

    fn has_met_lock(&self, error: &Error) -> bool {
        let cause = if let Error::Database(error) = error { error.as_db_error() } else { None };
        match cause.filter(|cause| *cause.code() != SqlState::IN_FAILED_SQL_TRANSACTION) {
            // `NOWAIT` has the same code, from another routine.
            Some(cause) => {
                self.may_have_expired()
                    && *cause.code() == SqlState::LOCK_NOT_AVAILABLE
                    && cause.routine() == Some("ProcessInterrupts")
            }
            None => self.has_aborted.get(),
        }
    }
}
