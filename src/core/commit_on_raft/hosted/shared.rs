//! The host of a coordinator and its shared resources, as a machine on Raft.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{HostedConfig, Packed};
use crate::commit::hosted::{AdapterCell, Catalog, Host, Request, Stored};
use crate::commit::{Coordinator, coordinator, participant};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{CellId, LogId};
use crate::machine::{Capabilities, Context, EffectOf, InnerContext, Input, InputOf, Machine, RecordOf};
use crate::on_raft::Replicated;
use crate::versions::RECEIPTS_LEVEL;

type Inner = Host<Packed, Coordinator<Packed>>;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SharedHost(pub(super) Inner);

impl Machine for SharedHost {
    type Config = Arc<HostedConfig>;
    type Message = <Inner as Machine>::Message;
    type Timer = <Inner as Machine>::Timer;
    type Request = <Inner as Machine>::Request;
    type Cell = <Inner as Machine>::Cell;
    type Entry = <Inner as Machine>::Entry;
    type Notice = <Inner as Machine>::Notice;

    const CAPABILITIES: Capabilities = Inner::CAPABILITIES;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let cx = &mut InnerContext::<Self, _, _, Self::Message>::new(cx, |effect: EffectOf<Inner>, cx| {
            cx.emit(effect);
        });
        if matches!(input, Input::Request(Request::Participant(_, participant::Request::QueryOutcome { .. })))
        {
            // The participant writes no second tombstone. With this record the scan's answer waits for a commit in every case,
            // and never for a read, which may rest on a lease.
            self.0.persist_catalog(cx);
        }
        self.0.step(input, cx);
    }
}

impl Recover for SharedHost {
    fn recover(
        hosted_config: Arc<HostedConfig>,
        stored: &(impl DurableState<Self::Cell, Self::Entry> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let stored = &ByReference(stored);
        let mut catalog = Catalog::load(stored, hosted_config.random)?;
        // A name that does not fit remains unknown to callers. An error here would stop one leader after the other.
        let slots: Vec<_> =
            hosted_config.shared.iter().filter_map(|name| catalog.assign(name).ok()).collect();
        let mut config = hosted_config.config.clone();
        config.members.extend(slots.iter().map(|slot| slot.node()));
        config.members.sort_unstable();
        Host::recover(hosted_config.coordinator, &Arc::new(config), catalog, slots.into_iter(), stored)
            .map(Self)
    }

    /// The worlds of the coordinator and the participant compare the rest.
    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        let is_equal = Catalog::load(image, 0).is_ok_and(|durable| durable == *self.0.catalog());
        if is_equal { Ok(()) } else { Err("the durable catalog differs") }
    }
}

impl Replicated for SharedHost {
    const PARTS_LEVEL: Option<u8> = Some(0);
    const LEVEL: u8 = RECEIPTS_LEVEL;

    fn level_cell(level: u8) -> Option<Self::Cell> {
        Some(Stored::Adapter(AdapterCell::Level(level)))
    }

    fn level_in(cell: &Self::Cell) -> u8 {
        if let Stored::Adapter(AdapterCell::Level(level)) = cell { *level } else { 0 }
    }

    fn set_level(&mut self, level: u8) {
        self.0.set_stores_receipts(level >= RECEIPTS_LEVEL);
    }

    fn size_bytes(record: &RecordOf<Self>) -> usize {
        // Work is bytes, so every record can be encoded.
        crate::wire::encoded_bytes(record)
    }

    fn adds_work(request: &Self::Request) -> bool {
        matches!(
            request,
            Request::Coordinator(
                coordinator::Request::Begin { .. } | coordinator::Request::BeginInOrder { .. }
            )
        )
    }
}

/// Gives a state without a size one, so that it can become a trait object.
struct ByReference<'a, S: ?Sized>(&'a S);

impl<V, E, S: DurableState<V, E> + ?Sized> DurableState<V, E> for ByReference<'_, S> {
    fn cell(&self, cell: CellId) -> Result<Option<V>, RecoverError> {
        self.0.cell(cell)
    }

    fn entries(
        &self,
        log: LogId,
        from: u64,
        visit: &mut dyn FnMut(u64, E) -> bool,
    ) -> Result<(), RecoverError> {
        self.0.entries(log, from, visit)
    }
}
