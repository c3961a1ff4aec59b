//! A machine of a user that runs Raft inside itself, with its spec. This journal reports only committed
//! commands. The guide to checking offers this file as a template.

use quorate::durable::{Image, Recover};
use quorate::id::{ClusterId, RequestId};
use quorate::ledger::Output;
use quorate::machine::{EffectOf, InnerContext, Origin};
use quorate::raft::{self, Config, Member, Notice, Raft, Request, Term, Timer};
use quorate_check::prelude::*;
use quorate_check::spec::InitialState;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Permute)]
struct Journal(Raft<u8>);

impl Machine for Journal {
    type Config = Member;
    type Message = raft::Message<u8>;
    type Timer = Timer;
    type Request = Request<u8>;
    type Cell = raft::Cell;
    type Entry = raft::Entry<u8>;
    type Notice = u8;

    fn origin(&self) -> Option<Origin> {
        self.0.origin()
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, message: &Self::Message) -> bool {
        self.0.admit_message(from, origin, message)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        self.0.step(input, &mut InnerContext::new(cx, translate).with_encoding(|message| message));
    }
}

fn translate(effect: EffectOf<Raft<u8>>, cx: &mut impl Context<Journal>) {
    match effect {
        Effect::Notify { notice: Notice::Committed { entries, .. }, .. } => {
            entries.iter().filter_map(|entry| entry.command()).for_each(|command| cx.notify(*command));
        }
        Effect::Notify { .. } => {}
        Effect::Persist(record) => cx.persist(record),
        Effect::Send { to, message, release } => cx.emit(Effect::Send { to, message, release }),
        Effect::SetTimer { timer, after } => cx.set_timer(timer, after),
        Effect::CancelTimer(timer) => cx.cancel_timer(timer),
        Effect::Load { log, from, upto } => cx.load(log, from, upto),
    }
}

const NODES: [NodeId; 2] = [NodeId(0), NodeId(1)];

fn member(me: NodeId) -> Member {
    let mut config = Config::new(ClusterId(1), NODES);
    config.pre_vote = false; // each of these two multiplies the states
    config.check_quorum = false;
    Member { me, config: config.into() }
}

#[derive(Clone)]
struct Journals;

impl Spec for Journals {
    type Machine = Journal;
    type History = bool; // whether the command was reported

    fn nodes(&self) -> usize {
        NODES.len()
    }

    fn recover(&self, me: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<Journal, RecoverError> {
        Raft::recover(member(me), disk, applied).map(Journal)
    }

    fn check_durable_state(&self, journal: &Journal, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        journal.0.check_durable_state(disk)
    }

    fn requests(&self, world: &World<Self>, me: NodeId, requests: &mut Vec<Request<u8>>) {
        if world.node(me).is_some_and(|node| node.machine.0.is_leader()) {
            requests.push(Request::Propose { id: RequestId(1), commands: [7].into() });
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, is_reported: &mut bool) -> Result<(), &'static str> {
        *is_reported |= seen.outputs.contains(&Output::Notify(7));
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("a reported command is on both disks", |world| {
                let has_it =
                    |disk: &ImageOf<Self>| disk.log(raft::LOG).any(|(_, entry)| entry.command().is_some());
                !world.history() || world.nodes().iter().all(|node| has_it(node.disk()))
            }),
            Property::sometimes("the command is reported", |world| *world.history()),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        &[Waiver::FrozenClock] // Raft reads the clock, but only its leases depend on that for safety
    }

    // On an empty disk, Raft would draw the id of its store, and no search can try all ids.
    fn initial_states(&self) -> Vec<InitialState<Self>> {
        let disks = NODES.map(|me| {
            let mut disk = Image::default();
            member(me).registered_records().into_iter().for_each(|record| disk.apply(record).unwrap());
            (disk, 0)
        });
        vec![InitialState { disks: disks.into(), history: false }]
    }

    fn exceeded_bound(&self, journal: &Journal) -> Option<&'static str> {
        (journal.0.term() > Term(1)).then_some("terms")
    }

    fn can_expire(&self, me: NodeId, timer: &Timer) -> bool {
        me == NodeId(0) && *timer == Timer::Election
    }
}

#[test]
fn a_reported_command_is_durable() {
    quorate_check::assert_all_hold(Journals, Limits { requests: Some(1), ..Limits::faults(3, 1, 0) });
}
