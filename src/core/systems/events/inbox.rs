//! The transactional inbox (an idempotent consumer): a message that arrives several times changes your database once.
//!
//! [`handle_once`] inserts the message's [`InboxKey`] and runs the handler in the same transaction. Acknowledge the message
//! after that. Retain a key for as long as its sender may repeat the message. The package `quorate-postgres` implements
//! [`Inbox`]. A consumer of the whole log needs no inbox, because a [projection](super::projection) has a checkpoint.

use alloc::string::String;

use super::EventId;

/// An open transaction of a database with a table of handled messages. Dropping it must roll it back.
#[allow(async_fn_in_trait, reason = "a consumer is `Send` exactly if its inbox is")]
pub trait Inbox {
    /// A failure of the database.
    type Error;

    /// Inserts the key, and returns whether it is new. If an open transaction has inserted it, waits for that one or fails.
    ///
    /// # Errors
    /// The database has failed.
    async fn insert(&mut self, key: &InboxKey) -> Result<bool, Self::Error>;

    /// Commits the key and the handler's changes.
    ///
    /// # Errors
    /// The transaction was rolled back, or its outcome is unknown.
    async fn commit(self) -> Result<(), Self::Error>;

    /// Rolls back after a duplicate, and waits until the commit that inserted its key is durable. The consumer
    /// acknowledges the message next, so the sender will not repeat it if that commit is lost.
    ///
    /// The default only drops the transaction, which suits a database that shows only durable commits.
    ///
    /// # Errors
    /// The database has failed.
    async fn confirm_duplicate(self) -> Result<(), Self::Error>
    where
        Self: Sized,
    {
        Ok(())
    }
}

/// One message at one consumer. All three fields form the primary key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct InboxKey {
    /// The handler. Consumers that share a database each handle every message.
    pub consumer: String,
    /// The sender, within which ids are unique.
    pub source: String,
    /// The id that the sender gave to the message. A position would not do: a repeat has another one.
    pub id: EventId,
}

impl InboxKey {
    /// A key with these fields.
    pub fn new(consumer: impl Into<String>, source: impl Into<String>, id: EventId) -> Self {
        Self { consumer: consumer.into(), source: source.into(), id }
    }
}

/// Runs `handler` in `transaction` and commits, unless the key was handled before. Returns `None` for such a duplicate.
///
/// # Errors
/// The handler or the database has failed. The message may be delivered again.
pub async fn handle_once<I: Inbox, T, E: From<I::Error>>(
    mut transaction: I,
    key: &InboxKey,
    handler: impl AsyncFnOnce(&mut I) -> Result<T, E>,
) -> Result<Option<T>, E> {
    if !transaction.insert(key).await? {
        transaction.confirm_duplicate().await?;
        return Ok(None);
    }
    let value = handler(&mut transaction).await?;
    transaction.commit().await?;
    Ok(Some(value))
}
