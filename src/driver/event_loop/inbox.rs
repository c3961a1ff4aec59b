//! The inbox of one machine in the event loop: everything that other tasks send to it.
//!
//! One lock guards all queues, and the event loop takes many inputs under it at a time. Only the first input
//! after that wakes the loop again.

use core::pin::Pin;
use std::collections::VecDeque;
use std::sync::Arc;

use smallvec::SmallVec;

use super::error::{NodeError, RequestError};
use super::{Call, Driven, LoopHandle, RunnableId, Visit};
use crate::driver::network::listener::{Remote, Sink};
use crate::driver::runtime::limits::Limits;
use crate::driver::runtime::monitor::Monitor;
use crate::machine::Machine;
use crate::node::JobDoneOf;

/// Requests to visit a machine, which a task collects so that it can wake the loop once with
/// [`LoopHandle::call`].
pub(in crate::driver) type Calls = SmallVec<Call, 2>;

/// Selects urgent messages that need not wake the event loop. They stay in the inbox until its next visit.
pub(in crate::driver) type Patience<M> = Option<fn(&M) -> bool>;

/// Why a node stops.
#[derive(Clone, Debug)]
pub(in crate::driver) enum Stop {
    /// The application requested it, or dropped its [`Notices`](crate::driver::Notices).
    Requested,
    /// The node failed.
    Failed(NodeError),
}

impl Stop {
    /// Stores `self` in `reason`. The first reason wins, except that a failure replaces a requested stop.
    /// `RuntimeStopped` never replaces anything, because shutting down the runtime after requesting a stop is
    /// normal.
    pub(in crate::driver) fn record(self, reason: &mut Option<Self>) {
        match (&*reason, &self) {
            (Some(_), Self::Failed(NodeError::RuntimeStopped)) => {}
            (None, _) | (Some(Self::Requested), Self::Failed(_)) => *reason = Some(self),
            _ => {}
        }
    }
}

/// The queues, and the signals to the event loop.
struct Queues<Mc: Machine> {
    inputs: Burst<Mc>,
    stop: Option<Stop>,
    id: RunnableId,
    /// For each kind of [`Visit`], whether one has been requested and has not happened yet.
    is_called: [bool; 2],
    patience: Patience<Mc::Message>,
}

impl<Mc: Machine> Queues<Mc> {
    fn call(&mut self, visit: Visit, calls: &mut Calls) {
        if !core::mem::replace(&mut self.is_called[visit as usize], true) {
            calls.push((self.id, visit));
        }
    }

    /// Queues a message, and adds a request for a visit to `calls` if needed. Returns the message if its
    /// queue already has `max` entries.
    fn push(
        &mut self,
        from: Remote,
        message: Mc::Message,
        max: usize,
        calls: &mut Calls,
    ) -> Option<Mc::Message> {
        let (queue, visit) = if Mc::is_urgent(&message) {
            (&mut self.inputs.urgent, Visit::Urgent)
        } else {
            (&mut self.inputs.messages, Visit::Full)
        };
        if queue.len() >= max {
            return Some(message);
        }
        let can_wait = queue.len() < max / 2 && self.patience.is_some_and(|can_wait| can_wait(&message));
        queue.push_back((from, message));
        if !can_wait {
            self.call(visit, calls);
        }
        None
    }
}

/// All inputs that [`Inbox::take`] took in one call. Its queues are reused.
pub(super) struct Burst<Mc: Machine> {
    pub(super) written: Option<JobDoneOf<Mc>>,
    pub(super) loaded: Option<JobDoneOf<Mc>>,
    /// The messages that are [urgent](Machine::is_urgent).
    pub(super) urgent: VecDeque<(Remote, Mc::Message)>,
    pub(super) messages: VecDeque<(Remote, Mc::Message)>,
    pub(super) requests: VecDeque<Mc::Request>,
}

impl<Mc: Machine> Default for Burst<Mc> {
    fn default() -> Self {
        Self {
            written: None,
            loaded: None,
            urgent: VecDeque::new(),
            messages: VecDeque::new(),
            requests: VecDeque::new(),
        }
    }
}

impl<Mc: Machine> Burst<Mc> {
    pub(super) fn is_empty(&self) -> bool {
        self.loaded.is_none() && self.messages.is_empty() && self.requests.is_empty()
    }
}

/// The inbox. See the [module](self).
pub(in crate::driver) struct Inbox<Mc: Machine> {
    queues: Monitor<Queues<Mc>>,
    pub(in crate::driver) loop_handle: Arc<LoopHandle>,
    pub(super) id: RunnableId,
    messages_max: usize,
    requests_max: usize,
}

