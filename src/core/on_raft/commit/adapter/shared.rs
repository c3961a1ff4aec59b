//! The host of a coordinator and its shared resources, as a machine on Raft.

use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{HostedConfig, Packed};
use crate::commit::adapter::{AdapterCell, Catalog, Host, Notice, Request, Stored};
use crate::commit::{Coordinator, coordinator, participant};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::{CellId, LogId};
use crate::machine::{Capabilities, Context, EffectOf, InnerContext, Input, InputOf, Machine, RecordOf};
use crate::on_raft::Replicated;
use crate::versions::RECEIPTS_LEVEL;

type Inner = Host<Packed, Coordinator<Packed>>;

/// The `Host` of a coordinator and its shared resources, wrapped so that it can implement `Replicated`.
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
            // The scan may abort a branch based on this answer, so a deposed leader must never produce it. If
            // the participant already has a tombstone, it writes nothing, and the answer would only wait for
            // a read, which may rely on a lease and thus on clocks. Rewriting the catalog forces it to wait
            // for a commit.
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
        // If the catalog has no slot left for a resource, skip it, so that callers get `NoSuchResource`.
        // Failing recovery instead would take down every leader in turn.
        let slots: Vec<_> =
            hosted_config.shared.iter().filter_map(|name| catalog.assign(name).ok()).collect();
        let mut config = hosted_config.config.clone();
        config.members.extend(slots.iter().map(|slot| slot.node()));
        config.members.sort_unstable();
        Host::recover(hosted_config.coordinator, &Arc::new(config), catalog, slots.into_iter(), stored)
            .map(Self)
    }

    /// Checks only the catalog. The model checks of the plain coordinator and participant cover the rest of
    /// the durable state.
    fn check_durable_state(&self, image: &Image<Self::Cell, Self::Entry>) -> Result<(), &'static str> {
        let is_equal = Catalog::load(image, 0).is_ok_and(|durable| durable == *self.0.catalog());
        if is_equal { Ok(()) } else { Err("the durable catalog differs") }
    }
}

impl Replicated for SharedHost {
    const PARTS_LEVEL: Option<u8> = Some(0);
    const LEVEL: u8 = RECEIPTS_LEVEL;

    fn fit_to_records(hosted_config: &mut Self::Config, max_bytes: usize) {
        Arc::make_mut(hosted_config).config.max_record_bytes = Some(max_bytes);
    }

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
        // Work is already plain bytes here, so encoding cannot fail.
        crate::wire::encoded_bytes(record)
    }

    fn precedes_commit(notice: &Self::Notice) -> bool {
        matches!(notice, Notice::Coordinator(notice) if Coordinator::<Packed>::precedes_commit(notice))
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

/// A sized wrapper for a possibly unsized `DurableState`, so that it can be passed as `&dyn DurableState`.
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
