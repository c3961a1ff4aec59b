//! What services, their backups and their hosts need of a replica.

pub use crate::replicated::application::{Application, Constants, Hooks, PreparedCommand, Retainable};
pub use crate::replicated::archive::{GROUP_BYTES, Sealed, page_in, record as page_record, size_of_page};
pub use crate::replicated::budget::TIME_SLICE;
pub use crate::replicated::codec::PartSource;
#[cfg(feature = "std")]
pub use crate::replicated::detached::{Detached, begins_snapshot};
pub use crate::replicated::level::{CAPABILITIES, for_peer};
#[cfg(feature = "std")]
pub use crate::replicated::verdict::Asked;
#[cfg(feature = "std")]
pub use functions::*;

#[cfg(feature = "std")]
mod functions {
    use alloc::sync::Arc;

    use super::Application;
    use crate::id::NodeId;
    use crate::machine::Context;
    use crate::raft::{self, Index};
    use crate::replicated::replica::EncoderOf;
    use crate::replicated::{Data, Encoded, Halt, Message, Operation, Replica};
    use crate::wire::Encoding;

    pub fn encode_with<T: Data>(encoding: Encoding, value: &T) -> Option<Encoded> {
        Encoded::with(encoding, value)
    }

    /// Wraps bytes that are no command: the notes between hosts have the same format.
    pub const fn wrap_bytes(bytes: Arc<[u8]>) -> Encoded {
        Encoded(bytes)
    }

    pub fn bytes_of(encoded: &Encoded) -> &[u8] {
        &encoded.0
    }

    #[inline]
    pub const fn raft_message(message: &Message) -> Option<&raft::Message<Operation>> {
        message.of_raft()
    }

    pub fn has_work<S: Application>(replica: &Replica<S>) -> bool {
        replica.has_work()
    }

    pub fn halt<S: Application>(replica: &mut Replica<S>, halt: Halt, cx: &mut impl Context<Replica<S>>) {
        replica.stop(halt, cx);
    }

    pub fn export<S: Application>(replica: &Replica<S>) -> (EncoderOf<S>, u64) {
        replica.export()
    }

    pub fn reported_room<S: Application>(replica: &Replica<S>, node: NodeId) -> Option<u64> {
        replica.reported_room(node)
    }

    pub fn set_share<S: Application>(replica: &mut Replica<S>, entries: usize, bytes: usize, is_paced: bool) {
        replica.applier.raft.set_share(entries, bytes, is_paced);
    }

    /// Stops announcing this node's priority, so that no leader hands the leadership to it.
    pub const fn hide_priority<S: Application>(replica: &mut Replica<S>) {
        replica.applier.hides_priority = true;
    }

    pub fn restored_chunks<S: Application>(replica: &Replica<S>) -> Option<(u64, u64)> {
        replica.applier.restored_chunks()
    }

    /// The last entry that was applied or restored.
    pub const fn applied_index<S: Application>(replica: &Replica<S>) -> Index {
        replica.applier.applied.index
    }
}
