//! The past of each call, and the properties of request-response.

use quorate::id::{NodeId, Permute};
use quorate::internal::hidden::rpc::Message;
use quorate::ledger::Output;
use quorate::rpc::{CallError, CallId, Cause, Notice, Request, Timer};
use quorate::time::Time;

use super::RpcSpec;
use super::spec::HANGS;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::{Action, ActionOf, World};

const ENDS_ONCE: &str = "a call ends at most once";
const OWN_ANSWER: &str = "no answer reaches another call";
const RUNS_ONCE: &str = "a call runs at most once";
const NOT_RUN: &str = "a call that ends as not run never runs";
const WITHDRAWN: &str = "no call starts after its cancellation has arrived";
const RELEASED: &str = "a callee retains no acknowledged call";
const FREED: &str = "a handler that has replied frees its place";
const BY_DEADLINE: &str = "a call ends by its deadline";
const TIME_LEFT: &str = "a call carries the time that is left";
const ONE_COPY: &str = "a request is repeated at most once in a round trip";
const BOUNDED: &str = "tables are consistent and within their limits";
const ENDS: &str = "every call ends, even if no deadline passes";

/// All calls so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Permute)]
pub struct History {
    pub(super) calls: Vec<Past>,
}

/// The past of one call.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Past {
    pub(super) number: u64,
    from: NodeId,
    to: NodeId,
    deadline: Time,
    /// Known once the call was sent.
    id: Option<CallId>,
    /// The request was repeated, and no reply to a barrier has arrived since.
    is_repeated: bool,
    has_run: bool,
    /// The callee has received a list of open calls without this one.
    is_withdrawn: bool,
    /// The caller has crashed.
    is_orphan: bool,
    pub(super) end: Option<Result<(), CallError>>,
}

impl History {
    /// The calls for which `caller` waits.
    pub(super) fn open(&self, caller: NodeId) -> impl Iterator<Item = &Past> {
        self.calls.iter().filter(move |call| call.from == caller && call.end.is_none() && !call.is_orphan)
    }

    fn call(&mut self, number: u64, property: &'static str) -> Result<&mut Past, &'static str> {
        self.calls.iter_mut().find(|call| call.number == number).ok_or(property)
    }

    pub(super) fn observe(
        &mut self,
        spec: &RpcSpec,
        seen: &Observation<'_, RpcSpec>,
    ) -> Result<(), &'static str> {
        self.observe_input(spec, seen);
        for output in seen.outputs {
            match output {
                Output::Send { message: Message::Call { call, request, time_left, .. }, .. } => {
                    let past = self.call(*request, OWN_ANSWER)?;
                    ensure(!past.is_repeated, ONE_COPY)?;
                    past.is_repeated = past.id.is_some();
                    past.id = Some(*call);
                    ensure(*time_left == past.deadline.since(seen.node_after.now), TIME_LEFT)?;
                }
                Output::Notify(Notice::Called { request, .. }) => {
                    let past = self.call(*request, RUNS_ONCE)?;
                    ensure(!std::mem::replace(&mut past.has_run, true), RUNS_ONCE)?;
                    ensure(!past.is_withdrawn, WITHDRAWN)?;
                    ensure(!matches!(past.end, Some(Err(CallError::NotRun(_)))), NOT_RUN)?;
                }
                Output::Notify(Notice::Ended { id, result }) => {
                    let past = self.call(id.0, ENDS_ONCE)?;
                    ensure(past.end.replace(result.map(drop)).is_none(), ENDS_ONCE)?;
                    past.is_repeated = false;
                    match result {
                        Ok(answer) => ensure(*answer == id.0 && past.has_run, OWN_ANSWER)?,
                        Err(error) => ensure(error.may_have_run() || !past.has_run, NOT_RUN)?,
                    }
                }
                _ => {}
            }
        }
        self.observe_deadlines(seen)
    }

    fn observe_input(&mut self, spec: &RpcSpec, seen: &Observation<'_, RpcSpec>) {
        match seen.event {
            Event::Requested(&Request::Call { id, to, deadline, .. }) => self.calls.push(Past {
                number: id.0,
                from: seen.node,
                to,
                deadline,
                id: None,
                is_repeated: false,
                has_run: false,
                is_withdrawn: false,
                is_orphan: false,
                end: None,
            }),
            Event::Recovered => {
                let open = self.calls.iter_mut().filter(|call| call.from == seen.node && call.end.is_none());
                open.for_each(|call| call.is_orphan = true);
            }
            Event::Received { from, message: Message::Opened { .. } } => {
                let calls = self.calls.iter_mut().filter(|call| (call.from, call.to) == (seen.node, from));
                calls.for_each(|call| call.is_repeated = false);
            }
            Event::Received { from, message: Message::Progress { session, next, open, .. } } => {
                // The callee ignores the list of a lost session, and the end of a list that is too long.
                let lost = Output::Send { to: from, message: Message::SessionLost { session: *session } };
                let is_whole = spec.configs.iter().all(|config| open.len() <= config.max_calls);
                if !is_whole || seen.outputs.contains(&lost) || seen.node_after.ledger.has_pending() {
                    return;
                }
                for call in self.calls.iter_mut().filter(|call| (call.from, call.to) == (from, seen.node)) {
                    call.is_withdrawn |= call
                        .id
                        .is_some_and(|id| id.run == next.run && id < *next && !open.contains(&id.sequence));
                }
            }
            _ => {}
        }
    }

