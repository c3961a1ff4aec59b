//! The relay of an [outbox](crate::events::outbox).

use core::future::poll_fn;
use core::task::Poll;

use super::Deferred;
use crate::events::outbox::{Outbox, OutboxRow, RelayError};
use crate::internal::events::{Round, Rounds};

/// Publishes up to `limit` unsent rows, marks those that were acknowledged, and returns their number. Call it in a loop, and
/// pause when it returns 0 or fails. Several relays may run at once.
///
/// `publish` must succeed only when the row is durable at its destination. Rows of different keys are in flight together. A
/// failure holds back the later rows of its key. The call reads past such keys, sends the rows of others, and then returns the
/// first failure. It reads at most 16 times, because the destination may be down for all keys.
///
/// So with a limit of 500, the refused rows of 8,000 keys hold back all later rows, until their destination accepts them. A full group
/// can cause that: start its consumers, or raise `limit`. In PostgreSQL, each round passes over all rows of a refused key again.
///
/// ```no_run
/// # use quorate::driver::events::{EventNode, RelayError, relay};
/// # use quorate::events::{EventError, ExpectedVersion, outbox::Outbox};
/// # async fn run<O: Outbox>(node: EventNode, mut outbox: O) -> Result<(), RelayError<O::Error, EventError>> {
/// let sent = relay(&mut outbox, 500, |row| node.append(&row.key, ExpectedVersion::Any, [row.to_event()])).await?;
/// # Ok(()) }
/// ```
pub fn relay<O: Outbox, T, E, F: Future<Output = Result<T, E>>>(
    outbox: &mut O,
    limit: usize,
    mut publish: impl FnMut(OutboxRow) -> F,
) -> Deferred<impl Future<Output = Result<usize, RelayError<O::Error, E>>>> {
    Deferred::new(async move {
        let mut rounds = Rounds::new(limit);
        let mut rows = outbox.unsent(rounds.remaining()).await.map_err(RelayError::Outbox)?;
        let mut first = None;
        loop {
            let mut round = rounds.begin(rows);
            publish_all(&mut round, &mut publish).await;
            if !round.acknowledged().is_empty() {
                outbox.mark_sent(round.acknowledged()).await.map_err(RelayError::Outbox)?;
            }
            if !rounds.end(round.acknowledged()) {
                // A further round runs only after a failure. So if there were several, report the error of
                // the first round, which is the oldest.
                return first.unwrap_or(round).finish();
            }
            first.get_or_insert(round);
            rows =
                outbox.unsent_except(rounds.remaining(), rounds.held()).await.map_err(RelayError::Outbox)?;
        }
    })
}

async fn publish_all<T, E, F: Future<Output = Result<T, E>>>(
    round: &mut Round<E>,
    publish: &mut impl FnMut(OutboxRow) -> F,
) {
    let mut in_flight = Vec::new();
    // Each iteration starts publishing the rows that have become ready, then waits until at least one publish
    // finishes, which may make the next row with its key ready.
    loop {
        in_flight.extend(round.take_ready().into_iter().map(|row| (row.id, Box::pin(publish(row)))));
        if round.is_over() {
            break;
        }
        poll_fn(|cx| {
            let before = in_flight.len();
            in_flight.retain_mut(|(id, sending)| {
                sending.as_mut().poll(cx).map(|result| round.published(*id, result.map(drop))).is_pending()
            });
            if in_flight.len() < before { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }
}
