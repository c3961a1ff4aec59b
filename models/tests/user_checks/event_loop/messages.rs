//! Messages are adapted and admitted, and a timer that is set anew need not expire.

use std::time::Duration;

use quorate::machine::{Capabilities, Origin};
use quorate_check::assert_all_hold;
use quorate_check::check::{Progress, Report, RunOptions};
use quorate_check::liveness::{self, Fairness, LassoError, LeadsTo};
use quorate_check::prelude::*;
use quorate_check::spec::{Event, ensure};
use quorate_check::trace::{RecordedTraceOf, read};
use quorate_check::world::{Action, ActionOf, Rules};
use serde::{Deserialize, Serialize};

use super::assert_fails;

const SENDER: NodeId = NodeId(0);
const RECEIVER: NodeId = NodeId(1);
const PERIOD: Delay = Delay::exactly(Duration::from_millis(50));

const ARRIVES: &str = "the data arrives";
const NOT_OBSERVED: &str = "a refused message causes no event";
const OWN_ORIGIN: &str = "a message has the origin with which it was sent";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
enum Message {
    /// With the generation of its sender.
    Data(u64),
    /// Only `for_peer` turns it into data.
    Draft,
    /// `for_peer` drops it.
    Unsupported,
    Heartbeat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Habit {
    Plain,
    /// Each heartbeat sets the timer of the sender anew.
    Resets,
    /// Each heartbeat is answered with one, so the network never becomes empty.
    Echoes,
    AdmitsNothing,
    PanicsInAdmission,
    Sends(Message),
}

/// The sender repeats its data, and the receiver sends heartbeats. A request begins a new generation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Peer {
    me: NodeId,
    #[permute(skip)]
    habit: Habit,
    generation: u64,
    has_data: bool,
    has_seen_wrong_origin: bool,
}

impl Machine for Peer {
    type Config = ();
    type Message = Message;
    type Timer = ();
    type Request = ();
    type Cell = Never;
    type Entry = Never;
    type Notice = Never;

    const CAPABILITIES: Capabilities = Capabilities::bit(32);

    fn for_peer(message: Message, peer: Capabilities) -> Option<Message> {
        match message {
            Message::Draft => peer.contains(Self::CAPABILITIES).then_some(Message::Data(0)),
            Message::Unsupported => None,
            Message::Data(_) | Message::Heartbeat => Some(message),
        }
    }

    fn origin(&self) -> Option<Origin> {
        Some(Origin::new(self.generation, None))
    }

    fn admit_message(&mut self, _: NodeId, origin: Option<Origin>, message: &Message) -> bool {
        assert!(self.habit != Habit::PanicsInAdmission, "an unknown sender");
        if let Message::Data(generation) = *message {
            self.has_seen_wrong_origin |= origin != Some(Origin::new(generation, None));
        }
        self.habit != Habit::AdmitsNothing
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start | Input::Timer(()) => {
                match (self.me, self.habit) {
                    (RECEIVER, _) => cx.send(SENDER, Message::Heartbeat),
                    (_, Habit::Sends(message)) => cx.send(RECEIVER, message),
                    _ => cx.send(RECEIVER, Message::Data(self.generation)),
                }
                cx.set_timer((), PERIOD);
            }
            Input::Message { message: Message::Data(_) | Message::Unsupported, .. } => self.has_data = true,
            Input::Message { message: Message::Heartbeat, .. } if self.habit == Habit::Resets => {
                cx.set_timer((), PERIOD);
            }
            Input::Message { from, message: Message::Heartbeat } if self.habit == Habit::Echoes => {
                cx.send(from, Message::Heartbeat);
            }
            Input::Request(()) => self.generation += 1,
            _ => {}
        }
    }
}

#[derive(Clone, Copy)]
struct Link {
    habit: Habit,
    timers: Fairness,
    /// The node whose timer expires although it is set anew.
    expires_despite_resets: Option<NodeId>,
    can_expire: bool,
    waivers: &'static [Waiver],
}

const fn link(habit: Habit) -> Link {
    let waivers = &[Waiver::EndingRequests, Waiver::OlderPeers];
    Link { habit, timers: Fairness::Weak, expires_despite_resets: None, can_expire: true, waivers }
}