    /// The deadline timer is set for the earliest deadline at the latest, and its expiry ends every call that is due.
    fn observe_deadlines(&self, seen: &Observation<'_, RpcSpec>) -> Result<(), &'static str> {
        let node = seen.node_after;
        // Until the id of the run is durable, the ledger holds notices back.
        if node.ledger.has_pending() || matches!(seen.event, Event::Crashed) {
            return Ok(());
        }
        let Some(earliest) = self.open(seen.node).map(|call| call.deadline).min() else { return Ok(()) };
        let is_overdue = matches!(seen.event, Event::Expired(Timer::Deadline)) && earliest <= node.now;
        let is_set = node.ledger.timers().iter().any(|(timer, _)| timer == Timer::Deadline);
        let is_late = seen
            .timers_set
            .iter()
            .any(|(timer, delay)| *timer == Timer::Deadline && delay.max > earliest.since(node.now));
        ensure(is_set && !is_late && !is_overdue, BY_DEADLINE)
    }
}

pub(super) fn all(spec: &RpcSpec) -> Vec<Property<RpcSpec>> {
    let mut all = Vec::from(
        [ENDS_ONCE, OWN_ANSWER, RUNS_ONCE, NOT_RUN, WITHDRAWN, BY_DEADLINE, TIME_LEFT, ONE_COPY]
            .map(Property::observed),
    );
    all.extend([
        Property::always(BOUNDED, |world: &World<RpcSpec>| world.machines().all(|node| node.check().is_ok())),
        Property::always(RELEASED, retains_only_needed_calls),
        Property::always(FREED, counts_only_running_handlers),
        Property::sometimes("a call is answered", |world| has_end(world, Ok(()))),
    ]);
    if spec.cancels {
        all.push(Property::sometimes("a cancellation overtakes its call", |world: &World<RpcSpec>| {
            world.history().calls.iter().any(|call| call.is_withdrawn && !call.has_run)
        }));
    }
    if spec.has_clocks {
        all.push(Property::sometimes("a call times out after it was sent", |world| {
            has_end(world, Err(CallError::MayHaveRun(Cause::TimedOut)))
        }));
    }
    if spec.timers.contains(&Timer::Sweep) {
        all.push(Property::sometimes("a session is lost", |world| {
            has_end(world, Err(CallError::MayHaveRun(Cause::SessionLost)))
        }));
    }
    if spec.configs.iter().all(|config| config.max_running == 1) {
        all.push(Property::sometimes("a callee is busy", |world| {
            has_end(world, Err(CallError::NotRun(Cause::CalleeBusy)))
        }));
    }
    all
}

fn has_end(world: &World<RpcSpec>, end: Result<(), CallError>) -> bool {
    world.history().calls.iter().any(|call| call.end == Some(end))
}

fn retains_only_needed_calls(world: &World<RpcSpec>) -> bool {
    world.ids().zip(world.machines()).all(|(id, node)| {
        let needed = world.history().calls.iter().filter(|call| call.to == id && !call.is_withdrawn);
        node.usage().retained <= needed.count()
    })
}

fn counts_only_running_handlers(world: &World<RpcSpec>) -> bool {
    world.ids().zip(world.nodes()).all(|(id, node)| {
        let hanging = world.history().calls.iter().filter(|call| call.to == id && call.number & HANGS != 0);
        // The notice of a call may still wait for the disk.
        node.machine.usage().running <= node.inbox.len() + node.ledger.pending().count() + hanging.count()
    })
}

pub(super) fn all_have_ended(world: &World<RpcSpec>) -> bool {
    world.ids().all(|id| world.history().open(id).next().is_none())
}

pub(super) fn liveness_properties() -> Vec<LeadsTo<RpcSpec>> {
    vec![LeadsTo {
        name: ENDS,
        from: |world| !all_have_ended(world),
        to: all_have_ended,
        allowed_forever: |action| !matches!(action, Action::Crash(..) | Action::Request(..)),
    }]
}

/// The bound on messages in flight withholds a handler's reply now and then, which a real network does not.
pub(super) fn fairness(action: &ActionOf<RpcSpec>) -> Fairness {
    if matches!(action, Action::Inbox(..)) { Fairness::Strong } else { Fairness::default_for(action) }
}
