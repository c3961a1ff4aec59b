//! The state of a [`DiskReplica`](super::DiskReplica): the core's `Echo`, but with the commands of a database.

use core::marker::PhantomData;
use core::time::Duration;

use super::DiskStateMachine;
use crate::internal::replicated::disk::{Echo, Response};
use crate::internal::replicated::{Application, Constants, Hooks, PreparedCommand, Sequel};
use crate::raft::Index;
use crate::replicated::{ActiveLevel, Encoded};

/// Encodes the commands of `D` for the log, and otherwise does what `Echo` does.
pub(super) struct Relay<D>(PhantomData<fn() -> D>);

impl<D> Relay<D> {
    pub(super) const NEW: Self = Self(PhantomData);
}

pub(super) fn prepare<D: DiskStateMachine>(command: &D::Command) -> PreparedCommand {
    let version = D::version_of(command).max(D::MIN_VERSION);
    PreparedCommand::new(command, D::ENCODING, version, D::may_grow(command))
}

impl<D: DiskStateMachine> Application for Relay<D> {
    type Command = D::Command;
    type Response = Response;
    type Query = ();
    type Answer = ();
    type Parts = <Echo as Application>::Parts;

    fn prepare(command: D::Command) -> PreparedCommand {
        prepare::<D>(&command)
    }

    fn apply(&mut self, index: Index, command: &Encoded) -> Option<Response> {
        Echo.apply(index, command)
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self::Parts {
        Echo.snapshot()
    }

    fn empty(&self) -> Self {
        Self::NEW
    }

    fn decode_response(&self, response: &Encoded) -> Option<Response> {
        Echo.decode_response(response)
    }

    fn take_response<'a>(&self, bytes: &'a [u8]) -> Option<(Response, &'a [u8])> {
        Echo.take_response(bytes)
    }
}

/// `Echo` has no data, so it ignores time, versions and levels. The database learns the last two with each batch.
impl<D> Hooks for Relay<D> {
    fn constants(&self) -> Constants {
        Echo.constants()
    }

    fn advance(&mut self, _: Index, _: Duration) {}

    fn next_deadline(&self) -> Option<Duration> {
        None
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        None
    }

    fn set_version(&mut self, _: u32) {}

    fn set_level(&mut self, _: ActiveLevel) {}

    fn index_jumped(&mut self, _: Index, _: Index) {}

    fn digest(&self) -> Option<u64> {
        None
    }

    fn is_copying_snapshot(&self) -> bool {
        false
    }

    fn take_sequel(&mut self) -> Option<Sequel> {
        None
    }

    fn restore_part(&mut self, part: &[u8]) -> bool {
        Echo.restore_part(part)
    }
}