impl Spec for Link {
    type Machine = Peer;
    type History = ();

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, me: NodeId, _: &ImageOf<Self>, _: u64) -> Result<Peer, RecoverError> {
        Ok(Peer { me, habit: self.habit, generation: 0, has_data: false, has_seen_wrong_origin: false })
    }

    fn check_durable_state(&self, _: &Peer, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, node: NodeId, requests: &mut Vec<()>) {
        requests.extend((node == SENDER).then_some(()));
    }

    fn observe(&self, seen: &Observation<'_, Self>, (): &mut ()) -> Result<(), &'static str> {
        let refuses = self.habit == Habit::AdmitsNothing && !self.waivers.contains(&Waiver::Admission);
        ensure(!refuses || !matches!(seen.event, Event::Received { .. }), NOT_OBSERVED)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(NOT_OBSERVED),
            Property::always(OWN_ORIGIN, |world| {
                world.machines().all(|peer: &Peer| !peer.has_seen_wrong_origin)
            }),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        self.waivers
    }

    fn can_expire(&self, _: NodeId, (): &()) -> bool {
        self.can_expire
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        let to = |world: &World<Self>| world.machines().any(|peer| peer.has_data);
        vec![LeadsTo { name: ARRIVES, from: |_| true, to, allowed_forever: |_| true }]
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        if matches!(action, Action::Fire(..)) { self.timers } else { Fairness::default_for(action) }
    }

    fn expires_despite_resets(&self, id: NodeId, (): &()) -> bool {
        self.expires_despite_resets == Some(id)
    }
}

fn limits(in_flight: u64) -> Limits {
    Limits { requests: Some(1), ..Limits::faults(in_flight, 0, 0) }
}

fn checked(link: Link, in_flight: u64) -> Report {
    liveness::run(Rules::new(link, limits(in_flight)), &RunOptions::default(), &Progress::default())
}

#[test]
fn a_message_has_the_origin_with_which_it_was_sent() {
    assert_all_hold(link(Habit::Plain), limits(3));
}

#[test]
fn a_message_that_is_not_admitted_is_not_stepped() {
    let refusing = link(Habit::AdmitsNothing);
    assert_fails(|| checked(refusing, 3).assert_holds(), &[ARRIVES]);
    let waivers = &[Waiver::Admission, Waiver::EndingRequests, Waiver::OlderPeers];
    checked(Link { waivers, ..refusing }, 3).assert_holds();
}

#[test]
fn a_panic_in_admission_is_a_violation() {
    let words = ["no step panics", "an unknown sender"];
    assert_fails(|| assert_all_hold(link(Habit::PanicsInAdmission), limits(3)), &words);
}

#[test]
fn a_message_is_adapted_to_a_peer_of_the_same_release() {
    let sending =
        |message| Rules::new(link(Habit::Sends(message)), Limits { requests: Some(0), ..limits(3) });
    let run = |message| liveness::run(sending(message), &RunOptions::default(), &Progress::default());
    run(Message::Draft).assert_holds();
    assert_fails(|| run(Message::Unsupported).assert_holds(), &[ARRIVES]);
}

#[test]
fn a_timer_that_is_always_set_anew_need_not_expire() {
    for timers in [Fairness::Weak, Fairness::Strong] {
        checked(Link { timers, ..link(Habit::Plain) }, 3).assert_holds();
        let resets = Link { timers, ..link(Habit::Resets) };
        let words = [ARRIVES, "`n0: timer ()` never happens", "`Spec::expires_despite_resets`"];
        let text = assert_fails(|| checked(resets, 3).assert_holds(), &words);
        assert!(!text.contains("the bound"), "{text}");
        assert!(!checked(Link { expires_despite_resets: Some(RECEIVER), ..resets }, 3).holds());
        checked(Link { expires_despite_resets: Some(SENDER), ..resets }, 3).assert_holds();
    }
}

#[test]
fn a_replay_accepts_the_lasso_of_a_timer_that_is_set_anew() {
    let resets = link(Habit::Resets);
    let file = checked(resets, 3).violation.unwrap().file.unwrap();
    let recorded: RecordedTraceOf<Link> = read(&file).unwrap();
    let from = recorded.header.cycle_from.unwrap();
    let verified = |link| Rules::new(link, limits(3)).verify_lasso(&recorded.trace, from, ARRIVES);
    assert_eq!(verified(resets), Ok(()));
    let waived = verified(Link { expires_despite_resets: Some(SENDER), ..resets });
    assert!(matches!(waived, Err(LassoError::Unfair { .. })), "{waived:?}");
}

#[test]
fn a_lasso_that_a_bound_causes_names_the_bound() {
    let plain = link(Habit::Plain);
    let timer = "`n0: timer ()` never happens";
    assert_fails(|| checked(link(Habit::Echoes), 1).assert_holds(), &[timer, "the bound `in_flight`"]);
    let without_timers = Link { can_expire: false, ..plain };
    assert_fails(|| checked(without_timers, 3).assert_holds(), &[timer, "the bound `can_expire`"]);
}
