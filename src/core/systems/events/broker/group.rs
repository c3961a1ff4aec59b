//! The backlog of one consumer group: the messages that it has not yet acknowledged or discarded. Each
//! message goes through these phases:
//!
//! ```text
//! Blocked -> Ready -> InFlight -> acknowledged
//!              ^       |    |
//!              +- Backoff   Dead or Blocking -> redriven or discarded
//! ```

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Bound::{Excluded, Unbounded};

use serde::{Deserialize, Serialize};

use super::messages::Messages;
use super::timers::{Due, Timers, millis, toggle};
use super::{
    Broker, BrokerError, DeadLetter, GroupConfig, GroupStatus, MessageId, Receipt, TopicMessage, Verdict,
};
use crate::raft::Index;

/// Identifies a group by the index of the log entry that created it. A group that is deleted and declared
/// again under the same name gets a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct GroupId(pub(super) Index);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
enum Phase {
    /// Waits for an earlier message with the same key, because the messages of a key are delivered in order.
    Blocked,
    Ready,
    InFlight(Due),
    Backoff(Due),
    Dead,
    /// A dead letter in a strict group. It stays at the front of its key's queue, so later messages with that
    /// key remain blocked.
    Blocking,
}

/// What happens to the later messages with the same key when a message becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum KeyOrder {
    /// The next message with that key is delivered, overtaking the dead letter.
    Lenient,
    /// The next message with that key stays blocked until the dead letter is discarded, or redriven and
    /// acknowledged.
    Strict,
}

/// The state of one message in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Progress {
    phase: Phase,
    attempts: u32,
    /// The log index (plus the cluster's id offset) of the fetch that last delivered the message. A verdict
    /// counts only if its receipt has the same value.
    delivery: Option<Index>,
}

impl Progress {
    pub(super) const NEW: Self = Self { phase: Phase::Ready, attempts: 0, delivery: None };
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) name: Arc<str>,
    pub(super) config: GroupConfig,
    pub(super) order: KeyOrder,
    backlog: BTreeMap<MessageId, (Progress, Arc<TopicMessage>)>,
    pub(super) backlog_bytes: u64,
    /// A FIFO queue of messages for each key, without those in [`Phase::Dead`]. All but the front message are
    /// `Blocked`, so a message only ever leaves from the front, which `dequeue` relies on.
    keys: BTreeMap<Arc<str>, VecDeque<MessageId>>,
    ready: BTreeSet<MessageId>,
    dead: BTreeSet<MessageId>,
    /// Messages whose delivery has timed out before, and which may therefore be crashing their consumers.
    /// `deliver` hands out each in a batch of its own, so that another crash does not cost other messages an
    /// attempt.
    pub(super) suspects: BTreeSet<MessageId>,
    in_flight: u64,
}

impl Group {
    pub(super) fn new(id: GroupId, name: &str, config: GroupConfig) -> Self {
        let (backlog, keys, ready, dead, suspects) = Default::default();
        let name = name.into();
        Self {
            id,
            name,
            config,
            order: KeyOrder::Lenient,
            backlog,
            backlog_bytes: 0,
            keys,
            ready,
            dead,
            suspects,
            in_flight: 0,
        }
    }

    pub(super) fn admit(&self, bytes: u64) -> Result<(), BrokerError> {
        let max_backlog_bytes = self.config.max_backlog_bytes;
        let error = || BrokerError::GroupFull { group: String::from(&*self.name), max_backlog_bytes };
        (self.backlog_bytes + bytes <= max_backlog_bytes).then_some(()).ok_or_else(error)
    }

    /// Adds a stored message to the backlog, which protects it from retention.
    pub(super) fn add(
        &mut self,
        id: MessageId,
        progress: Progress,
        messages: &mut Messages,
        timers: &mut Timers,
    ) {
        if !self.backlog.contains_key(&id)
            && let Some(message) = messages.hold(id)
        {
            self.enqueue(id, progress, message, timers);
        }
    }

    pub(super) fn deliver(&mut self, delivery: Index, credit: u32, timers: &mut Timers) -> Vec<Receipt> {
        let mut receipts = Vec::new();
        for _ in 0..credit {
            let Some(&message) = self.ready.first() else { break };
            let Some((progress, _)) = self.backlog.get_mut(&message) else { break };
            let is_suspect = self.suspects.contains(&message);
            if is_suspect && !receipts.is_empty() {
                break;
            }
            progress.attempts = progress.attempts.saturating_add(1);
            progress.delivery = Some(delivery);
            receipts.push(Receipt { message, delivery, attempt: progress.attempts });
            self.set_phase(message, self.new_flight(), timers);
            if is_suspect {
                break;
            }
        }
        receipts
    }

