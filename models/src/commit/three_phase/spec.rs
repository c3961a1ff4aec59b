//! Worlds of three-phase commit: sites with accurate timeouts (a perfect failure detector), or with inaccurate ones.

use quorate::commit::Outcome;
use quorate::durable::RecoverError;
use quorate::id::NodeId;
use quorate::ledger::Output;

use super::message::{Message, Notice, Phase, Request};
use super::site::{COORDINATOR, STATE_CELL, Site};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, PhaseLabel, Property, Shown, Spec, Waiver};
use quorate_check::world::World;

/// All sites that decide make the same decision.
pub const AGREEMENT: &str = "all sites reach the same decision";
/// A transaction does not commit if a site has voted no.
pub const VALIDITY: &str = "a transaction with a no vote never commits";
/// As long as at least one site is up, the working sites never get stuck: once nothing more can happen, all
/// of them have decided.
pub const NON_BLOCKING: &str = "no working site is blocked";

/// The number of sites, and the accuracy of their timeouts.
#[derive(Clone, Copy, Debug)]
pub struct ThreePhaseSpec {
    sites: u64,
    timeouts: Timeouts,
}

/// The accuracy of timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeouts {
    /// Message delays are bounded and no link breaks. So a suspected site has crashed, and all its messages have
    /// arrived. The protocol assumes this.
    Accurate,
    /// A message may be late, or a partition may delay it. So any site may be suspected at any time.
    Inaccurate,
}

/// The ghost state of the properties.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The sites whose application was asked to vote and has not answered, as a bit mask.
    pub asked: u64,
    /// Whether a site has reported a commit.
    pub committed: bool,
    /// Whether a site has reported an abort.
    pub aborted: bool,
    /// Whether an application has voted no.
    pub voted_no: bool,
}

waivers::without_symmetry!(History); // sites have ranks

impl ThreePhaseSpec {
    /// A world with this many sites, including the coordinator.
    #[must_use]
    pub const fn new(sites: u64, timeouts: Timeouts) -> Self {
        Self { sites, timeouts }
    }

    /// Whether `site` may suspect `other`.
    fn can_suspect(&self, world: &World<Self>, site: &Site, me: NodeId, other: NodeId) -> bool {
        if other == me || site.suspects(other) {
            return false;
        }
        match self.timeouts {
            Timeouts::Accurate => has_crashed(world, other) && !is_in_flight(world, other, me),
            Timeouts::Inaccurate => {
                site.phase() != Phase::Initial && !matches!(site.phase(), Phase::Decided(_))
            }
        }
    }
}

fn has_crashed(world: &World<ThreePhaseSpec>, site: NodeId) -> bool {
    world.node(site).is_some_and(|node| node.machine.has_crashed())
}

/// Whether a message that a site sent before its crash is still in flight.
fn is_in_flight(world: &World<ThreePhaseSpec>, from: NodeId, to: NodeId) -> bool {
    let of_its_life = |message| !matches!(message, Message::Inquire);
    world.network().iter().any(|it| it.from == from && it.to == to && of_its_life(it.message))
}

impl Spec for ThreePhaseSpec {
    type Machine = Site;
    type History = History;

    fn nodes(&self) -> usize {
        usize::try_from(self.sites).unwrap_or(usize::MAX)
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Site, RecoverError> {
        Ok(Site::new(node, self.sites, disk.get(STATE_CELL).copied()))
    }

    fn check_durable_state(&self, machine: &Site, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        match disk.get(STATE_CELL) {
            Some(kept) if *kept == machine.durable_state() => Ok(()),
            _ => Err("the durable state differs"),
        }
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request>) {
        let Some(site) = world.node(node).map(|node| &node.machine).filter(|site| !site.has_crashed()) else {
            return;
        };
        if node == COORDINATOR && site.phase() == Phase::Initial {
            requests.push(Request::Begin);
        }
        if world.history().asked & bit(node) != 0 {
            requests.extend([true, false].map(|yes| Request::Vote { yes }));
        }
        let others = (0..self.sites).map(NodeId).filter(|other| self.can_suspect(world, site, node, *other));
        requests.extend(others.map(|site| Request::Suspect { site }));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        match seen.event {
            Event::Crashed => history.asked &= !bit(seen.node),
            Event::Requested(Request::Vote { yes }) => {
                history.asked &= !bit(seen.node);
                history.voted_no |= !yes;
            }
            _ => {}
        }
        for output in seen.outputs {
            match output {
                Output::Notify(Notice::Asked) => history.asked |= bit(seen.node),
                Output::Notify(Notice::Decided { outcome: Outcome::Commit }) => history.committed = true,
                Output::Notify(Notice::Decided { outcome: Outcome::Abort }) => history.aborted = true,
                _ => {}
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let decides = |seen: &Observation<'_, Self>, _: &History| {
            seen.outputs.iter().any(|output| matches!(output, Output::Notify(Notice::Decided { .. })))
        };
        let mut all = vec![
            Property::always(AGREEMENT, |world: &World<Self>| {
                !(world.history().committed && world.history().aborted)
            })
            .with_premise(decides),
            Property::always(VALIDITY, |world: &World<Self>| {
                !(world.history().committed && world.history().voted_no)
            })
            .with_premise(decides),
            Property::sometimes("it commits", |world: &World<Self>| world.history().committed),
        ];
        if self.timeouts == Timeouts::Accurate {
            all.push(
                Property::always(NON_BLOCKING, nobody_is_blocked)
                    .with_premise(|seen, _| matches!(seen.event, Event::Requested(Request::Suspect { .. }))),
            );
            all.push(Property::sometimes("it commits although the coordinator has crashed", |world| {
                has_crashed(world, COORDINATOR) && working_sites(world).any(|site| site.phase() == COMMITTED)
            }));
            all.push(Property::sometimes("only one site works", |world| working_sites(world).count() == 1));
        }
        all
    }

    /// The world starts with all sites already started. Each has then written a first record, by which it
    /// recognises after a crash that it has crashed.
    fn waivers(&self) -> &[Waiver] {
        waivers::STARTED
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("sites", Some(self.sites))])
    }

