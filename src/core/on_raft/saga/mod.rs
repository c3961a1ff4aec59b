//! A saga orchestrator replicated with Raft: the leader of the group runs the sagas, so no saga waits for a failed
//! machine to be repaired.
//!
//! # Start here
//! With the driver, call `driver::sagas::Setup::replicated`. In an event loop of your own, run an [`EngineOnRaft`] on each replica if
//! the steps are your own functions, or an [`OrchestratorOnRaft`] if they run at other nodes. Send requests to the leader.
//! An engine stops with its leadership and sends no further notices, so treat all its calls as
//! [abandoned](workflow::Notice::Abandon) then.
//!
//! # A deposed leader
//! Each leader's orchestrator has its own epoch, committed before it calls any service, so services refuse calls of a
//! deposed leader. Besides, a deposed leader cannot send calls at all ([`on_raft`](crate::on_raft)). Either rule alone
//! would do.
//!
//! # Example
//! ```
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::on_raft::{Member, Notice};
//! use quorate::saga::{self, Definition, DefinitionId, Kind, Policy, Request, SagaId, Step, StepGraph, TaskId, Version};
//! use quorate::{raft, saga_on_raft::OrchestratorOnRaft, time::Time};
//!
//! let (cluster, group, definition, version) = (ClusterId(1), NodeId(100), DefinitionId(1), Version(1));
//! let mut steps = StepGraph::new();
//! steps.add_step(Step { task: TaskId(1), service: NodeId(8), kind: Kind::Pivot, after: vec![], policy: Policy::default() });
//! let config = saga::Config::new(cluster, [Definition::new(definition, version, steps)?]).into();
//! let raft = raft::Member { me: NodeId(1), config: raft::Config::new(cluster, [1, 2, 3].map(NodeId)).into() };
//! let replica = OrchestratorOnRaft::<u64>::new(Member::new(raft, group, saga::Member { me: group, config }))?;
//!
//! // Only the leader begins a saga. Every other replica returns the request.
//! let begin = Request::Begin { id: RequestId(1), saga: SagaId(1), definition, version, input: 7 };
//! let (_next, effects) = replica.stepped(Input::Request(begin), Time::ZERO, &[]);
//! assert!(matches!(effects[..], [Effect::Notify { notice: Notice::NotLeader { .. }, .. }]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub(crate) mod adapter;
pub(crate) mod founding;

use alloc::sync::Arc;

use crate::Payload;
use crate::machine::RecordOf;
use crate::on_raft::{OnRaft, Replicated};
use crate::replicated::Data;
use crate::saga::workflow::{self, Command, Engine, Event, MAX_NAME_BYTES};
use crate::saga::{Entry, MAX_STEPS, Orchestrator};
use crate::versions::{ARCHIVE_LEVEL, SAGA_LEVEL};

/// A replica of an orchestrator.
pub type OrchestratorOnRaft<D> = OnRaft<Orchestrator<D>>;

/// A replica of an engine of [workflows](workflow).
pub type EngineOnRaft = OnRaft<Engine>;

/// An allowance for the encoded size of a record, apart from the saga data in it.
const RECORD_BYTES: usize = 32;
/// An upper bound for the encoded size of the fixed fields of an orchestrator's saga. It is a constant and
/// not a `size_of`, because it determines which inputs are rejected, and that must not depend on the
/// platform.
const STATE_BYTES: usize = 96;

impl<D: Payload + Data> Replicated for Orchestrator<D> {
    fn fit_to_records(member: &mut Self::Config, max_bytes: usize) {
        let room = max_bytes.saturating_sub(RECORD_BYTES + STATE_BYTES + MAX_STEPS * size_of::<u16>());
        if member.config.max_input_bytes > room {
            Arc::make_mut(&mut member.config).max_input_bytes = room;
        }
    }

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        let entries = record.appended().map(|(_, entry)| match entry {
            Entry::Saga { state, .. } => {
                let failed_attempts = state.failed_attempts.len() * size_of::<u16>();
                STATE_BYTES.saturating_add(failed_attempts).saturating_add(state.input.size_bytes())
            }
            Entry::Event { .. } | Entry::Forgotten { .. } => 0,
        });
        RECORD_BYTES.saturating_mul(record.changes()).saturating_add(entries.fold(0, usize::saturating_add))
    }
}

/// Level 1 lets a compensatable step be stuck, and lets `driver::sagas` store values in the adaptive encoding. Send
/// [`Command::Tick`] after [`LevelActivated`](crate::on_raft::Notice::LevelActivated): sagas that a value has paused then continue.
///
/// Level 2 moves ended sagas to an archive.
///
/// Level 3 lets sagas start [children](workflow::Work::Child).
impl Replicated for Engine {
    const LEVEL: u8 = SAGA_LEVEL;
    const PARTS_LEVEL: Option<u8> = Some(ARCHIVE_LEVEL);

    fn level_cell(level: u8) -> Option<workflow::Cell> {
        Some(workflow::Cell::Level(level))
    }

    fn level_in(cell: &workflow::Cell) -> u8 {
        if let workflow::Cell::Level(level) = cell { *level } else { 0 }
    }

    fn set_level(&mut self, level: u8) {
        self.change_level(level);
    }

    fn fit_to_records(member: &mut Self::Config, max_bytes: usize) {
        Arc::make_mut(&mut member.config).max_entry_bytes = max_bytes.saturating_sub(RECORD_BYTES);
    }

    /// Only the commands that bring a new value are rejected while too many bytes are uncommitted. The others
    /// carry no value, or answer a call, and `max_calls` already bounds the number of those.
    fn adds_work(request: &workflow::Request) -> bool {
        matches!(
            request.command,
            Command::Start { .. }
                | Command::StartWithItems { .. }
                | Command::Run { .. }
                | Command::Signal { .. }
                | Command::Resolve { .. }
        )
    }

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        let entries = record.appended().map(|(_, entry)| match entry {
            workflow::Entry::Saga(saga) | workflow::Entry::Held(saga) | workflow::Entry::Child(saga) => {
                saga.entry_bytes()
            }
            workflow::Entry::Block(block) => block.entry_bytes(),
            workflow::Entry::Event(_, Event::Done(_, value) | Event::Signalled(_, value)) => value.len(),
            workflow::Entry::Event(_, Event::Refused(..) | Event::Failed(..)) => MAX_NAME_BYTES,
            _ => 0,
        });
        RECORD_BYTES.saturating_mul(record.changes()).saturating_add(entries.fold(0, usize::saturating_add))
    }
}
