//! The requests with which an operator gives up on a transaction of TCC, and requests that must be refused.

use std::collections::BTreeSet;

use quorate::commit::TxId;
use quorate::commit::participant::Phase;
use quorate::commit::tcc::coordinator;
use quorate::commit::tcc::service::{Notice, Request};
use quorate::either::Notice::{Left, Right};
use quorate::id::NodeId;

use super::application::Reservation;
use super::nodes::{Nodes, application, ask_coordinator, ask_service, coordinator};
use super::{C, ID, SERVICES};
use crate::generated::dice::Dice;

#[derive(Clone, Copy)]
enum Remedy {
    Abandon,
    AbandonService,
    Forget,
}

pub(super) struct Operator {
    /// Most operators use only some remedies, because the last two would hide a missing report of the first.
    remedies: Vec<Remedy>,
    /// The branches that may end without a report of their damage, because the operator has asked for that.
    dropped: BTreeSet<(NodeId, TxId)>,
}

impl Operator {
    pub(super) fn new(dice: &mut Dice) -> Self {
        let mut remedies = dice.some_of(&[Remedy::Abandon, Remedy::AbandonService, Remedy::Forget]);
        remedies.push(Remedy::Abandon);
        Self { remedies, dropped: BTreeSet::new() }
    }

    pub(super) fn has_dropped(&self, id: NodeId, tx: TxId) -> bool {
        self.dropped.contains(&(id, tx))
    }

    /// Gives up on one transaction at the service `id`, which must not affect the other services.
    pub(super) fn give_up(&mut self, nodes: &mut Nodes, id: NodeId, dice: &mut Dice) {
        if dice.one_in(8) {
            application(nodes, id).works = false;
        }
        let Some((tx, _)) = dice.take(&mut coordinator(nodes).transactions().collect()) else { return };
        match dice.pick(&self.remedies) {
            Remedy::Abandon => return ask_service(nodes, id, Request::Abandon { tx }),
            Remedy::Forget => ask_service(nodes, id, Request::Forget { tx }),
            Remedy::AbandonService => {
                ask_coordinator(nodes, coordinator::Request::AbandonService { id: ID, tx, service: id });
            }
        }
        self.dropped.insert((id, tx));
    }
}

/// Sends a request that nothing the application or the operator has been told gives a reason for, and
/// requires a refusal. The rest of the run shows that the request had no effect.
pub(super) fn misuse(nodes: &mut Nodes, dice: &mut Dice) {
    let id = dice.pick(&SERVICES);
    let application = &nodes.application.0[&id];
    let Some((&tx, &held)) = application.reservations.iter().rev().nth(dice.index(3)) else { return };
    let is_instructed = application.command_counts.contains_key(&tx);
    if dice.one_in(6) {
        return abandon_undecided(nodes, id, tx);
    }
    let mut notices = nodes.node(id).notices().iter();
    let was_stuck = notices.any(|it| matches!(it, Right(Notice::Stuck { tx: other, .. }) if *other == tx));
    let has_ended = held != Reservation::Reserved;
    // A service cancels a reservation that is reported late, unless it remembers the confirmation.
    let is_remembered = nodes.machine(id).right().and_then(|it| it.phase(tx)) != Some(Phase::Forgotten);
    let cancels_promptly = held == Reservation::Released && application.works && application.answers;
    let (request, is_invalid) = dice.pick(&[
        (Request::Reserved { tx }, cancels_promptly || (held == Reservation::Confirmed && is_remembered)),
        (Request::NotReserved { tx }, has_ended),
        (Request::Release { tx }, has_ended),
        (Request::Done { tx }, !is_instructed),
        (Request::Failed { tx }, !is_instructed),
        (Request::Forget { tx }, !is_instructed),
        (Request::Retry { tx }, !was_stuck),
        (Request::Abandon { tx }, !was_stuck),
    ]);
    // Behind a slow disk, the service may know more than it has told its application.
    if is_invalid && nodes.node(id).disk_works {
        nodes.take_notices(id);
        ask_service(nodes, id, request);
        let notices = nodes.take_notices(id);
        let is_refused = match notices[..] {
            [Right(Notice::Refused { .. })] => true,
            [Right(Notice::Refused { .. }), Right(Notice::Cancel { .. }), ..] => {
                request == Request::Reserved { tx } && cancels_promptly
            }
            _ => false,
        };
        assert!(is_refused || !nodes.node(id).is_up(), "{id} answers {request:?} with {notices:?}");
    }
}

/// A service can be abandoned only after the decision. Before that, its vote is still needed.
fn abandon_undecided(nodes: &mut Nodes, service: NodeId, tx: TxId) {
    use coordinator::Notice::{Decided, Refused};
    let mut notices = nodes.node(C).notices().iter();
    let is_decided = notices.any(|it| matches!(it, Left(Decided { tx: other, .. }) if *other == tx));
    if !is_decided && nodes.node(C).disk_works {
        nodes.take_notices(C);
        ask_coordinator(nodes, coordinator::Request::AbandonService { id: ID, tx, service });
        let notices = nodes.take_notices(C);
        let is_refused = matches!(notices[..], [Left(Refused { .. })]);
        assert!(is_refused || !nodes.node(C).is_up(), "{tx} is undecided, but the answer is {notices:?}");
    }
}