    /// The protocol assumes that no message is lost. With inaccurate timeouts none is lost either: delays suffice.
    fn loses_messages(&self) -> bool {
        false
    }

    fn phase_label(&self, site: &Site) -> Option<PhaseLabel> {
        let (label, hue) = match site.phase() {
            Phase::Initial => return None,
            Phase::Wait => ("uncertain", 45),
            Phase::PreCommitted => ("committable", 215),
            COMMITTED => ("committed", 145),
            Phase::Decided(Outcome::Abort) => ("aborted", 5),
        };
        Some(PhaseLabel { label: label.to_owned(), hue })
    }

    fn summary(&self, site: &Site) -> String {
        let phase = match site.phase() {
            Phase::Initial => "not voted",
            Phase::Wait => "uncertain",
            Phase::PreCommitted => "committable",
            COMMITTED => "committed",
            Phase::Decided(Outcome::Abort) => "aborted",
        };
        format!("{phase}{}", if site.has_crashed() { ", has crashed" } else { "" })
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        match shown {
            Shown::Message(Message::VoteRequest) => "vote?".to_owned(),
            Shown::Message(Message::Vote { yes: true }) => "yes".to_owned(),
            Shown::Message(Message::Vote { yes: false }) => "no".to_owned(),
            Shown::Message(Message::PreCommit) => "pre-commit".to_owned(),
            Shown::Message(Message::Acknowledge) => "acknowledged".to_owned(),
            Shown::Message(Message::Decision { outcome }) => outcome.to_string(),
            Shown::Message(Message::StateRequest) => "how far are you?".to_owned(),
            Shown::Message(Message::State { phase }) => format!("{phase:?}"),
            Shown::Request(Request::Suspect { site }) => format!("suspect {site} (timeout)"),
            Shown::Request(Request::Vote { yes }) => format!("vote {}", if *yes { "yes" } else { "no" }),
            Shown::Request(Request::Begin) => "begin".to_owned(),
            Shown::Record(quorate::durable::Record::Put { value, .. }) => format!("{value:?}"),
            Shown::Notice(Notice::Decided { outcome }) => format!("decided: {outcome}"),
            other => other.debug(),
        }
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }
}

const COMMITTED: Phase = Phase::Decided(Outcome::Commit);

fn working_sites(world: &World<ThreePhaseSpec>) -> impl Iterator<Item = &Site> {
    world.machines().filter(|site| !site.has_crashed())
}

/// Whether some event can still happen, or else all working sites have decided.
fn nobody_is_blocked(world: &World<ThreePhaseSpec>) -> bool {
    let crashed = || world.ids().filter(|id| has_crashed(world, *id));
    let is_moving = !world.network().is_empty()
        || world.nodes().iter().any(|node| node.ledger.has_pending() || !node.inbox.is_empty())
        || world.history().asked != 0
        || working_sites(world).any(|site| crashed().any(|other| !site.suspects(other)));
    let may_begin =
        working_sites(world).any(|site| site.id() == COORDINATOR && site.phase() == Phase::Initial);
    may_begin || is_moving || working_sites(world).all(|site| matches!(site.phase(), Phase::Decided(_)))
}

const fn bit(node: NodeId) -> u64 {
    if node.0 < 64 { 1 << node.0 } else { 0 }
}
