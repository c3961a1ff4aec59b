//! The application of a service. Its reservations survive crashes, and it carries out each instruction once.

use std::collections::BTreeMap;

use quorate::commit::TxId;
use quorate::commit::tcc::service::{Notice, Request};

/// The state of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reservation {
    Reserved,
    Confirmed,
    Released,
}

/// The reaction to a request to reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tries {
    Reserves,
    /// Reserves, but does not reply.
    ReservesSilently,
    Refuses,
    /// Neither reserves nor replies.
    Waits,
}

pub(super) struct Application {
    pub(super) tries: Tries,
    /// Whether it can confirm and cancel. If not, it reports a failure.
    pub(super) works: bool,
    /// Whether it replies to instructions to confirm or cancel.
    pub(super) answers: bool,
    /// Whether an operator acknowledges damage.
    pub(super) acknowledges_damage: bool,
    /// Whether it asks about its reservations after a crash. That also sets the timers, and repeats the instructions.
    pub(super) asks_after_crash: bool,
    pub(super) reservations: BTreeMap<TxId, Reservation>,
    /// The number of requests to reserve.
    pub(super) try_counts: BTreeMap<TxId, usize>,
    /// The number of instructions to confirm or cancel.
    pub(super) command_counts: BTreeMap<TxId, usize>,
    /// Notices that a correct service never sends.
    pub(super) violations: Vec<String>,
}

impl Default for Application {
    fn default() -> Self {
        Self {
            tries: Tries::Reserves,
            works: true,
            answers: true,
            acknowledges_damage: true,
            asks_after_crash: true,
            reservations: BTreeMap::new(),
            try_counts: BTreeMap::new(),
            command_counts: BTreeMap::new(),
            violations: Vec::new(),
        }
    }
}

impl Application {
    /// The application's reply to a notice.
    pub(super) fn answer(&mut self, notice: &Notice<u32>) -> Option<Request> {
        match *notice {
            Notice::Try { tx, .. } => self.try_it(tx),
            Notice::Confirm { tx, .. } => self.carry_out(tx, Reservation::Confirmed),
            Notice::Cancel { tx, .. } => self.carry_out(tx, Reservation::Released),
            Notice::HeuristicDamage { tx, .. } => self.acknowledge_damage(tx),
            _ => None,
        }
    }

    /// The requests after a crash: one for each reservation that it finds.
    pub(super) fn found(&self) -> Vec<Request> {
        let reserved = self.reservations.iter().filter(|(_, held)| **held == Reservation::Reserved);
        reserved.filter(|_| self.asks_after_crash).map(|(tx, _)| Request::QueryOutcome { tx: *tx }).collect()
    }

    fn try_it(&mut self, tx: TxId) -> Option<Request> {
        *self.try_counts.entry(tx).or_default() += 1;
        if matches!(self.reservations.get(&tx), Some(Reservation::Confirmed | Reservation::Released)) {
            self.violations.push(format!("{tx} is to be reserved after its end"));
        }
        match self.tries {
            Tries::Reserves => {
                self.reservations.insert(tx, Reservation::Reserved);
                Some(Request::Reserved { tx })
            }
            Tries::ReservesSilently => {
                self.reservations.insert(tx, Reservation::Reserved);
                None
            }
            Tries::Refuses => {
                self.release(tx);
                Some(Request::NotReserved { tx })
            }
            Tries::Waits => None,
        }
    }

    fn carry_out(&mut self, tx: TxId, wanted: Reservation) -> Option<Request> {
        *self.command_counts.entry(tx).or_default() += 1;
        if !self.works {
            return self.answers.then_some(Request::Failed { tx });
        }
        match self.reservations.get(&tx) {
            Some(Reservation::Reserved) => {
                self.reservations.insert(tx, wanted);
            }
            None if wanted == Reservation::Released => {}
            Some(held) if *held == wanted => {}
            held => self.violations.push(format!("{tx} is to be {wanted:?}, but is {held:?}")),
        }
        self.answers.then_some(Request::Done { tx })
    }

    /// `Done` confirms that the reservation is released, and that the damage is acknowledged.
    fn acknowledge_damage(&mut self, tx: TxId) -> Option<Request> {
        if !self.works || !self.acknowledges_damage {
            return None;
        }
        self.release(tx);
        Some(Request::Done { tx })
    }

    fn release(&mut self, tx: TxId) {
        if let Some(held @ Reservation::Reserved) = self.reservations.get_mut(&tx) {
            *held = Reservation::Released;
        }
    }
}
