//! One round of the relay of an [outbox](crate::events::outbox).

use core::fmt;
use core::future::poll_fn;
use core::task::Poll;

use super::Deferred;
use crate::events::EventId;
use crate::events::outbox::{Outbox, OutboxRow, Relay};

/// Publishes up to `limit` unsent rows, marks those that were acknowledged, and returns their number. Call it in a loop, and
/// pause when it returns 0 or fails. Several relays may run at once.
///
/// `publish` must succeed only when the row is durable at its destination. Rows of different keys are in flight together. A
/// failure holds back the later rows of its key. A row that always fails needs your attention: once `limit` rows are held
/// back, they hold back all others.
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
        let mut round = Relay::new(outbox.unsent(limit.max(1)).await.map_err(RelayError::Outbox)?);
        let (mut in_flight, mut failure) = (Vec::new(), None);
        poll_fn(|cx| {
            loop {
                in_flight.extend(round.take_ready().into_iter().map(|row| (row.id, Box::pin(publish(row)))));
                let before = in_flight.len();
                in_flight.retain_mut(|(id, sending)| {
                    match sending.as_mut().poll(cx) {
                        Poll::Pending => return true,
                        Poll::Ready(Ok(_)) => round.acknowledge(*id),
                        Poll::Ready(Err(error)) => {
                            _ = failure.get_or_insert(RelayError::Publish { id: *id, error });
                        }
                    }
                    false
                });
                if in_flight.len() == before {
                    return if before == 0 { Poll::Ready(()) } else { Poll::Pending };
                }
            }
        })
        .await;
        if !round.acknowledged().is_empty() {
            outbox.mark_sent(round.acknowledged()).await.map_err(RelayError::Outbox)?;
        }
        failure.map_or(Ok(round.acknowledged().len()), Err)
    })
}

/// Why a round of a [`relay`] has failed. A later round publishes the unmarked rows again.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RelayError<D, E> {
    /// The database has failed.
    Outbox(D),
    /// This is the first row that was not acknowledged. The acknowledged rows are marked.
    Publish {
        /// The row.
        id: EventId,
        /// The error of the destination.
        error: E,
    },
}

impl<D: fmt::Display, E: fmt::Display> fmt::Display for RelayError<D, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outbox(error) => write!(f, "the outbox has failed: {error}"),
            Self::Publish { id, error } => write!(f, "row {id} of the outbox is not published: {error}"),
        }
    }
}

impl<D: fmt::Debug + fmt::Display, E: fmt::Debug + fmt::Display> core::error::Error for RelayError<D, E> {}
