//! The state of the services' applications and the decisions so far, which the properties check.

use quorate::commit::participant::Phase;
use quorate::commit::tcc::service::{Notice, Request};
use quorate::commit::{Outcome, TxId};
use quorate::id::NodeId;

use super::properties::{AGREES, NEVER_RESERVED_AGAIN, NO_REPEATED_INSTRUCTION, RESERVED_ONLY};
use super::spec::Work;

/// All transactions, in the order in which they were begun.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The transactions.
    pub transactions: Vec<Transaction>,
}

/// One transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    /// Its number at the coordinator.
    pub number: u64,
    /// The decision that its coordinator has sent.
    pub decided: Option<Outcome>,
    /// The branch of each service. Node 0 is the coordinator, so node 1 has index 0.
    pub branches: Vec<Branch>,
}

/// One service's part of a transaction, as the service's application knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Branch {
    /// The state of the reservation.
    pub reservation: Reservation,
    /// Whether the application is asked to reserve, and has not answered.
    pub asked: bool,
    /// The instruction to the application.
    pub instruction: Instruction,
    /// Whether the service has reported that it is reserved.
    pub reserved: bool,
    /// Whether the service has reported that it is finished: carried out, or not reserved.
    pub finished: bool,
    /// Whether the branch is allowed to end differently from the coordinator's decision: the reservation
    /// expired, an operator gave up, the service reported a heuristic outcome, or the coordinator abandoned
    /// the service.
    pub exempt: bool,
    /// Whether the application was notified of heuristic damage (the branch contradicts the decision), and
    /// has not confirmed that with `Done` yet.
    pub damaged: bool,
    /// Whether the application has asked, since its last restart, about a reservation that it may have made.
    pub has_inquired: bool,
    /// Whether the application has reported a reservation after the service had cancelled it, and so may be
    /// told to cancel again.
    pub has_reported_late: bool,
}

/// The state of a reservation, which survives crashes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Reservation {
    /// It was never made.
    #[default]
    NeverMade,
    /// It may have been made: the node crashed while the application was reserving, or before the service had
    /// stored the application's answer.
    Unknown,
    /// It is held.
    Reserved,
    /// It was made final.
    Confirmed,
    /// It was released.
    Released,
}

/// The instruction that an application has received since its last restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Instruction {
    /// Nothing.
    #[default]
    Nothing,
    /// An instruction without an answer yet.
    Pending(Outcome),
    /// An instruction that failed.
    Failed(Outcome),
    /// An instruction that was carried out.
    Done(Outcome),
}

impl History {
    /// The part of a service in a transaction.
    #[must_use]
    pub fn branch(&self, service: NodeId, tx: TxId) -> Option<&Branch> {
        let transaction = self.transactions.iter().find(|transaction| transaction.number == tx.number)?;
        transaction.branches.get(service_index(service)?)
    }

    /// All parts of a service.
    pub fn branches(&self, service: NodeId) -> impl Iterator<Item = (TxId, &Transaction, &Branch)> {
        let at = service_index(service);
        self.transactions.iter().filter_map(move |transaction| {
            let branch = transaction.branches.get(at?)?;
            Some((TxId { coordinator: NodeId(0), number: transaction.number }, transaction, branch))
        })
    }

    pub(super) fn branch_mut(&mut self, service: NodeId, tx: TxId) -> Option<&mut Branch> {
        let transaction = self.transaction_mut(tx)?;
        transaction.branches.get_mut(service_index(service)?)
    }

    pub(super) fn transaction_mut(&mut self, tx: TxId) -> Option<&mut Transaction> {
        self.transactions.iter_mut().find(|transaction| transaction.number == tx.number)
    }