impl<Mc: Machine> Inbox<Mc> {
    pub(super) fn new(loop_handle: Arc<LoopHandle>, limits: &Limits) -> Self {
        let id = loop_handle.next_id();
        let queues = Monitor::new(Queues {
            inputs: Burst::default(),
            stop: None,
            id,
            is_called: [false; 2],
            patience: None,
        });
        Self {
            queues,
            loop_handle,
            id,
            messages_max: limits.messages_in.max(1),
            requests_max: limits.requests.max(1),
        }
    }

    /// Applies `change` to the queues, and wakes the event loop for a full visit.
    fn change<R>(&self, change: impl FnOnce(&mut Queues<Mc>) -> R) -> R {
        let mut calls = Calls::new();
        let result = self.queues.change(|queues| {
            queues.call(Visit::Full, &mut calls);
            change(queues)
        });
        self.loop_handle.call(&calls);
        result
    }

    /// Reports that the current batch is durable.
    pub(in crate::driver) fn push_written(&self, done: JobDoneOf<Mc>, calls: &mut Calls) {
        self.queues.change(|queues| {
            queues.inputs.written = Some(done);
            queues.call(Visit::Full, calls);
        });
    }

    /// Adds the result of a load. Unlike that of a write it waits under backpressure, because its entries cause
    /// further notices.
    pub(in crate::driver) fn push_loaded(&self, done: JobDoneOf<Mc>) {
        self.change(|queues| queues.inputs.loaded = Some(done));
    }

    /// Queues a message without waiting. Returns false, and drops the message, if the queue is full.
    pub(in crate::driver) fn offer(&self, from: Remote, message: Mc::Message, calls: &mut Calls) -> bool {
        self.queues.change(|queues| queues.push(from, message, self.messages_max, calls).is_none())
    }

    /// Adds a request, or refuses it if the queue is full.
    pub(in crate::driver) fn request(&self, request: Mc::Request) -> Result<(), RequestError<Mc::Request>> {
        self.change(|queues| {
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

    /// Wakes the event loop without an input, so that it checks its backpressure and its stop deadline again.
    pub(super) fn wake(&self) {
        self.change(|_| ());
    }

    /// Stops the node. The first reason is kept, but a failure replaces a requested stop.
    pub(in crate::driver) fn stop(&self, stop: Stop) {
        self.change(|queues| stop.record(&mut queues.stop));
    }

    pub(super) fn set_patience(&self, patience: Patience<Mc::Message>) {
        let mut calls = Calls::new();
        self.queues.change(|queues| {
            queues.patience = patience;
            if !queues.inputs.urgent.is_empty() {
                queues.call(Visit::Urgent, &mut calls);
            }
        });
        self.loop_handle.call(&calls);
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

    /// Answers a request for an urgent visit. If `taken` is given, which must be empty, moves the urgent
    /// messages into it.
    pub(super) fn take_urgent(&self, taken: Option<&mut VecDeque<(Remote, Mc::Message)>>) {
        self.queues.change(|queues| {
            queues.is_called[Visit::Urgent as usize] = false;
            if let Some(taken) = taken {
                core::mem::swap(taken, &mut queues.inputs.urgent);
            }
        });
    }

    /// Moves all inputs into `burst`, which must be empty. If `intake` is false because of backpressure,
    /// takes only the completion of a write. Returns false if the node is stopping.
    pub(super) fn take(&self, burst: &mut Burst<Mc>, intake: bool) -> bool {
        self.queues.change(|queues| {
            queues.is_called[Visit::Full as usize] = false;
            if intake {
                core::mem::swap(burst, &mut queues.inputs);
            } else {
                burst.written = queues.inputs.written.take();
            }
            queues.stop.is_none()
        })
    }
}

impl<Mc: Driven> Sink<Mc::Message> for Inbox<Mc> {
    fn is_stopping(&self) -> bool {
        self.is_stopping()
    }

    fn deliver<'a>(
        &'a self,
        from: Remote,
        messages: &'a mut VecDeque<Mc::Message>,
    ) -> Pin<Box<dyn Future<Output = bool> + Send + 'a>> {
        let attempt = move |queues: &mut Queues<Mc>| {
            if queues.stop.is_some() {
                return Some(None);
            }
            let (before, mut calls) = (messages.len(), Calls::new());
            while let Some(message) = messages.pop_front() {
                if let Some(refused) = queues.push(from, message, self.messages_max, &mut calls) {
                    messages.push_front(refused);
                    break;
                }
            }
            (messages.len() < before).then_some(Some(calls))
        };
        Box::pin(async move {
            self.queues.until(attempt).await.map(|calls| self.loop_handle.call(&calls)).is_some()
        })
    }
}