    /// The message that `receipt` refers to, if that delivery is still in flight: it has not been settled and
    /// has not timed out.
    pub(super) fn message_in_flight(&self, receipt: &Receipt) -> Option<Arc<TopicMessage>> {
        let (progress, message) = self.backlog.get(&receipt.message)?;
        let is_open =
            progress.delivery == Some(receipt.delivery) && matches!(progress.phase, Phase::InFlight(_));
        is_open.then(|| Arc::clone(message))
    }

    fn new_flight(&self) -> Phase {
        Phase::InFlight(Due::After(millis(self.config.ack_timeout)))
    }

    /// Applies a consumer's verdict to the delivery that `receipt` names. Returns false and changes nothing
    /// if the receipt is stale, for example because the message has been delivered again since.
    pub(super) fn settle(
        &mut self,
        receipt: Receipt,
        verdict: Verdict,
        messages: &mut Messages,
        timers: &mut Timers,
    ) -> bool {
        let id = receipt.message;
        let Some((progress, _)) = self.backlog.get_mut(&id) else { return false };
        if progress.delivery != Some(receipt.delivery) {
            return false;
        }
        let attempts = progress.attempts;
        match verdict {
            // Accept an acknowledgement even after the timeout, as long as the message has not been
            // redelivered. Otherwise a handler that is slower than `ack_timeout` could never finish a
            // message.
            Verdict::Ack => return self.finish(id, messages, timers),
            _ if !matches!(progress.phase, Phase::InFlight(_)) => return false,
            Verdict::Retry => self.fail(id, attempts, Due::After(self.config.backoff_ms(attempts)), timers),
            Verdict::Reject => self.dead_letter(id, timers),
            Verdict::Release => {
                progress.attempts = attempts.saturating_sub(1);
                self.set_phase(id, Phase::Ready, timers);
            }
            Verdict::Extend => self.set_phase(id, self.new_flight(), timers),
        }
        true
    }

    /// Handles the timer of message `id` while log time advances. A `Due::After` timer has not started yet,
    /// and now gets its deadline. A `Due::At` timer has reached its deadline, so the delivery or the backoff
    /// is over.
    pub(super) fn expire(&mut self, id: MessageId, timers: &mut Timers) {
        let Some(&(Progress { phase, attempts, .. }, _)) = self.backlog.get(&id) else { return };
        match phase {
            Phase::InFlight(Due::After(ms)) => self.set_phase(id, Phase::InFlight(timers.start(ms)), timers),
            Phase::InFlight(Due::At(_)) => {
                self.suspect(id);
                self.fail(id, attempts, timers.start(self.config.backoff_ms(attempts)), timers);
            }
            Phase::Backoff(Due::After(ms)) => self.set_phase(id, Phase::Backoff(timers.start(ms)), timers),
            Phase::Backoff(Due::At(_)) => self.set_phase(id, Phase::Ready, timers),
            Phase::Blocked | Phase::Ready | Phase::Dead | Phase::Blocking => {}
        }
    }

    fn fail(&mut self, id: MessageId, attempts: u32, backoff: Due, timers: &mut Timers) {
        if attempts >= self.config.max_attempts {
            self.dead_letter(id, timers);
        } else {
            self.set_phase(id, Phase::Backoff(backoff), timers);
        }
    }

    /// Makes message `id` a dead letter. Dead letters stay in the backlog and already count against its
    /// limit, so this cannot fail for lack of space.
    fn dead_letter(&mut self, id: MessageId, timers: &mut Timers) {
        if self.order == KeyOrder::Strict {
            self.suspects.remove(&id);
            self.set_phase(id, Phase::Blocking, timers);
        } else if let Some((progress, message)) = self.dequeue(id, timers) {
            self.enqueue(id, Progress { phase: Phase::Dead, ..progress }, message, timers);
        }
    }

    /// Marks message `id` to be delivered alone from now on. A delivery of it timed out without a verdict, so
    /// the message may have crashed its consumer.
    pub(super) fn suspect(&mut self, id: MessageId) {
        if self.backlog.contains_key(&id) {
            self.suspects.insert(id);
        }
    }

    pub(super) fn is_dead(&self, id: MessageId) -> bool {
        self.dead.contains(&id)
    }

    pub(super) fn redrive(&mut self, id: MessageId, timers: &mut Timers) -> bool {
        if let Some((progress, _)) = self.backlog.get_mut(&id)
            && progress.phase == Phase::Blocking
        {
            // A strict group's dead letter is still at the front of its key's queue. Reset its attempts in
            // place, because enqueueing it again would put it behind later messages with that key.
            *progress = Progress { phase: Phase::Blocking, ..Progress::NEW };
            self.set_phase(id, Phase::Ready, timers);
            return true;
        }
        let letter = if self.is_dead(id) { self.dequeue(id, timers) } else { None };
        letter.map(|(_, message)| self.enqueue(id, Progress::NEW, message, timers)).is_some()
    }

