//! A fixture: three peers with the bug or the gap that a test chooses.

use std::time::Duration;

use quorate::durable::Image;
use quorate_check::cli::Screen;
use quorate_check::prelude::*;
use quorate_check::spec::InitialState;

pub(super) const SOUND: &str = "no peer has failed";
const MARK: CellId = CellId(0);
const PEERS: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Habit {
    Ignores,
    /// It counts its requests, and never fails.
    Counts,
    /// Each peer draws an epoch at its start, and sends it on request. The receiver of another epoch fails.
    DrawsEpoch,
    /// It sends two messages on request, and their receivers fail.
    Broadcasts,
    /// It sends a message to an id that the world lacks.
    CallsStranger,
    /// The second peer counts its heartbeats. A request at the first sends it a message, on which it fails.
    Heartbeats,
    /// It fails on its second request if its disk has a mark.
    FailsIfMarked,
    /// Its second request never returns.
    Hangs,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
pub(super) struct Peer {
    me: NodeId,
    #[permute(skip)]
    habit: Habit,
    is_marked: bool,
    number: u32,
    has_failed: bool,
}

impl Machine for Peer {
    type Config = ();
    type Message = u32;
    type Timer = ();
    type Request = ();
    type Cell = ();
    type Entry = Never;
    type Notice = Never;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let ahead = |places| NodeId((self.me.0 + places) % PEERS);
        match (self.habit, input) {
            (Habit::Counts | Habit::FailsIfMarked | Habit::Hangs, Input::Request(())) => {
                self.number += 1;
                self.has_failed = self.is_marked && self.number == 2;
                if self.habit == Habit::Hangs && self.number == 2 {
                    loop {
                        std::thread::park();
                    }
                }
            }
            (Habit::DrawsEpoch, Input::Start) => self.number = cx.choose(2),
            (Habit::DrawsEpoch, Input::Request(())) => cx.send(ahead(1), self.number),
            (Habit::DrawsEpoch, Input::Message { message, .. }) => self.has_failed = message != self.number,
            (Habit::Broadcasts, Input::Request(())) => {
                (1..PEERS).for_each(|places| cx.send(ahead(places), 0));
            }
            (Habit::CallsStranger, Input::Request(())) => cx.send(NodeId(PEERS), 0),
            (Habit::Heartbeats, Input::Start | Input::Timer(())) if self.me == NodeId(1) => {
                self.number += 1;
                cx.set_timer((), Delay::exactly(Duration::from_millis(50)));
            }
            (Habit::Heartbeats, Input::Request(())) if self.me == NodeId(0) => cx.send(NodeId(1), 0),
            (_, Input::Message { .. }) => self.has_failed = true,
            _ => {}
        }
    }
}

#[derive(Clone)]
pub(super) struct Peers {
    pub(super) habit: Habit,
    pub(super) waivers: &'static [Waiver],
    /// For each initial state, the peer whose disk has a mark.
    pub(super) marks: &'static [Option<u64>],
    /// The bound on the number of a peer.
    pub(super) number_max: u32,
}

pub(super) const fn peers(habit: Habit) -> Peers {
    Peers { habit, waivers: &[], marks: &[None], number_max: u32::MAX }
}

/// Neither crashes nor duplicates.
pub(super) fn calm(in_flight: u64, requests: u64) -> Limits {
    Limits { requests: Some(requests), ..Limits::faults(in_flight, 0, 0) }
}

/// The exit status and both outputs of a command line.
pub(super) fn command(registry: &Registry, args: &[&str]) -> (u8, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args = ["peers"].iter().chain(args).map(Into::into);
    let status = cli::run(registry, args, &mut Screen::plain(&mut out, &mut err));
    (status, String::from_utf8([out, err].concat()).unwrap())
}

impl Spec for Peers {
    type Machine = Peer;
    type History = ();

    fn nodes(&self) -> usize {
        3
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Peer, RecoverError> {
        Ok(Peer { me, habit: self.habit, is_marked: disk.get(MARK).is_some(), number: 0, has_failed: false })
    }

    fn check_durable_state(&self, _: &Peer, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, _: &World<Self>, node: NodeId, requests: &mut Vec<()>) {
        requests.extend((self.habit != Habit::Heartbeats || node == NodeId(0)).then_some(()));
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(SOUND, |world| world.machines().all(|peer: &Peer| !peer.has_failed))]
    }

    fn waivers(&self) -> &[Waiver] {
        self.waivers
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disk = |is_marked| {
            let mut disk = Image::default();
            if is_marked {
                disk.apply(Record::Put { cell: MARK, value: () }).unwrap();
            }
            (disk, 0)
        };
        let disks = |marked| (0..PEERS).map(|peer| disk(marked == Some(peer))).collect();
        self.marks.iter().map(|marked| InitialState { disks: disks(*marked), history: () }).collect()
    }

    fn exceeded_bound(&self, peer: &Peer) -> Option<&'static str> {
        (peer.number > self.number_max).then_some("number")
    }

    fn makes_choices(&self) -> bool {
        self.habit == Habit::DrawsEpoch
    }

    fn is_symmetric(&self) -> bool {
        self.habit == Habit::FailsIfMarked
    }

    fn signature(&self, peer: &Peer) -> u64 {
        peer.is_marked.into()
    }
}
