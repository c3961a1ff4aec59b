//! The durable state of a leader: its identity and the numbers that it has reserved. It learns everything else from the
//! acceptors.

use super::Leader;
use crate::Payload;
use crate::commit::coordinator::{Cell, RESERVED, read_reserved_number};
use crate::commit::paxos::config::Member;
use crate::commit::series::Series;
use crate::durable::{DurableState, IDENTITY, Identity, Image, Record, Recover, RecoverError};
use crate::machine::{Context, Never};

impl<W: Payload> Leader<W> {
    /// Picks the series of a new store. It shares a record with the identity, so that no crash can leave a new
    /// store that looks like one of an earlier release.
    pub(super) fn persist_identity(&mut self, cx: &mut impl Context<Self>) {
        if !self.identified {
            self.series = Series::pick(cx);
        }
        let base = self.series.base();
        let cell = |owner| if base == 0 { Cell::Identity(owner) } else { Cell::Numbered { owner, base } };
        Identity { cluster: self.config.commit.cluster, node: self.me }.persist(
            &mut self.identified,
            cell,
            cx,
        );
    }

    pub(super) fn persist_reserved(&self, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: RESERVED, value: Cell::Reserved { upto: self.reserved } });
    }
}

impl<W: Payload> Recover for Leader<W> {
    /// `_applied` is ignored: a leader's application applies nothing.
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Never> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        let own = Identity { cluster: member.config.commit.cluster, node: member.me };
        let mut node = Self::new(member).map_err(RecoverError::config)?;
        let found = read_reserved_number(own, stored)?;
        node.identified = found.is_some();
        node.reserved = found.unwrap_or(0);
        node.next = node.reserved.saturating_add(1);
        if let Some(Cell::Numbered { base, .. }) = stored.cell(IDENTITY)? {
            node.series = Series::of(base);
        }
        Ok(node)
    }

    fn check_durable_state(&self, image: &Image<Cell, Never>) -> Result<(), &'static str> {
        let member = self.config.member(self.me);
        let durable = Self::recover(member, image, 0).map_err(|_| "the durable state cannot be recovered")?;
        if durable.identified != self.identified || durable.series != self.series {
            return Err("the durable identity differs");
        }
        if durable.reserved == self.reserved { Ok(()) } else { Err("the durable reservation differs") }
    }
}