    /// Removes message `id` from the backlog for good, and unblocks the next message with its key. The
    /// message itself must not be `Blocked`. Returns whether it was in the backlog.
    pub(super) fn finish(&mut self, id: MessageId, messages: &mut Messages, timers: &mut Timers) -> bool {
        self.dequeue(id, timers).map(|_| messages.release(id)).is_some()
    }

    /// Removes one arbitrary message that is not blocked, to empty a deleted group step by step. Returns
    /// false if the backlog is already empty.
    pub(super) fn finish_any(&mut self, messages: &mut Messages, timers: &mut Timers) -> bool {
        let unblocked = self.keys.values().next().and_then(VecDeque::front).or(self.backlog.keys().next());
        unblocked.copied().is_some_and(|id| self.finish(id, messages, timers))
    }

    fn enqueue(
        &mut self,
        id: MessageId,
        mut progress: Progress,
        message: Arc<TopicMessage>,
        timers: &mut Timers,
    ) {
        if let Some(key) = message.key.as_ref().filter(|_| progress.phase != Phase::Dead) {
            let queue = self.keys.entry(Arc::clone(key)).or_default();
            if !queue.is_empty() {
                progress = Progress { phase: Phase::Blocked, ..Progress::NEW };
            }
            queue.push_back(id);
        }
        self.backlog_bytes += message.size_bytes();
        self.backlog.insert(id, (progress, message));
        self.index(id, progress.phase, true, timers);
    }

    fn dequeue(&mut self, id: MessageId, timers: &mut Timers) -> Option<(Progress, Arc<TopicMessage>)> {
        let (progress, message) = self.backlog.remove(&id)?;
        self.backlog_bytes -= message.size_bytes();
        self.suspects.remove(&id);
        self.index(id, progress.phase, false, timers);
        if let Some(key) = message.key.as_ref().filter(|_| progress.phase != Phase::Dead)
            && let Some(queue) = self.keys.get_mut(key)
        {
            queue.pop_front();
            match queue.front() {
                Some(&next) => self.set_phase(next, Phase::Ready, timers),
                None => _ = self.keys.remove(key),
            }
        }
        Some((progress, message))
    }

    fn set_phase(&mut self, id: MessageId, phase: Phase, timers: &mut Timers) {
        let Some((progress, _)) = self.backlog.get_mut(&id) else { return };
        let previous = core::mem::replace(&mut progress.phase, phase);
        self.index(id, previous, false, timers);
        self.index(id, phase, true, timers);
    }

    /// Adds message `id` to the secondary index that tracks `phase` (`ready`, `dead` or the timers), or
    /// removes it if `is_added` is false.
    fn index(&mut self, id: MessageId, phase: Phase, is_added: bool, timers: &mut Timers) {
        match phase {
            Phase::Blocked => {}
            Phase::Ready => {
                // Consumers sleep only while the group has no ready message, so only the first ready message
                // needs to wake them.
                if is_added && self.ready.is_empty() {
                    timers.journal.record(&self.name);
                }
                toggle(&mut self.ready, id, is_added);
            }
            Phase::Dead | Phase::Blocking => toggle(&mut self.dead, id, is_added),
            Phase::Backoff(due) => timers.set(due, self.id, id, is_added),
            Phase::InFlight(due) => {
                self.in_flight = if is_added { self.in_flight + 1 } else { self.in_flight - 1 };
                timers.set(due, self.id, id, is_added);
            }
        }
    }

    pub(super) fn status(&self) -> GroupStatus {
        GroupStatus {
            backlog: self.backlog.len() as u64,
            backlog_bytes: self.backlog_bytes,
            ready: self.ready.len() as u64,
            in_flight: self.in_flight,
            dead: self.dead.len() as u64,
        }
    }

    pub(super) fn dead_letters(&self, after: MessageId) -> Vec<DeadLetter> {
        let letter = |&id| {
            let (progress, message) = self.backlog.get(&id)?;
            Some(DeadLetter { id, attempts: progress.attempts, message: Arc::clone(message) })
        };
        self.dead.range((Excluded(after), Unbounded)).take(Broker::MAX_BATCH).filter_map(letter).collect()
    }

    /// The backlog, in an order in which [`add`](Self::add) rebuilds the queue of each key.
    pub(super) fn entries(&self) -> impl Iterator<Item = (MessageId, Progress)> {
        let others =
            self.backlog.iter().filter(|(_, (it, message))| message.key.is_none() || it.phase == Phase::Dead);
        let queued = self.keys.values().flatten().filter_map(|id| self.backlog.get_key_value(id));
        others.chain(queued).map(|(id, (progress, _))| (*id, *progress))
    }
}
