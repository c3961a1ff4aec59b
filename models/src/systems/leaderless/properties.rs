//! The history of calls, and the properties of registers.

use quorate::durable::JOURNAL;
use quorate::id::NodeId;
use quorate::leaderless::{Consistency, Error, Notice, Request, Status};
use quorate::ledger::Output;

use super::spec::{Access, LeaderlessSpec, counts, is_replacement, membership};
use quorate_check::history::{
    self, BUDGET, Client, EventKind, Key, Register, RegisterOperation, RegisterOutcome, Verdict, linearizable,
};
use quorate_check::node::Frozen;
use quorate_check::spec::{Event, Observation, Property, ensure};
use quorate_check::world::World;

pub(super) const LINEARIZABLE: &str = "each key is linearizable";
pub(super) const SEES_WRITES: &str = "a read sees the last acknowledged write";
pub(super) const STAYS_DELETED: &str = "a deleted key stays deleted";
const WAS_WRITTEN: &str = "a read returns no value of a refused write";
const ONE_VALUE: &str = "a tag names one value";
const DURABLE: &str = "every read quorum has an acknowledged key on disk";
const EXCLUDED: &str = "an emptied disk counts only after a rebuild";
const INVARIANTS: &str = "a member stays within its invariants and limits";

/// The keys of a simulation. A search uses the first.
pub(super) const KEYS: u8 = 4;

/// Ghost state: the calls, ascending by their numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    pub(super) calls: Vec<Call>,
    /// Logical time: even at requests, odd at answers. Events of one kind in a row share a time, since their order is immaterial.
    now: u64,
}

// No check uses symmetry.
crate::support::waivers::without_symmetry!(History);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Call {
    pub(super) number: u64,
    node: NodeId,
    key: u8,
    access: Access,
    began: u64,
    pub(super) end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum End {
    Open,
    /// With the value of a read, or 0.
    Done {
        at: u64,
        value: u64,
    },
    /// The call has no effect.
    Failed,
    /// The write may take effect at any time.
    InDoubt,
}

impl Call {
    pub(super) fn is_open(&self) -> bool {
        self.end == End::Open
    }

    fn ended_before(&self, time: u64) -> bool {
        matches!(self.end, End::Done { at, .. } if at < time)
    }

    /// The value that the call writes; 0 for a deletion.
    fn written(&self) -> Option<u64> {
        match self.access {
            _ if self.end == End::Failed => None,
            Access::Get => None,
            Access::Put => Some(self.number),
            Access::Delete => Some(0),
        }
    }
}

impl History {
    pub(super) fn call(&self, number: u64) -> Option<&Call> {
        self.calls.iter().find(|call| call.number == number)
    }

    pub(super) fn observe(
        &mut self,
        spec: &LeaderlessSpec,
        seen: &Observation<'_, LeaderlessSpec>,
    ) -> Result<(), &'static str> {
        match seen.event {
            Event::Requested(&Request::Get { id, key }) => self.begin(id.0, seen.node, key, Access::Get),
            Event::Requested(&Request::Put { id, key, .. }) => self.begin(id.0, seen.node, key, Access::Put),
            Event::Requested(&Request::Delete { id, key }) => {
                self.begin(id.0, seen.node, key, Access::Delete);
            }
            _ => {}
        }
        for output in seen.outputs {
            match *output {
                Output::Notify(Notice::Read { id, result }) => self.end(spec, id.0, result)?,
                Output::Notify(Notice::Written { id, result }) => {
                    self.end(spec, id.0, result.map(|()| None))?;
                }
                _ => {}
            }
        }
        if matches!(seen.event, Event::Recovered) {
            for call in self.calls.iter_mut().filter(|call| call.node == seen.node && call.is_open()) {
                call.end = if call.access == Access::Get { End::Failed } else { End::InDoubt };
            }
        }
        let begins_to_count =
            seen.after.status() == Status::Counting && seen.before.status() != Status::Counting;
        let was_rebuilt = spec.rebuilds && seen.before.status() == Status::Rebuilding;
        ensure(!begins_to_count || was_rebuilt || !is_replacement(seen.node_after.disk()), EXCLUDED)?;
        ensure(seen.after.check().is_ok(), INVARIANTS)
    }

    fn begin(&mut self, number: u64, node: NodeId, key: u8, access: Access) {
        self.now += self.now % 2;
        let at = self.calls.partition_point(|call| call.number < number);
        self.calls.insert(at, Call { number, node, key, access, began: self.now, end: End::Open });
    }

    fn end(
        &mut self,
        spec: &LeaderlessSpec,
        number: u64,
        result: Result<Option<u64>, Error>,
    ) -> Result<(), &'static str> {
        let Some(call) = self.calls.iter_mut().find(|call| call.number == number) else { return Ok(()) };
        call.end = match result {
            Ok(value) => {
                self.now |= 1;
                End::Done { at: self.now, value: value.unwrap_or(0) }
            }
            Err(Error::InDoubt) => End::InDoubt,
            Err(_) => End::Failed,
        };
        let call = *call;
        let of_key = || self.calls.iter().filter(|other| other.key == call.key);
        let is_written = |value| value == 0 || of_key().any(|write| write.written() == Some(value));
        ensure(
            of_key().all(|read| !matches!(read.end, End::Done { value, .. } if !is_written(value))),
            WAS_WRITTEN,
        )?;
        let (Access::Get, End::Done { value, .. }) = (call.access, call.end) else { return Ok(()) };
        if spec.claims == Consistency::Eventual {
            return Ok(());
        }
        self.check_freshness(&call, value)?;
        ensure(spec.claims != Consistency::Linearizable || self.is_linearizable(call.key), LINEARIZABLE)
    }

    /// The value must come from a write, or be the initial one, that no write had replaced before the read began.
    fn check_freshness(&self, read: &Call, value: u64) -> Result<(), &'static str> {
        let writes = || self.calls.iter().filter(|call| call.key == read.key && call.written().is_some());
        let Some(last) =
            writes().filter(|write| write.ended_before(read.began)).max_by_key(|write| write.began)
        else {
            return Ok(());
        };
        let is_fresh =
            writes().any(|write| write.written() == Some(value) && !write.ended_before(last.began));
        ensure(is_fresh, if last.access == Access::Delete { STAYS_DELETED } else { SEES_WRITES })
    }

    /// An undecided search counts as a violation, so that none passes unnoticed.
    fn is_linearizable(&self, key: u8) -> bool {
        let mut events = Vec::new();
        for (client, call) in (0..).map(Client).zip(&self.calls).filter(|(_, call)| call.key == key) {
            let (operation, answer) = match (call.written(), call.end) {
                (Some(value), End::Done { at, .. }) => {
                    (RegisterOperation::Write(value), Some((at, RegisterOutcome::Done)))
                }
                (Some(value), _) => (RegisterOperation::Write(value), None),
                (None, End::Done { at, value }) => {
                    (RegisterOperation::Read, Some((at, RegisterOutcome::Value(value))))
                }
                (None, _) => continue,
            };
            events.push(history::Event {
                client,
                at: call.began,
                kind: EventKind::Called(Key(0), operation),
            });
            let (at, kind) =
                answer.map_or((self.now, EventKind::Unknown), |(at, it)| (at, EventKind::Returned(it)));
            events.push(history::Event { client, at, kind });
        }
        events.sort_by_key(|event| event.at);
        history::History::from_events(events).is_ok_and(|calls| {
            matches!(linearizable(&Register { initial: 0 }, &calls, BUDGET), Verdict::Holds)
        })
    }
}

