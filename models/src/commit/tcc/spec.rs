//! The TCC cluster under check: a coordinator and its services.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::participant::Phase;
use quorate::commit::tcc::{Config, Coordinator, Member, Service, coordinator, service};
use quorate::commit::{Outcome, TxId};
use quorate::durable::{Recover, RecoverError};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::tcc::Message;
use quorate::time::Delay;
use serde::{Deserialize, Serialize};

use super::history::{Branch, History, Instruction, Reservation};
use super::liveness;
use super::{coverage, properties};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{Frozen, ImageOf};
use quorate_check::spec::{Event, NoticeOf, Observation, PhaseLabel, Property, Spec, Waiver};
use quorate_check::world::{ActionOf, World};

/// The work to reserve. It is empty, since the transaction's id identifies the reservation.
pub(super) type Work = ();
/// A coordinator or a service.
pub type Site = Either<Coordinator<Work>, Service<Work>>;

/// A coordinator and some services, with a configuration, and the possible actions of applications and operators.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TccSpec {
    /// The configuration of all nodes.
    pub config: Arc<Config>,
    /// How many services there are.
    pub services: u64,
    /// How many transactions the worlds begin.
    pub transactions: usize,
    /// Whether applications may refuse to reserve.
    pub refuses: bool,
    /// Whether applications may fail to carry out an instruction.
    pub fails: bool,
    /// Whether operators retry stuck instructions, carry them out by hand, give up, and abandon services.
    pub operates: bool,
}

impl TccSpec {
    /// A cluster with these numbers of services and transactions. Applications reserve or refuse, and carry out every
    /// instruction.
    #[must_use]
    pub fn new(services: u64, transactions: usize) -> Self {
        let mut config = Config::new(ClusterId(1), (0..=services).map(NodeId));
        config.commit.set_numbers_reserved(1);
        config.commit.set_journal_slack(1);
        config.max_attempts = 1;
        let config = Arc::new(config);
        Self { config, services, transactions, refuses: true, fails: false, operates: false }
    }

    /// With another configuration.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(Arc::make_mut(&mut self.config));
        self
    }

    /// With reservations that expire.
    #[must_use]
    pub fn with_lapses(self) -> Self {
        self.configured(|config| {
            config.reservation_timeout =
                Some(Delay::exactly(config.commit.vote_timeout.max.saturating_mul(3)));
            config.retry_interval = Delay::exactly(Duration::from_secs(1));
        })
    }

    fn coordinator_requests(
        &self,
        machine: &Coordinator<Work>,
        history: &History,
        requests: &mut Vec<coordinator::Request<Work>>,
    ) {
        let id = RequestId(0);
        if history.transactions.len() < self.transactions {
            let branches = (1..=self.services).map(|service| (NodeId(service), ())).collect();
            requests.push(coordinator::Request::Begin { id, branches });
        }
        if self.operates {
            for (tx, phase) in machine.transactions() {
                if matches!(phase, coordinator::Phase::Decided(_)) {
                    let write_off = |service| coordinator::Request::AbandonService { id, tx, service };
                    requests.extend(machine.awaited(tx).map(write_off));
                }
            }
        }
    }

    fn service_requests(
        &self,
        machine: &Service<Work>,
        tx: TxId,
        branch: &Branch,
        requests: &mut Vec<service::Request>,
    ) {
        if branch.asked {
            requests.push(service::Request::Reserved { tx });
            if self.refuses {
                requests.push(service::Request::NotReserved { tx });
            }
        }
        let stuck = machine.is_stuck(tx);
        match branch.instruction {
            Instruction::Pending(_) => {
                requests.push(service::Request::Done { tx });
                if self.fails {
                    requests.push(service::Request::Failed { tx });
                }
            }
            Instruction::Failed(_) if stuck && self.operates => {
                requests.push(service::Request::Done { tx });
                requests.push(service::Request::Retry { tx });
                requests.push(service::Request::Abandon { tx });
            }
            Instruction::Nothing | Instruction::Done(_) if branch.damaged => {
                requests.push(service::Request::Done { tx });
            }
            _ => {}
        }
        let over = matches!(machine.phase(tx), None | Some(Phase::Finished(_) | Phase::Forgotten));
        // A finished transaction leaves no reservation behind, but an application may still query its
        // outcome. So with `operates`, we also let it ask about a reservation that it has released.
        let asks = branch.reservation == Reservation::Unknown
            || (self.operates && branch.reservation == Reservation::Released);
        if asks && over && !branch.has_inquired {
            requests.push(service::Request::QueryOutcome { tx });
        }
    }
}

