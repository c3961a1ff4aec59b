//! `Producer`, the handle through which an application publishes messages.

use core::fmt;
use std::sync::{Arc, Mutex};

use super::super::batcher::Batcher;
use super::super::{EventNode, EventReply};
use crate::driver::adapter::reply::ReplyFuture;
use crate::driver::runtime::lock;
use crate::events::broker::{BrokerCommand, BrokerError, MessageId, TopicMessage};
use crate::internal::events::{Call, FlushMark, Publisher, Tally, answers, encode};
use crate::replicated::Data;

/// Publishes messages in the order of the calls, each at most once, even across a failover. Clones are the same producer.
///
/// Publishes that are pending together share an entry of the log, so wait for many replies at once. Up to 64 MiB may wait for
/// the batch in flight; more fail with [`Full`](crate::replicated::Cause::Full). A publish proceeds even if its reply is dropped, and
/// [`close`](EventNode::close) waits for it.
///
/// # Publish many messages
/// ```
/// use quorate::driver::events::EventNode;
///
/// fn main() -> Result<(), Box<dyn std::error::Error>> {
///     let directory = tempfile::tempdir()?;
///     let node = EventNode::open(&directory)?;
///     let lines = ["hat", "coat", "scarf"].map(String::from);
///
///     let (producer, stored) = node.resume_producer("catalogue").wait()?;
///     for line in lines.iter().skip(stored.try_into()?) {
///         drop(producer.publish("articles", line));
///     }
///     producer.flush().wait()?; // all lines are stored
///     assert_eq!(node.resume_producer("catalogue").wait()?.1, 3);
///     node.close()?;
///     Ok(())
/// }
/// ```
///
/// [`flush`](Self::flush) succeeds only if every publish since the previous flush is stored. In a large import, flush every few
/// thousand messages, since the memory for pending ones is bounded.
///
/// A producer's own retries store nothing twice. To survive a crash of your program too, give the producer a name, as above.
/// `resume_producer` returns how many messages that name has stored: if the count is 700, continue with line 701. A named producer ends at its
/// first error, because a later message would hide the gap. Resume it again.
///
/// Clone a producer instead of creating one for each request, because its first publish takes a second entry of the log.
pub struct Producer {
    batcher: Arc<Batcher<Publisher>>,
    /// How far this handle has flushed. Its next flush reports only failures after this mark. Each clone has
    /// its own.
    flushed: Arc<Mutex<FlushMark>>,
}

/// Producers.
impl EventNode {
    /// A new producer. Keep it: its first publish takes a second entry of the log.
    ///
    /// It repeats a publish for 10 s. If the outcome is still [unknown](crate::replicated::Error::Unknown), publishing the message again may store
    /// it twice. [`resume_producer`](Self::resume_producer) avoids that.
    #[must_use]
    pub fn producer(&self) -> Producer {
        Producer::on(Batcher::new(self, Publisher::new(None)))
    }

    /// Opens the producer `name`, and returns it with the number of messages that this name has stored. Continue after that
    /// many, for example in a file: then each message is stored exactly once, across crashes of the application.
    ///
    /// The previous producer with this name expires. So does this one at its first error, or the count would hide a gap.
    pub fn resume_producer(&self, name: &str) -> EventReply<(Producer, u64), BrokerError> {
        let node = self.clone();
        let open = Call::broker(BrokerCommand::OpenProducer { name: Some(name.into()) });
        EventReply::started(async move {
            let (id, stored) = answers::opened(node.perform(open?, None).await)?;
            Ok((Producer::on(Batcher::new(&node, Publisher::new(Some(id)))), stored))
        })
    }

    /// Removes the producer `name` and its count, if it exists.
    pub fn delete_producer(&self, name: &str) -> EventReply<(), BrokerError> {
        self.change_broker(BrokerCommand::DeleteProducer { name: name.into() }, answers::done)
    }
}

impl Producer {
    /// Publishes `value` to a [topic](TopicMessage::topic), in the [self-describing](crate::wire::Encoding::SelfDescribing) encoding. The
    /// reply arrives once a majority has the message on disk.
    pub fn publish<T: Data>(&self, topic: &str, value: &T) -> EventReply<MessageId, BrokerError> {
        self.submit(encode(topic, None, value))
    }

    /// As [`publish`](Self::publish). Each group delivers the messages of one `key` in order, one at a time.
    pub fn publish_keyed<T: Data>(
        &self,
        topic: &str,
        key: &str,
        value: &T,
    ) -> EventReply<MessageId, BrokerError> {
        self.submit(encode(topic, Some(key), value))
    }

    /// Waits for all earlier publishes of this producer and its clones, even those whose replies were dropped.
    ///
    /// `Ok` means that each one since the previous flush of this handle is stored. Otherwise it returns the latest error. Each clone
    /// learns of a failure by itself, so give each task that flushes its own clone.
    ///
    /// A new clone ignores earlier failures if your program has received them all, from their replies or from a flush. Otherwise the
    /// first flush of that clone fails too, so that no failure goes unnoticed. A producer tracks up to 1,024 failures that your program
    /// has not received. If more accumulate, reading their replies is not enough: new clones inherit the error until you call `flush`.
    pub fn flush(&self) -> EventReply<(), BrokerError> {
        let start = *lock(&self.flushed);
        let end = self.batcher.mark();
        let tally = Arc::clone(&self.batcher.tally);
        let flushed = Arc::clone(&self.flushed);
        // Do nothing until the future is polled. A flush that is dropped unread has told the application
        // nothing, so it must neither advance `flushed` nor mark failures as reported.
        EventReply::lazy(async move {
            let result = tally.until(|it| it.flush(start, end)).await;
            let mut flushed = lock(&flushed);
            *flushed = end.max(*flushed);
            result
        })
    }

    fn on(batcher: Arc<Batcher<Publisher>>) -> Self {
        let flushed = Arc::new(Mutex::new(batcher.tally.read(Tally::reported)));
        Self { batcher, flushed }
    }

    fn submit(&self, message: Result<TopicMessage, BrokerError>) -> EventReply<MessageId, BrokerError> {
        let tally = Arc::clone(&self.batcher.tally);
        let (reply, item) = self
            .batcher
            .submit_numbered(message, |drain| Some(ReplyFuture::reported(drain.accept()?, |_| true)));
        // The message is already queued. Mark a failure as reported only when the caller polls the reply and
        // really receives the error, so that a dropped reply leaves it for a flush to report.
        EventReply::lazy(async move { reply.await.inspect_err(|_| tally.change(|it| it.report(item))) })
    }
}

impl Clone for Producer {
    fn clone(&self) -> Self {
        Self::on(Arc::clone(&self.batcher))
    }
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").finish_non_exhaustive()
    }
}
