//! One spec for the machines of routing. [`Node`] only passes each input to the shipped machine inside it.

use std::time::Duration;

use quorate::config::ConfigError;
use quorate::durable::RecoverError;
use quorate::id::{NodeId, RequestId};
use quorate::internal::routing::TriedEndpoints;
use quorate::ledger::Output;
use quorate::machine::{Context, Effect, EffectOf, Input, InputOf, Machine, Never};
use quorate::routing::{self, balancer::Balancer, detector::Detector, flights::Flights, health::Health};
use quorate::time::{Delay, Time};
use serde::{Deserialize, Serialize};

use super::flights::Value;
use super::{balancer, detector, flights, health, tried};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::node::ImageOf;
use quorate_check::simulate::{FaultModel, Rng, Simulated};
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver};
use quorate_check::world::World;

/// One machine of routing, and what its application does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RoutingSpec {
    pub(super) subject: Subject,
    /// The time that configured durations are small multiples of.
    pub(super) unit: Duration,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Subject {
    Balancer(balancer::Setup),
    Health(health::Setup),
    Detector(routing::detector::Config),
    Flights(flights::Setup),
    Tried { attempts: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(unreachable_pub, reason = "a type of the spec")]
pub enum Node {
    Balancer(Box<Balancer>),
    Health(Health),
    Detector(Detector),
    Flights(Flights<u8, Value>),
    Tried(TriedEndpoints),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[allow(unreachable_pub, reason = "a type of the spec")]
pub enum Request {
    Balancer(routing::balancer::Request),
    Health(routing::health::Request),
    Detector(routing::detector::Request),
    Flights(routing::flights::Request<u8, Value>),
    /// A new caller reads this key from the storage of the cache.
    Read(u8),
    /// A caller's next access to the storage takes effect.
    Access(RequestId),
    Tried(tried::Request),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(unreachable_pub, reason = "a type of the spec")]
pub enum Notice {
    Balancer(routing::balancer::Notice),
    Health(routing::health::Notice),
    Detector(routing::detector::Notice),
    Flights(routing::flights::Notice<Value>),
}

/// Only the part of the spec's subject is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[allow(unreachable_pub, reason = "a type of the spec")]
pub struct History {
    reading: Time,
    /// The sum of the forward steps of the clock.
    now: Time,
    pub(super) balancer: balancer::History,
    pub(super) health: health::History,
    pub(super) detector: detector::History,
    pub(super) flights: flights::History,
    pub(super) tried: tried::History,
}

waivers::without_symmetry!(Node, Request, Notice, History);

/// The context of the inner machine, which has at most one timer.
struct Inner<'a, Cx, N>(&'a mut Cx, fn(N) -> Notice);

impl<Mc: Machine, Cx: Context<Node>> Context<Mc> for Inner<'_, Cx, Mc::Notice> {
    fn now(&self) -> Time {
        self.0.now()
    }

    fn choose(&mut self, upto: u32) -> u32 {
        self.0.choose(upto)
    }

    fn emit(&mut self, effect: EffectOf<Mc>) {
        match effect {
            Effect::Notify { notice, .. } => self.0.notify(self.1(notice)),
            Effect::SetTimer { after, .. } => self.0.set_timer((), after),
            _ => unreachable!("routing only notifies, and sets a timer"),
        }
    }
}

impl Machine for Node {
    type Config = ();
    type Message = Never;
    type Timer = ();
    type Request = Request;
    type Cell = Never;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match (self, input) {
            (Self::Balancer(inner), Input::Request(Request::Balancer(request))) => {
                inner.step(Input::Request(request), &mut Inner(cx, Notice::Balancer));
            }
            (Self::Health(inner), Input::Request(Request::Health(request))) => {
                inner.step(Input::Request(request), &mut Inner(cx, Notice::Health));
            }
            (Self::Flights(inner), Input::Request(Request::Flights(request))) => {
                inner.step(Input::Request(request), &mut Inner(cx, Notice::Flights));
            }
            (Self::Tried(inner), Input::Request(Request::Tried(request))) => request.apply(inner),
            (Self::Detector(inner), input) => {
                let input = match input {
                    Input::Request(Request::Detector(request)) => Input::Request(request),
                    Input::Start => Input::Start,
                    _ => Input::Timer(()),
                };
                inner.step(input, &mut Inner(cx, Notice::Detector));
            }
            _ => {}
        }
    }
}

impl RoutingSpec {
    pub(super) fn node(&self) -> Result<Node, ConfigError> {
        Ok(match &self.subject {
            Subject::Balancer(setup) => Node::Balancer(Box::new(Balancer::new(setup.config)?)),
            Subject::Health(setup) => Node::Health(Health::new(setup.config)?),
            Subject::Detector(config) => Node::Detector(Detector::new(*config)?),
            Subject::Flights(setup) => {
                let mut flights = Flights::new(setup.config)?;
                flights.set_refresh_pause(setup.refresh_pause);
                Node::Flights(flights)
            }
            Subject::Tried { .. } => Node::Tried(TriedEndpoints::default()),
        })
    }

