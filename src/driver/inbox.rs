//! The inbox of the event loop: everything that the other tasks send to it.
//!
//! One lock guards all queues; the event loop takes it once for many inputs. It is woken only if it sleeps.

use std::collections::VecDeque;

use super::error::{NodeError, RequestError};
use super::monitor::Monitor;
use crate::id::{LogId, NodeId};
use crate::machine::{Machine, Origin, RecordOf};

/// The sender of a message, and the origin that it has announced on that connection.
pub(super) type Remote = (NodeId, Option<Origin>);

/// Entries that were read from a log.
pub(super) struct Loaded<E> {
    pub(super) log: LogId,
    pub(super) from: u64,
    pub(super) entries: Vec<E>,
}

/// Why a node stops.
#[derive(Debug)]
pub(super) enum Stop {
    /// The application requested it, or dropped its [`Notices`](super::Notices).
    Requested,
    /// The node failed.
    Failed(NodeError),
}

/// The queues, and the signals to the event loop.
struct Queues<Mc: Machine> {
    inputs: Burst<Mc>,
    stop: Option<Stop>,
    /// Set by [`Inbox::wake`].
    woken: bool,
}

impl<Mc: Machine> Queues<Mc> {
    fn is_ready(&self, intake: bool) -> bool {
        let Burst { written, loaded, urgent, messages, requests } = &self.inputs;
        let is_empty = loaded.is_empty() && urgent.is_empty() && messages.is_empty() && requests.is_empty();
        self.stop.is_some() || self.woken || written.is_some() || (intake && !is_empty)
    }

    /// Takes `messages`, in order, until a queue has `max`. Returns whether there was room for the first one.
    fn take(&mut self, from: Remote, messages: &mut VecDeque<Mc::Message>, max: usize) -> bool {
        let before = messages.len();
        while let Some(message) = messages.pop_front() {
            let queue =
                if Mc::is_urgent(&message) { &mut self.inputs.urgent } else { &mut self.inputs.messages };
            if queue.len() >= max {
                messages.push_front(message);
                return messages.len() < before;
            }
            queue.push_back((from, message));
        }
        true
    }
}

/// All inputs that [`Inbox::receive`] took in one call. Its queues are reused.
pub(super) struct Burst<Mc: Machine> {
    pub(super) written: Option<Vec<RecordOf<Mc>>>,
    pub(super) loaded: VecDeque<Loaded<Mc::Entry>>,
    /// The messages that are [urgent](Machine::is_urgent).
    pub(super) urgent: VecDeque<(Remote, Mc::Message)>,
    pub(super) messages: VecDeque<(Remote, Mc::Message)>,
    pub(super) requests: VecDeque<Mc::Request>,
}

impl<Mc: Machine> Default for Burst<Mc> {
    fn default() -> Self {
        Self {
            written: None,
            loaded: VecDeque::new(),
            urgent: VecDeque::new(),
            messages: VecDeque::new(),
            requests: VecDeque::new(),
        }
    }
}

/// The inbox. See the [module](self).
pub(super) struct Inbox<Mc: Machine> {
    queues: Monitor<Queues<Mc>>,
    messages_max: usize,
    requests_max: usize,
}

impl<Mc: Machine> Inbox<Mc> {
    pub(super) fn new(messages_max: usize, requests_max: usize) -> Self {
        let queues = Monitor::new(Queues { inputs: Burst::default(), stop: None, woken: false });
        Self { queues, messages_max: messages_max.max(1), requests_max: requests_max.max(1) }
    }

    /// Reports that the current batch is durable. Returns its buffer `records` for reuse.
    pub(super) fn push_written(&self, records: Vec<RecordOf<Mc>>) {
        self.queues.change(|queues| queues.inputs.written = Some(records));
    }

    /// Adds entries that were read from a log. There is no limit here: the machine limits how many reads it requests.
    pub(super) fn push_loaded(&self, loaded: Loaded<Mc::Entry>) {
        self.queues.change(|queues| queues.inputs.loaded.push_back(loaded));
    }

    /// Waits for room, and moves as many of `messages` to the queues as fit. Returns false if the node is stopping.
    pub(super) async fn deliver(&self, from: Remote, messages: &mut VecDeque<Mc::Message>) -> bool {
        let attempt = |queues: &mut Queues<Mc>| match queues.stop {
            Some(_) => Some(false),
            None => queues.take(from, messages, self.messages_max).then_some(true),
        };
        self.queues.until(attempt).await
    }

    /// Adds a request, or refuses it if the queue is full.
    pub(super) fn request(&self, request: Mc::Request) -> Result<(), RequestError<Mc::Request>> {
        self.queues.change(|queues| {
            if queues.stop.is_some() {
                return Err(RequestError::Stopped(request));
            }
            if queues.inputs.requests.len() >= self.requests_max {
                return Err(RequestError::Full(request));
            }
            queues.inputs.requests.push_back(request);
            Ok(())
        })
    }

    /// Wakes the event loop, so that it checks the backpressure again.
    pub(super) fn wake(&self) {
        self.queues.change(|queues| queues.woken = true);
    }

    /// Stops the node. The first reason is kept, but a failure replaces a requested stop.
    pub(super) fn stop(&self, stop: Stop) {
        self.queues.change(|queues| match (&queues.stop, &stop) {
            (None, _) | (Some(Stop::Requested), Stop::Failed(_)) => queues.stop = Some(stop),
            _ => {}
        });
    }

    /// Whether the node is stopping.
    pub(super) fn is_stopping(&self) -> bool {
        self.queues.read(|queues| queues.stop.is_some())
    }

    /// Why the node failed, if it did.
    pub(super) fn failure(&self) -> Option<NodeError> {
        self.queues.read(|queues| match &queues.stop {
            Some(Stop::Failed(error)) => Some(error.clone()),
            _ => None,
        })
    }

    /// Takes the urgent messages that wait.
    pub(super) fn take_urgent(&self) -> VecDeque<(Remote, Mc::Message)> {
        self.queues.change(|queues| core::mem::take(&mut queues.inputs.urgent))
    }

    /// Whether [`receive`](Self::receive) would return at once.
    pub(super) fn is_ready(&self, intake: bool) -> bool {
        self.queues.read(|queues| queues.is_ready(intake))
    }

    /// Waits for input, and moves all of it to the empty `burst`. Returns false if the node is stopping.
    /// If `intake` is false, only completed writes and [`wake`](Self::wake) end the wait.
    pub(super) async fn receive(&self, burst: &mut Burst<Mc>, intake: bool) -> bool {
        let attempt = |queues: &mut Queues<Mc>| {
            if !queues.is_ready(intake) {
                return None;
            }
            queues.woken = false;
            if intake {
                core::mem::swap(burst, &mut queues.inputs);
            } else {
                burst.written = queues.inputs.written.take();
            }
            Some(queues.stop.is_none())
        };
        self.queues.until(attempt).await
    }
}
