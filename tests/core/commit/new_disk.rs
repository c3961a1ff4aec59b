//! A coordinator starts on an empty disk under its old id. The model checks cover TCC and Paxos Commit too.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate::commit::coordinator::{Cell, Notice, RESERVED, Refusal, Request};
use quorate::commit::{Config, Coordinator, Member, Message, Mode, Outcome, Participant, TxId, Vote};
use quorate::commit::{participant, paxos, tcc};
use quorate::durable::{Image, Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Capabilities, Effect, EffectOf, Input, InputOf, Machine, Recorder};
use quorate::time::Time;
use quorate_core::internal::hidden;

const ME: NodeId = NodeId(0);
const ALICE: NodeId = NodeId(1);
const BOB: NodeId = NodeId(2);
/// The choices of an original store and of its replacement. A release before 0.2 acts like choice 0.
const CHOICES: [[u32; 2]; 4] = [[0, 1], [1, 0], [7, 80_000], [80_000, 7]];

fn member(me: NodeId) -> Member {
    let mut config = Config::new(ClusterId(1), [ME, ALICE, BOB]);
    config.max_tombstones = 2;
    config.set_numbers_reserved(u64::MAX);
    Member { me, config: Arc::new(config) }
}

fn step<M: Machine>(machine: &mut M, input: InputOf<M>, choice: u32) -> Vec<EffectOf<M>> {
    let script = [choice];
    let mut cx = Recorder::new(Time::ZERO, &script);
    machine.step(input, &mut cx);
    cx.effects
}

fn notices<M: Machine>(effects: Vec<EffectOf<M>>) -> Vec<M::Notice> {
    let notice = |effect| if let Effect::Notify { notice, .. } = effect { Some(notice) } else { None };
    effects.into_iter().filter_map(notice).collect()
}

/// Alice and bob, who vote yes.
struct Banks {
    participants: [Participant<()>; 2],
    prepares: usize,
}

impl Banks {
    fn new() -> Self {
        Self { participants: [ALICE, BOB].map(|me| Participant::new(member(me)).unwrap()), prepares: 0 }
    }

    /// Runs a transaction to its end, and returns the coordinator's notices.
    fn run(&mut self, coordinator: &mut Coordinator<()>, choice: u32, nodes: &[NodeId]) -> Vec<Notice> {
        let branches = nodes.iter().map(|node| (*node, ())).collect();
        let begin = Request::BeginInOrder { id: RequestId(1), mode: Mode::PresumedAbort, branches };
        let mut inputs = VecDeque::from([Input::Request(begin)]);
        let mut notices = Vec::new();
        while let Some(input) = inputs.pop_front() {
            for effect in step(coordinator, input, choice) {
                match effect {
                    Effect::Send { to, message, .. } => {
                        let replies = self.deliver(to, message).into_iter();
                        inputs.extend(replies.map(|message| Input::Message { from: to, message }));
                    }
                    Effect::Notify { notice, .. } => notices.push(notice),
                    _ => {}
                }
            }
        }
        notices
    }

    fn deliver(&mut self, to: NodeId, message: Message<()>) -> Vec<Message<()>> {
        let mut inputs = vec![Input::Message { from: ME, message }];
        let mut replies = Vec::new();
        while let Some(input) = inputs.pop() {
            for effect in step(&mut self.participants[usize::from(to == BOB)], input, 0) {
                match effect {
                    Effect::Send { message, .. } => replies.push(message),
                    Effect::Notify { notice: participant::Notice::Prepare { tx, .. }, .. } => {
                        self.prepares += 1;
                        inputs.push(Input::Request(participant::Request::Vote { tx, vote: Vote::Yes }));
                    }
                    Effect::Notify { notice: participant::Notice::Commit { tx, .. }, .. } => {
                        inputs.push(Input::Request(participant::Request::Done { tx }));
                    }
                    _ => {}
                }
            }
        }
        replies
    }
}

fn new_store() -> Coordinator<()> {
    Coordinator::new(member(ME)).unwrap()
}

fn has_committed(notices: &[Notice]) -> bool {
    notices.iter().any(|notice| matches!(notice, Notice::Decided { outcome: Outcome::Commit, .. }))
}

#[test]
fn a_replacement_is_refused_by_tombstones_and_by_a_watermark() {
    for [old, new] in CHOICES {
        for transactions in [1, 20] {
            let mut banks = Banks::new();
            let mut original = new_store();
            (0..transactions).for_each(|_| assert!(has_committed(&banks.run(&mut original, old, &[ALICE]))));

            let mut replacement = new_store();
            let first = banks.run(&mut replacement, new, &[ALICE]);
            assert!(matches!(first[1], Notice::StoreReplaced { participant: ALICE, .. }), "{first:?}");
            assert!(!has_committed(&first) && banks.prepares == transactions);
            let refused = Notice::Refused { id: RequestId(1), reason: Refusal::StoreReplaced };
            assert_eq!(banks.run(&mut replacement, new, &[BOB]), [refused]);
        }
    }
}

