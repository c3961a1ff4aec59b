//! A consumer and its deliveries.

use core::convert::Infallible;
use core::fmt;
use core::ops::Deref;
use std::sync::Arc;

use super::super::batcher::Batcher;
use super::super::topics::step;
use super::super::{EventNode, EventReply, Received, Subscription};
use super::lobby::{Lobby, Place};
use crate::driver::adapter::reply::ReplyFuture;
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, either};
use crate::events::broker::{BrokerError, Receipt, Verdict};
use crate::internal::events::{Prefetch, STOPPED, Settler, Turn, WriteError, decode};
use crate::replicated::Data;

/// Consumers.
impl EventNode {
    /// Joins a [declared](Self::declare_group) group, whose consumers share its messages.
    ///
    /// `credit`, from 1 to 1,024, is the backpressure: the most deliveries that this consumer holds without a verdict, prefetched
    /// ones included. It waits while they are that many. An idle consumer writes nothing to the log. Prefetched messages return to
    /// the group after half of their [timeout](crate::events::broker::GroupConfig::ack_timeout), and when the consumer is dropped or
    /// its node closed. Their attempts do not count.
    ///
    /// Fields that `T` lacks are ignored, so a producer may add some.
    ///
    /// A message of another type is a failed attempt: the consumer returns [`NotDecodable`](BrokerError::NotDecodable), and
    /// continues. Any other error ends it.
    ///
    /// The consumers of a group wait in a line at their node, and only as many fetch as the ready messages need. A single message takes
    /// three entries of the log, with one idle consumer or with 200: publish, fetch and acknowledgement. Each further node with idle
    /// consumers can add one fetch. Under load, many messages share these entries.
    ///
    /// ```
    /// use quorate::driver::events::EventNode;
    /// use quorate::events::broker::GroupConfig;
    ///
    /// # let directory = tempfile::tempdir()?;
    /// let node = EventNode::open(&directory)?;
    /// node.declare_group("mailer", GroupConfig::new("orders/#")).wait()?;
    /// node.producer().publish_keyed("orders/eu", "ada", &("hat".to_owned(), 2)).wait()?;
    ///
    /// for order in node.consume::<(String, u32)>("mailer", 16).into_iter().take(1) {
    ///     let order = order?;
    ///     assert_eq!(order.value, ("hat".into(), 2));
    ///     order.ack().wait()?;
    /// }
    /// node.close()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Slow jobs
    /// Suppose a consumer is busy with one long job, and calls [`extend`](Delivery::extend) to restart that job's timeout. After half of
    /// `ack_timeout`, its prefetched messages return to the group, and their attempts do not count. So the timeout needs to cover only
    /// one message. Without `extend`, a handler that exceeds the timeout may still work while another worker repeats the message and
    /// continues with its key.
    ///
    /// # Faults
    /// A consumer waits through elections and partitions. But each fetch is a write, so a consumer ends with `DiskFull` if the disk of its node
    /// has no room even for that. Call `consume` again after a pause.
    pub fn consume<T: Data + Send + 'static>(
        &self,
        group: &str,
        credit: u32,
    ) -> Subscription<Delivery<T>, BrokerError> {
        let shared = Arc::new(Shared {
            group: group.into(),
            prefetch: Monitor::new(Prefetch::new(group, credit)),
            emptied: Monitor::default(),
            verdicts: Batcher::new(self, Settler::new(group)),
        });
        let consumer = Consumer { lobby: Lobby::of(self, group), shared };
        // Yield one message at a time rather than a batch. Messages that the application has not asked for
        // must stay in `Prefetch`, which can release them without using up an attempt.
        Subscription::unfold(consumer, |consumer| async move { step(consumer.next().await, consumer) })
    }
}

/// One attempt to handle a message. It dereferences to the [message](Received). Dropping it is a [`retry`](Self::retry).
///
/// A verdict proceeds even if its reply is dropped, and verdicts that are pending together share an entry of the log. So a fast
/// consumer does not wait for each reply. A verdict that fails only causes another attempt.
#[derive(Debug)]
#[must_use = "without an acknowledgement, the message is delivered again"]
pub struct Delivery<T> {
    message: Received<T>,
    claim: Claim,
}

impl<T> Delivery<T> {
    /// The number of this attempt, from 1.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.claim.receipt.attempt
    }

    /// Moves the value out, for a handler that consumes it. The remaining delivery still needs its verdict.
    pub fn into_parts(self) -> (T, Delivery<()>) {
        let (value, message) = self.message.into_parts();
        (value, Delivery { message, claim: self.claim })
    }

    /// Acknowledges the message. This succeeds even after the timeout, until the group delivers the message again.
    pub fn ack(self) -> EventReply<(), BrokerError> {
        self.claim.end(Verdict::Ack)
    }

    /// Fails this attempt. The message returns after a backoff, or becomes a dead letter after the last attempt.
    pub fn retry(self) -> EventReply<(), BrokerError> {
        self.claim.end(Verdict::Retry)
    }

    /// Makes the message a dead letter at once.
    pub fn reject(self) -> EventReply<(), BrokerError> {
        self.claim.end(Verdict::Reject)
    }

    /// Starts the timeout of this delivery again.
    pub fn extend(&self) -> EventReply<(), BrokerError> {
        EventReply::started(self.claim.shared.send(self.claim.receipt, Verdict::Extend))
    }
}