pub(super) fn all(spec: &LeaderlessSpec) -> Vec<Property<LeaderlessSpec>> {
    let mut all = Vec::from([WAS_WRITTEN, EXCLUDED, INVARIANTS].map(Property::observed));
    all.push(Property::always(ONE_VALUE, tags_name_one_value));
    if spec.claims != Consistency::Eventual {
        all.extend([SEES_WRITES, STAYS_DELETED].map(Property::observed));
    }
    if spec.claims == Consistency::Linearizable {
        all.push(Property::observed(LINEARIZABLE));
    }
    if spec.config.quorums.consistency != Consistency::Eventual {
        all.push(Property::always(DURABLE, acknowledged_keys_are_durable));
    }
    if !spec.stages.is_empty() && spec.claims == spec.config.quorums.consistency {
        all.push(Property::sometimes("a call succeeds", |world| {
            world.history().calls.iter().any(|call| matches!(call.end, End::Done { .. }))
        }));
    }
    if spec.rebuilds && !spec.stages.is_empty() {
        all.push(Property::sometimes("a rebuilt store counts, with data", |world| {
            world
                .nodes()
                .iter()
                .any(|it| counts(it) && is_replacement(it.disk()) && it.machine.local(&0).is_some())
        }));
    }
    all
}

fn tags_name_one_value(world: &World<LeaderlessSpec>) -> bool {
    (0..KEYS).all(|key| {
        let copies = || world.machines().filter_map(|node| node.local(&key));
        copies().all(|one| copies().all(|other| one.tag != other.tag || one.value == other.value))
    })
}

/// Fewer than R stores that count lack a key that a put has written or a read has found.
fn acknowledged_keys_are_durable(world: &World<LeaderlessSpec>) -> bool {
    let Some(quorums) = world.nodes().iter().find_map(|it| Some(&membership(it.disk())?.quorums)) else {
        return true;
    };
    let is_known = |call: &Call| match call.end {
        End::Done { value, .. } => {
            call.access == Access::Put || value != 0 && quorums.consistency == Consistency::Linearizable
        }
        _ => false,
    };
    (0..KEYS).filter(|key| world.history().calls.iter().any(|call| call.key == *key && is_known(call))).all(
        |key| {
            world.nodes().iter().filter(|node| counts(node) && !has_on_disk(node, key)).count() < quorums.read
        },
    )
}

fn has_on_disk(node: &Frozen<LeaderlessSpec>, key: u8) -> bool {
    node.disk().log(JOURNAL).rev().any(|(_, entry)| entry.key == key)
}