#[test]
fn a_refused_replacement_does_not_lock_the_original_out() {
    for [old, new] in CHOICES {
        let mut banks = Banks::new();
        let mut original = new_store();
        banks.run(&mut original, old, &[ALICE]);
        // The second attempt meets the tombstone that the abort of the first has left at bob.
        for _ in 0..2 {
            assert!(!has_committed(&banks.run(&mut new_store(), new, &[ALICE, BOB])));
        }
        assert!(has_committed(&banks.run(&mut original, old, &[ALICE, BOB])));

        // A replacement that began a whole batch sends more aborts than a participant keeps tombstones.
        let Notice::Begun { tx, .. } = banks.run(&mut new_store(), new, &[ALICE])[0] else { panic!() };
        for number in tx.number..tx.number + 10 {
            let tx = TxId { number, ..tx };
            banks
                .deliver(ALICE, Message::Decision { tx, mode: Mode::PresumedAbort, outcome: Outcome::Abort });
        }
        (0..10).for_each(|_| assert!(has_committed(&banks.run(&mut original, old, &[ALICE, BOB]))));
    }
}

#[test]
fn a_restart_stays_in_the_series_of_its_store() {
    let begin = Request::Begin { id: RequestId(1), mode: Mode::PresumedAbort, branches: vec![(ALICE, ())] };
    let mut disk = Image::default();
    for effect in step(&mut new_store(), Input::Request(begin), 80_000) {
        if let Effect::Persist(record) = effect {
            disk.apply(record).unwrap();
        }
    }
    let mut banks = Banks::new();
    banks.run(&mut new_store(), 80_000, &[ALICE]);
    assert!(has_committed(&banks.run(&mut Coordinator::recover(member(ME), &disk, 0).unwrap(), 1, &[ALICE])));

    let upto = 9_000_000_000_000_000_000 - 1;
    disk.apply(Record::Put { cell: RESERVED, value: Cell::Reserved { upto } }).unwrap();
    let notices = banks.run(&mut Coordinator::recover(member(ME), &disk, 0).unwrap(), 1, &[ALICE]);
    assert_eq!(notices, [Notice::Refused { id: RequestId(1), reason: Refusal::Exhausted }]);
}

#[test]
fn an_older_release_is_not_sent_the_refusal() {
    fn check<M: Machine<Message: Clone + PartialEq + std::fmt::Debug>>(
        message: M::Message,
        reader: Capabilities,
    ) {
        assert_eq!(M::for_peer(message.clone(), Capabilities::NONE), None);
        assert_eq!(M::for_peer(message.clone(), reader), Some(message));
    }

    let tx = TxId { coordinator: ME, number: 1 };
    check::<Participant<()>>(Message::OtherStore { tx }, Coordinator::<()>::CAPABILITIES);
    check::<tcc::Service<()>>(hidden::tcc::Message::OtherStore { tx }, tcc::Coordinator::<()>::CAPABILITIES);
    check::<paxos::ResourceManager<()>>(
        hidden::paxos::Message::OtherStore { tx },
        paxos::Leader::<()>::CAPABILITIES,
    );
    check::<paxos::Acceptor<()>>(
        hidden::paxos::Message::OtherStore { tx },
        paxos::Leader::<()>::CAPABILITIES,
    );
}

#[test]
fn a_paxos_leader_below_the_acceptors_watermark_stops_waiting() {
    use paxos::leader::{Notice, Request};

    let mut config = paxos::Config::new(ClusterId(1), [ME], [BOB], [ALICE]);
    config.set_max_gaps(1);
    let config = Arc::new(config);
    let member = |me| paxos::Member { me, config: Arc::clone(&config) };
    let mut acceptor = paxos::Acceptor::<()>::new(member(BOB)).unwrap();
    for number in [1, 3, 5] {
        let tx = TxId { coordinator: ME, number: 5_000_000_000_000_000_000 + number };
        step(&mut acceptor, Input::Message { from: ME, message: hidden::paxos::Message::Forget { tx } }, 0);
    }

    let mut leader = paxos::Leader::<()>::new(member(ME)).unwrap();
    let id = RequestId(1);
    let begun = step(&mut leader, Input::Request(Request::Begin { id, branches: vec![(ALICE, ())] }), 1);
    let [Notice::Begun { tx, .. }] = notices::<paxos::Leader<()>>(begun)[..] else { panic!("it is refused") };
    let sent = |effect| if let Effect::Send { message, .. } = effect { Some(message) } else { None };
    let ballot = step(&mut leader, Input::Request(Request::Cancel { id, tx }), 0);
    let message = ballot.into_iter().find_map(sent).unwrap();
    let replies = step(&mut acceptor, Input::Message { from: ME, message }, 0);
    let [_, Effect::Send { message, .. }] = &replies[..] else { panic!("{replies:?}") };
    let told = step(&mut leader, Input::Message { from: BOB, message: message.clone() }, 0);
    let expected = [
        Notice::StoreReplaced { tx, participant: BOB },
        Notice::OutcomeUnknown { tx },
        Notice::Forgotten { tx },
    ];
    assert_eq!(notices::<paxos::Leader<()>>(told), expected);
}