impl Spec for TccSpec {
    type Machine = Site;
    type History = History;

    fn nodes(&self) -> usize {
        usize::try_from(self.services.saturating_add(1)).unwrap_or(usize::MAX)
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Site, RecoverError> {
        let member = Member { me: node, config: Arc::clone(&self.config) };
        let kind = if node == NodeId(0) { Either::Left(member) } else { Either::Right(member) };
        Site::recover(kind, disk, applied)
    }

    fn check_durable_state(&self, machine: &Site, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOfSite>) {
        let Some(machine) = world.node(node).map(|node| &node.machine) else { return };
        match machine {
            Either::Left(machine) => {
                let mut asked = Vec::new();
                self.coordinator_requests(machine, world.history(), &mut asked);
                requests.extend(asked.into_iter().map(Either::Left));
            }
            Either::Right(machine) => {
                let mut asked = Vec::new();
                for (tx, _, branch) in world.history().branches(node) {
                    self.service_requests(machine, tx, branch, &mut asked);
                }
                requests.extend(asked.into_iter().map(Either::Right));
            }
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        properties::observe(seen, history)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all(self)
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }

    fn vocabulary(&self) -> Vocabulary {
        coverage::vocabulary()
    }

    fn phase(&self, machine: &Self::Machine) -> &'static str {
        coverage::phase(machine)
    }

    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        coverage::input(before, event)
    }

    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        coverage::outcome(notice)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties()
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness(action)
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("services", Some(self.services)), ("transactions", Some(self.transactions as u64))])
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    /// The coordinator ignores a reply about a transaction that it has finished, unless the reply reports a
    /// heuristic outcome. We also require that it has no pending records, because a crash could otherwise
    /// bring the transaction back.
    fn is_without_effect(&self, receiver: &Frozen<Self>, _from: NodeId, message: &Message<Work>) -> bool {
        let Either::Left(coordinator) = &receiver.machine else { return false };
        let says_nothing = match message {
            Message::Tried { .. } | Message::Done { heuristic_outcome: None, .. } | Message::Stuck { .. } => {
                true
            }
            _ => return false,
        };
        says_nothing
            && coordinator.phase(message.tx()).is_none()
            && receiver.pending_records().next().is_none()
    }

    fn phase_label(&self, machine: &Site) -> Option<PhaseLabel> {
        let (label, hue) = match self.phase(machine) {
            coverage::TRYING => ("trying", 45),
            coverage::CONFIRMING => ("confirming", 145),
            coverage::CANCELLING => ("cancelling", 5),
            coverage::ASKED => ("asked", 55),
            coverage::RESERVED => ("reserved", 215),
            coverage::LAPSED => ("expired", 300),
            coverage::TOLD => ("carrying out", 145),
            _ => return None,
        };
        Some(PhaseLabel { label: label.to_owned(), hue })
    }

    fn summary(&self, machine: &Site) -> String {
        match machine {
            Either::Left(coordinator) => {
                let told = coordinator.transactions().map(|(tx, phase)| match phase {
                    coordinator::Phase::Decided(Outcome::Commit) => format!("{}: confirming", tx.number),
                    coordinator::Phase::Decided(Outcome::Abort) => format!("{}: cancelling", tx.number),
                    _ => format!("{}: trying", tx.number),
                });
                told.collect::<Vec<_>>().join(", ")
            }
            Either::Right(service) => {
                let told = service.transactions().map(|(tx, phase)| format!("{}: {phase:?}", tx.number));
                told.collect::<Vec<_>>().join(", ")
            }
        }
    }
}

pub(super) type RequestOfSite = Either<coordinator::Request<Work>, service::Request>;
pub(super) type NoticeOfSite = Notice<coordinator::Notice, service::Notice<Work>>;