impl<T> Deref for Delivery<T> {
    type Target = Received<T>;

    fn deref(&self) -> &Received<T> {
        &self.message
    }
}

/// The application's hold on one delivered message. Dropping it frees one unit of the consumer's credit, and
/// sends `Verdict::Retry` if no verdict was given.
struct Claim {
    receipt: Receipt,
    has_verdict: bool,
    shared: Arc<Shared>,
}

impl Claim {
    fn end(mut self, verdict: Verdict) -> EventReply<(), BrokerError> {
        self.has_verdict = true;
        EventReply::started(self.shared.send(self.receipt, verdict))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if !self.has_verdict {
            drop(self.shared.send(self.receipt, Verdict::Retry));
        }
        self.shared.change(Prefetch::finish);
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.receipt.fmt(f)
    }
}

/// The state shared by a consumer, the deliveries that it has handed out, and its background fetch jobs.
struct Shared {
    group: String,
    prefetch: Monitor<Prefetch>,
    /// Incremented when the consumer has run out of prefetched messages or is dropped. After a fetch, its job
    /// waits for this or for the release deadline. Waiting on `prefetch` instead would wake the job for every
    /// message.
    emptied: Monitor<u64>,
    verdicts: Arc<Batcher<Settler>>,
}

impl Shared {
    fn send(&self, receipt: Receipt, verdict: Verdict) -> ReplyFuture<(), BrokerError> {
        self.verdicts.submit(Ok((receipt, verdict)), |drain| {
            let ticket = drain.accept_follow_up()?;
            let is_reported = Settler::is_reported(verdict);
            Some(if is_reported {
                ReplyFuture::reported(ticket, WriteError::is_unfinished)
            } else {
                ReplyFuture::awaited(ticket)
            })
        })
    }

    fn change<R>(&self, change: impl FnOnce(&mut Prefetch) -> R) -> R {
        let (result, due) = self.prefetch.change(|it| (change(it), it.take_verdicts()));
        due.into_iter().for_each(|(receipt, verdict)| drop(self.send(receipt, verdict)));
        result
    }

    /// Starts a fetch as a background job, which afterwards releases any messages that stay prefetched for
    /// too long. It cannot run in the consumer's own future, because the application may stop polling that.
    fn fetch(self: &Arc<Self>, place: Place) -> Result<(), BrokerError> {
        let background = &self.verdicts.node.background;
        let ticket = self.verdicts.node.service().drain().accept().ok_or(STOPPED)?;
        let mut fetching = self.change(|it| it.fetch(&self.group, background.executor.now()));
        let round = self.emptied.read(|it| *it);
        let shared = Arc::clone(self);
        // However the job exits, release the prefetched messages if that is due or the node is stopping. The
        // closure owns `ticket`, so a clean stop keeps waiting until those releases have been queued.
        let releases = OnDrop(move || {
            let _ticket = &ticket;
            let node = &shared.verdicts.node;
            let is_over = node.service().drain().is_stopping() || node.background.executor.is_closed();
            shared.change(
                |it| if is_over { it.close() } else { it.release_due(node.background.executor.now()) },
            );
        });
        let shared = Arc::clone(self);
        background.spawn(async move {
            let _releases = releases;
            let node = &shared.verdicts.node;
            let executor = &node.background.executor;
            let Ok(fetched) = node.run(None, |outcome| Ok::<_, Infallible>(fetching.step(outcome))).await;
            drop(place);
            let Some(release_at) = shared.change(|it| it.hold(fetched, executor.now())) else { return };
            let emptied = shared.emptied.until(|it| (*it != round).then_some(()));
            let stopping = node.background.is_stopping.until(|it| it.then_some(()));
            either(either(emptied, stopping), executor.sleep_until(release_at)).await;
        });
        Ok(())
    }
}

struct Consumer {
    lobby: Arc<Lobby>,
    shared: Arc<Shared>,
}

impl Consumer {
    async fn next<T: Data>(&self) -> Result<Delivery<T>, BrokerError> {
        let Self { lobby, shared } = self;
        let executor = &shared.verdicts.node.background.executor;
        loop {
            let turn = |it: &mut Prefetch| Some((it.turn(executor.now())?, it.take_verdicts()));
            let (turn, due) = shared.prefetch.until(turn).await;
            due.into_iter().for_each(|(receipt, verdict)| drop(shared.send(receipt, verdict)));
            match turn {
                Turn::Deliver(receipt, message) => {
                    let claim = Claim { receipt, has_verdict: false, shared: Arc::clone(shared) };
                    return Ok(Delivery { message: decode(receipt.message, &message)?, claim });
                }
                Turn::End(error) => return Err(error),
                Turn::Fetch => shared.emptied.change(|it| *it += 1),
            }
            let place = lobby.wait(shared.prefetch.read(Prefetch::free_credit)).await?;
            shared.fetch(place)?;
        }
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.shared.change(Prefetch::close);
        self.shared.emptied.change(|it| *it += 1);
    }
}