    fn offered(&self, history: &History) -> Vec<Request> {
        match &self.subject {
            Subject::Balancer(setup) => {
                history.balancer.requests(setup).into_iter().map(Request::Balancer).collect()
            }
            Subject::Health(setup) => setup.requests().into_iter().map(Request::Health).collect(),
            Subject::Detector(_) => detector::REQUESTS.map(Request::Detector).into(),
            Subject::Flights(setup) => history.flights.requests(setup),
            Subject::Tried { attempts } => {
                history.tried.requests(*attempts).into_iter().map(Request::Tried).collect()
            }
        }
    }
}

impl Spec for RoutingSpec {
    type Machine = Node;
    type History = History;

    fn nodes(&self) -> usize {
        1
    }

    fn recover(&self, _: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Node, RecoverError> {
        self.node().map_err(RecoverError::config)
    }

    fn check_durable_state(&self, _: &Node, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, _: NodeId, requests: &mut Vec<Request>) {
        requests.extend(self.offered(world.history()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        let request = match seen.event {
            Event::Requested(request) => Some(request),
            Event::Started | Event::Expired(()) if matches!(self.subject, Subject::Detector(_)) => None,
            _ => return Ok(()),
        };
        let gap = seen.node_after.now.since(history.reading);
        (history.reading, history.now) = (seen.node_after.now, history.now.after(gap));
        let notices = seen.outputs.iter().filter_map(|output| match output {
            Output::Notify(notice) => Some(notice),
            _ => None,
        });
        let (notices, now): (Vec<_>, _) = (notices.collect(), history.now);
        match (&self.subject, seen.before, seen.after, request) {
            (
                Subject::Balancer(setup),
                Node::Balancer(before),
                Node::Balancer(after),
                Some(Request::Balancer(request)),
            ) => history.balancer.observe(
                setup,
                request,
                notices.first().copied(),
                [before, after],
                history.reading,
            ),
            (
                Subject::Health(setup),
                Node::Health(before),
                Node::Health(after),
                Some(Request::Health(request)),
            ) => history.health.observe(
                &setup.config,
                request,
                notices.first().copied(),
                [before, after],
                (history.reading, now),
            ),
            (Subject::Detector(config), _, Node::Detector(after), _) => {
                history.detector.observe(config, request, &notices, after, gap)
            }
            (Subject::Flights(setup), _, Node::Flights(after), Some(request)) => {
                history.flights.observe(setup, request, &notices, after, now)
            }
            (Subject::Tried { .. }, _, Node::Tried(after), Some(Request::Tried(request))) => {
                history.tried.observe(*request, after)
            }
            _ => Ok(()),
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let (always, sometimes) = match &self.subject {
            Subject::Balancer(_) => (balancer::ALWAYS, balancer::sometimes()),
            Subject::Health(_) => (health::ALWAYS, health::sometimes()),
            Subject::Detector(_) => (detector::ALWAYS, detector::sometimes()),
            Subject::Flights(_) => (flights::ALWAYS, flights::sometimes()),
            Subject::Tried { .. } => (tried::ALWAYS, tried::sometimes()),
        };
        always.iter().map(|name| Property::observed(name)).chain([sometimes]).collect()
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::TIMED
    }

    fn bounds(&self) -> Bounds {
        match &self.subject {
            Subject::Balancer(setup) => Bounds::from([
                ("picks", Some(setup.picks)),
                ("updates", Some(setup.updates)),
                ("checks", Some(setup.checks)),
            ]),
            Subject::Flights(setup) => {
                Bounds::from([("reads", Some(setup.reads)), ("invalidations", Some(setup.invalidations))])
            }
            Subject::Tried { attempts } => Bounds::from([("attempts", Some(*attempts))]),
            Subject::Health(_) | Subject::Detector(_) => Bounds::new(),
        }
    }

    fn makes_choices(&self) -> bool {
        matches!(self.subject, Subject::Balancer(_))
    }

    fn ticks(&self) -> &[i64] {
        if matches!(self.subject, Subject::Detector(_)) { &[1, 2, -1] } else { &[1] }
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }
}

impl Simulated for RoutingSpec {
    fn detection_time(&self) -> Duration {
        self.unit
    }

    /// Nothing is durable, so a restarted machine equals a new one. Accesses to the storage of a cache do not step the machine,
    /// so there the history could not follow a clock that goes back.
    fn fault_model(&self) -> FaultModel {
        let clock_back = !matches!(self.subject, Subject::Flights(_));
        FaultModel { down_max: 0, paused_max: 1, network: false, clock_back, ..FaultModel::default() }
    }

    fn next_request(&self, world: &World<Self>, _: u64, dice: &mut Rng) -> Option<(NodeId, Request)> {
        Some((NodeId(0), dice.pick(&self.offered(world.history()))?.clone()))
    }

    fn is_still_valid(&self, world: &World<Self>, _: NodeId, request: &Request) -> bool {
        self.offered(world.history()).contains(request)
    }

    fn timer_delay(&self, (): ()) -> Delay {
        Delay::exactly(self.unit)
    }

    /// Ends the calls, loads and invalidations that are open.
    fn probe(&self, world: &World<Self>, _: u64) -> Option<(NodeId, Request)> {
        let history = world.history();
        Some((
            NodeId(0),
            history.balancer.next_end().map(Request::Balancer).or_else(|| history.flights.next_step())?,
        ))
    }

    fn is_settled(&self, world: &World<Self>) -> bool {
        world.history().balancer.next_end().is_none() && world.history().flights.is_idle()
    }

    fn heals_within(&self) -> Duration {
        self.unit * 1000
    }
}