    /// Updates an application that receives a notice.
    pub(super) fn on_notice(&mut self, service: NodeId, notice: &Notice<Work>) -> Result<(), &'static str> {
        match *notice {
            Notice::Try { tx, .. } => self.branch_mut(service, tx).map_or(Ok(()), Branch::on_try),
            Notice::Confirm { tx, .. } => {
                let decided = self.transaction_mut(tx).and_then(|transaction| transaction.decided);
                let Some(branch) = self.branch_mut(service, tx) else { return Err(RESERVED_ONLY) };
                branch.on_instruction(Outcome::Commit, decided, false)
            }
            Notice::Cancel { tx, heuristic: expired, .. } => {
                let decided = self.transaction_mut(tx).and_then(|transaction| transaction.decided);
                let Some(branch) = self.branch_mut(service, tx) else { return Ok(()) };
                branch.on_instruction(Outcome::Abort, decided, expired)
            }
            Notice::HeuristicDamage { tx, .. } => {
                if let Some(branch) = self.branch_mut(service, tx) {
                    branch.damaged = true;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Updates an application that sends a request.
    pub(super) fn on_request(&mut self, service: NodeId, request: &Request, refused: bool) {
        let (Request::Reserved { tx }
        | Request::NotReserved { tx }
        | Request::Done { tx }
        | Request::Failed { tx }
        | Request::QueryOutcome { tx }
        | Request::Retry { tx }
        | Request::Abandon { tx }) = *request
        else {
            return;
        };
        let Some(branch) = self.branch_mut(service, tx) else { return };
        match request {
            Request::Reserved { .. } => {
                branch.asked = false;
                branch.reservation = Reservation::Reserved;
            }
            Request::NotReserved { .. } => {
                // The application holds no reservation. If the service crashes before it has stored that
                // answer, it may send `Try` again, so we return to the initial state.
                branch.asked = false;
                branch.reservation = Reservation::NeverMade;
            }
            Request::Done { .. } => branch.done(),
            Request::Failed { .. } => {
                if let Instruction::Pending(outcome) = branch.instruction {
                    branch.instruction = Instruction::Failed(outcome);
                }
            }
            Request::Abandon { .. } if !refused => branch.exempt = true,
            Request::QueryOutcome { .. } => branch.has_inquired = true,
            _ => {}
        }
    }

    /// Updates a service's branches after a crash. `knows` returns the phase in which the service has
    /// recovered a transaction.
    pub(super) fn on_crash(&mut self, service: NodeId, knows: impl Fn(TxId) -> Option<Phase>) {
        let Some(at) = service_index(service) else { return };
        for transaction in &mut self.transactions {
            let tx = TxId { coordinator: NodeId(0), number: transaction.number };
            let Some(branch) = transaction.branches.get_mut(at) else { continue };
            let is_known = matches!(knows(tx), Some(Phase::InDoubt { .. } | Phase::Decided(_)));
            branch.reservation = match branch.reservation {
                Reservation::NeverMade if branch.asked => Reservation::Unknown,
                Reservation::Reserved if !is_known => Reservation::Unknown,
                held => held,
            };
            branch.asked = false;
            branch.instruction = Instruction::Nothing;
            (branch.damaged, branch.has_inquired) = (false, false);
        }
    }
}

impl Branch {
    /// Handles a `Try` notice. Checks that it is not a duplicate, and that the branch has not finished.
    fn on_try(&mut self) -> Result<(), &'static str> {
        if self.finished || matches!(self.reservation, Reservation::Confirmed | Reservation::Released) {
            return Err(NEVER_RESERVED_AGAIN);
        }
        if self.asked || self.reservation == Reservation::Reserved {
            return Err(NO_REPEATED_INSTRUCTION);
        }
        self.asked = true;
        Ok(())
    }

    fn on_instruction(
        &mut self,
        outcome: Outcome,
        decided: Option<Outcome>,
        lapsed: bool,
    ) -> Result<(), &'static str> {
        if matches!(self.instruction, Instruction::Pending(_) | Instruction::Done(_))
            && !(outcome == Outcome::Abort && self.has_reported_late)
        {
            return Err(NO_REPEATED_INSTRUCTION);
        }
        match (outcome, self.reservation) {
            (Outcome::Commit, Reservation::Reserved | Reservation::Confirmed) => {}
            (Outcome::Commit, Reservation::NeverMade | Reservation::Unknown | Reservation::Released) => {
                return Err(RESERVED_ONLY);
            }
            (Outcome::Abort, Reservation::Confirmed) => return Err(AGREES),
            (Outcome::Abort, _) => {}
        }
        // An instruction must match the coordinator's decision, unless the branch is exempt. But a service
        // may cancel on its own as long as it has not reported the branch as reserved.
        self.exempt |= lapsed;
        if !self.exempt && decided != Some(outcome) && (self.reserved || outcome == Outcome::Commit) {
            return Err(AGREES);
        }
        self.asked = false;
        self.instruction = Instruction::Pending(outcome);
        Ok(())
    }

    /// Handles a `Done` request: the application or an operator has carried out the instruction. `Done` also
    /// confirms a report of heuristic damage.
    fn done(&mut self) {
        self.damaged = false;
        let (Instruction::Pending(outcome) | Instruction::Failed(outcome)) = self.instruction else { return };
        self.instruction = Instruction::Done(outcome);
        match outcome {
            Outcome::Commit => self.reservation = Reservation::Confirmed,
            Outcome::Abort => self.release(),
        }
    }

    fn release(&mut self) {
        self.reservation = match self.reservation {
            Reservation::Unknown | Reservation::Reserved => Reservation::Released,
            held => held,
        };
    }
}

/// The index of a service in [`Transaction::branches`].
fn service_index(service: NodeId) -> Option<usize> {
    usize::try_from(service.0.checked_sub(1)?).ok()
}

crate::support::waivers::without_symmetry!(History); // no symmetry is claimed: node 0 is the coordinator
