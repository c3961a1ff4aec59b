//! A saga orchestrator replicated with Raft: the leader of the group runs the sagas, so no saga waits for a failed
//! machine to be repaired.
//!
//! Each leader's orchestrator has its own epoch, committed before it calls any service, so services refuse calls of a
//! deposed leader. Besides, a deposed leader cannot send calls at all ([`on_raft`](crate::on_raft)). Either rule alone
//! would do.

use core::mem::{size_of, size_of_val};

use crate::Payload;
use crate::machine::RecordOf;
use crate::on_raft::{OnRaft, Replicated};
use crate::replicated::Data;
use crate::saga::{Entry, Orchestrator};

/// A replica of an orchestrator.
pub type OrchestratorOnRaft<D> = OnRaft<Orchestrator<D>>;

/// The size of a record without the saga's own data.
const RECORD_BYTES: usize = 32;

impl<D: Payload + Data> Replicated for Orchestrator<D> {
    fn size_bytes(record: &RecordOf<Self>) -> usize {
        let entries = record.appended().map(|(_, entry)| match entry {
            Entry::Saga { state, .. } => {
                let own = size_of_val(&**state).saturating_sub(size_of::<D>());
                let failed_attempts = state.failed_attempts.len() * size_of::<u16>();
                own.saturating_add(failed_attempts).saturating_add(state.input.size_bytes())
            }
            Entry::Event { .. } | Entry::Forgotten { .. } => 0,
        });
        RECORD_BYTES.saturating_mul(record.changes()).saturating_add(entries.fold(0, usize::saturating_add))
    }
}
