//! Polls a [`WireNode`] and performs its disk I/O on a [`Store`], for an application's own event loop that
//! can afford to block on the disk.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::driver::runtime::limits::Limits;
use crate::driver::store::{Store, StoreError};
use crate::id::{LogId, NodeId};
use crate::machine::Machine;
use crate::node::{WireAction, WireNode};
use crate::time::Time;
use crate::wire::EncodeError;

/// What [`poll_with_store`] leaves to its event loop.
#[allow(clippy::exhaustive_enums, reason = "a loop that skipped an action would break the machine")]
#[allow(missing_debug_implementations, reason = "a machine's component types need not be Debug")]
pub enum LoopAction<Mc: Machine> {
    /// As [`WireAction::Send`].
    Send {
        /// The receiver.
        to: NodeId,
        /// One datagram, or the next bytes of a stream.
        packet: Vec<u8>,
        /// Whether the packet should overtake others in a queue.
        is_urgent: bool,
    },
    /// Notify the application.
    Notify(Mc::Notice),
    /// Show this to an operator: a message [cannot be sent](WireAction::Unsendable), or the store is damaged. The node continues.
    /// Each such message causes a warning, so limit their rate in a log.
    Warn(String),
}

/// As [`WireNode::poll`], but carries out the writes, loads and measurements on `store`, and blocks meanwhile. `clock` returns the
/// monotonic time.
///
/// If a load finds a damaged entry, this [reports](Machine::damage_request) it to the machine. A replica then replaces the entry with a
/// new snapshot. To find damage before a load does, call [`Store::scrub`] now and then, and report the entries that it names.
///
/// # Errors
/// A write has failed, or a load without which the machine cannot continue. Drop the node and the store then.
pub fn poll_with_store<Mc>(
    node: &mut WireNode<Mc>,
    store: &mut impl Store<Mc::Cell, Mc::Entry>,
    clock: impl Fn() -> Time,
) -> Result<Option<LoopAction<Mc>>, StoreError>
where
    Mc: Machine<Message: Serialize + DeserializeOwned, Cell: Clone, Entry: Clone>,
{
    while let Some(action) = node.poll(clock()) {
        match action {
            WireAction::Send { to, packet, is_urgent } => {
                return Ok(Some(LoopAction::Send { to, packet, is_urgent }));
            }
            WireAction::Notify(notice) => return Ok(Some(LoopAction::Notify(notice))),
            WireAction::Unsendable { to, error: EncodeError::Unreadable } => {
                let remedy = "change its type or its serde attributes until it passes `wire::check`";
                return Ok(Some(LoopAction::Warn(format!("a message to {to} cannot be decoded: {remedy}"))));
            }
            WireAction::Unsendable { to, error } => {
                return Ok(Some(LoopAction::Warn(format!("a message to {to} was not sent: {error}"))));
            }
            WireAction::Write(records) => {
                store.write(&records)?;
                node.written(records);
            }
            WireAction::Load { log, from, upto } => {
                let mut entries = Vec::new();
                let result = store.load(log, from..=upto, Limits::default().load_bytes, &mut entries);
                let unread = from.saturating_add(entries.len() as u64);
                // Report the damage before we deliver the entries, so that the machine knows why some are
                // missing.
                let warning = result.err().map(|error| report_damage(node, log, unread, error, clock()));
                let warning = warning.transpose()?;
                node.loaded(log, from, entries, clock());
                if let Some(warning) = warning {
                    return Ok(Some(LoopAction::Warn(warning)));
                }
            }
            WireAction::Measure => {
                if let Some((used, free)) = store.used_bytes().zip(store.free_bytes()) {
                    node.measured(used, free, clock());
                }
            }
        }
    }
    Ok(None)
}

/// Reports an unreadable entry to the machine, and returns a warning for the operator. Returns `error`
/// instead if it is not corruption, or if the machine cannot continue without the entry.
fn report_damage<Mc: Machine>(
    node: &mut WireNode<Mc>,
    log: LogId,
    index: u64,
    error: StoreError,
    now: Time,
) -> Result<String, StoreError> {
    let Some(request) = Mc::damage_request(log, index).filter(|_| error.is_damage()) else {
        return Err(error);
    };
    node.request(request, now);
    Ok(format!("{}: check the device, and replace this node if the warning repeats", error.finding()))
}
