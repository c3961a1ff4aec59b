//! The records and the message of write-offs, of recorded prepares, and of replaced stores.

use quorate::commit::{self, Coordinator, Member, Message, Mode, coordinator, participant};
use quorate::durable::{Identity, Record};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::{Effect, Input, Machine};
use quorate::time::Time;
use quorate_core::internal::hidden;

use crate::{a_transaction, same_values};

#[test]
fn write_offs_and_recorded_prepares() {
    let (tx, _) = a_transaction();
    same_values("commit-message", &[("announce", Message::<Vec<u8>>::Announce { tx })]);
    same_values("commit-message", &[("written-off", Message::<Vec<u8>>::WrittenOff { tx })]);
    let declined = Message::<Vec<u8>>::Declined { tx, reason: Some("no funds".into()) };
    same_values("commit-message", &[("declined", declined)]);
    same_values("commit-message", &[("other-store", Message::<Vec<u8>>::OtherStore { tx })]);
    same_values("tcc-message", &[("other-store", hidden::tcc::Message::<Vec<u8>>::OtherStore { tx })]);
    same_values("paxos-message", &[("other-store", hidden::paxos::Message::<Vec<u8>>::OtherStore { tx })]);
    let owner = Identity { cluster: ClusterId(7), node: NodeId(1) };
    same_values(
        "coordinator-cell",
        &[("numbered", coordinator::Cell::Numbered { owner, base: 10_u64.pow(18) })],
    );
    same_values(
        "participant-entry",
        &[("preparing", participant::Entry::Preparing { tx, work: b"pay 5".to_vec() })],
    );

    let (nodes @ [me, other, participant], id) = ([1, 2, 300].map(NodeId), RequestId(1));
    let mut node =
        Coordinator::new(Member { me, config: commit::Config::new(ClusterId(7), nodes).into() }).unwrap();
    for branches in [vec![(other, ()), (participant, ())], vec![(participant, ())]] {
        let begin = coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches };
        node = node.stepped(Input::Request(begin), Time::ZERO, &[]).0;
    }
    let (_, effects) =
        node.stepped(Input::Request(coordinator::Request::WriteOff { id, participant }), Time::ZERO, &[]);
    let Effect::Persist(Record::Put { value, .. }) = &effects[0] else { panic!("{effects:?}") };
    same_values("coordinator-cell", &[("written-off", value.clone())]);
}
