//! After a change of a type, a value reads as it was written, or the field is named in an error.
//!
//! These tests need no driver. They compile the protocol for over twenty types, which is too slow for the quick tier.

use std::collections::HashMap;
use std::fmt::Debug;

use quorate::clock::Epoch;
use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Notice, STATE};
use quorate::crdt::{
    AddWinsSet, Crdt, Delta, Document, DotStore, Fields, GCounter, List, ListOp, LwwRegister, MapOp,
    MaxRegister, MinRegister, OrMap, PnCounter, RecordMap, RecordMapOp, Refusal, Replica, SetOp,
};
use quorate::durable::{Image, Record, Recover, RecoverError};
use quorate::id::NodeId;
use quorate::machine::{Capabilities, Machine};
use quorate::wire::{self, DecodeError};
use quorate_core::internal::hidden::sync::Message;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::network::{Network, encoded, incarnation};

trait Store: DotStore<Op: Clone> + Serialize + DeserializeOwned + Debug {}
impl<S: DotStore<Op: Clone> + Serialize + DeserializeOwned + Debug> Store for S {}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum State {
    Open,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Inserted {
    Open,
    InReview,
    Done,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Appended {
    Open,
    Done,
    Archived,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Payment {
    from: u32,
    to: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Swapped {
    to: u32,
    from: u32,
}

macro_rules! record {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[derive(Clone, Debug, Default, PartialEq, Fields)]
        struct $name {
            $($field: $type),*
        }
    };
}

record!(Post { likes: GCounter, title: LwwRegister<String> });
record!(SignedPost { title: LwwRegister<String>, likes: PnCounter });
record!(BarePost { title: LwwRegister<String> });
record!(NumberedPost { likes: GCounter, title: LwwRegister<u8> });
record!(TaggedPost { likes: AddWinsSet<u8>, title: LwwRegister<String> });
record!(Blog { posts: OrMap<u8, Document<Post>> });
record!(NumberedBlog { posts: OrMap<u8, Document<NumberedPost>> });
record!(Log { states: List<Appended> });
record!(OlderLog { states: List<State> });

fn written<S: Store>(ops: &[S::Op]) -> Crdt<S> {
    let mut state = Crdt::<S>::default();
    let _ = state.apply_all(&mut Replica::new(NodeId(1), Epoch(1)), ops.to_vec()).unwrap();
    state
}

fn recovered<New: Store>(disk: &impl Serialize) -> Result<AntiEntropy<New>, RecoverError> {
    let disk: Image<Cell<New>, Changes<New>> = wire::decode(&encoded(disk)).unwrap();
    let mut run = incarnation(0, 2);
    run.epoch = Epoch(77);
    AntiEntropy::recover(run, &disk, 0)
}

/// Delivers the messages of `old` to node 1 of `new`, and its replies. Returns what that node reports.
fn exchange<Old: Store, New: Store>(old: &mut Network<Old>, new: &mut Network<New>) -> Option<String> {
    for _ in 0..200 {
        new.queue.extend(old.queue.drain(..));
        new.deliver(new.queue.len());
        old.queue.extend(new.queue.drain(..));
        old.deliver(old.queue.len());
    }
    new.peers[1].notices.iter().find_map(|notice| match notice {
        Notice::ChangedType { field, .. } => Some(field.clone()),
        _ => None,
    })
}

/// Writes with one type, and reads with another: from a saved file, a log, a compacted store, a message and
/// a transfer in chunks. All must have the same result, which is the field in the error.
#[track_caller]
fn misread<Old: Store, New: Store>(ops: &[Old::Op]) -> Option<&'static str> {
    let field =
        Crdt::<New>::from_saved(&written::<Old>(ops).save().unwrap()).err().map(|error| match error {
            DecodeError::ChangedType { field } => field,
            other => panic!("{other}"),
        });
    for (max_log_entries, max_bytes) in [(100, usize::MAX), (1, 60)] {
        let mut old =
            Network::<Old>::configured(2, max_bytes, |config| config.set_max_log_entries(max_log_entries));
        let mut new = Network::<New>::new(2, max_bytes);
        ops.iter().chain(ops).for_each(|op| old.change(0, op.clone()));
        assert_eq!(recovered::<New>(&old.peers[0].disk).err(), field.map(RecoverError::ChangedType));
        assert_eq!(exchange(&mut old, &mut new).as_deref(), field);
        assert_eq!(new.peers[1].machine.state().seen().is_empty(), field.is_some());
    }
    field
}

#[test]
fn a_type_that_would_misread_is_refused() {
    assert_eq!(misread::<GCounter, PnCounter>(&[101]), Some(""));
    assert_eq!(misread::<LwwRegister<u32>, LwwRegister<i32>>(&[1000]), Some(""));
    assert_eq!(misread::<LwwRegister<State>, LwwRegister<Inserted>>(&[State::Done]), Some(""));
    assert_eq!(
        misread::<LwwRegister<Payment>, LwwRegister<Swapped>>(&[Payment { from: 1, to: 2 }]),
        Some("")
    );
    assert_eq!(misread::<AddWinsSet<State>, AddWinsSet<Inserted>>(&[SetOp::Add(State::Done)]), Some(""));
    assert_eq!(misread::<List<Option<u32>>, List<Option<i32>>>(&[ListOp::Push(Some(2))]), Some(""));
    assert_eq!(misread::<MinRegister<u8>, MaxRegister<u8>>(&[1]), Some(""));
}

#[test]
fn the_error_names_the_field_of_a_record() {
    assert_eq!(misread::<Document<Post>, Document<SignedPost>>(&[PostOp::Likes(101)]), Some("likes"));
    let insertion = RecordMapOp::Insert(1, vec![PostOp::Title("a".into()), PostOp::Likes(1)]);
    assert_eq!(
        misread::<RecordMap<u8, Document<Post>>, RecordMap<u8, Document<SignedPost>>>(&[insertion]),
        Some("likes")
    );
}

#[test]
fn the_error_names_a_field_whose_bytes_do_not_decode() {
    let post = [PostOp::Likes(101), PostOp::Title("a".into())];
    assert_eq!(misread::<Document<Post>, Document<TaggedPost>>(&post[..1]), Some("likes"));
    assert_eq!(misread::<Document<Post>, Document<NumberedPost>>(&post[1..]), Some("title"));
    let blog = [BlogOp::Posts(MapOp::Update(1, PostOp::Title("a".into())))];
    assert_eq!(misread::<Document<Blog>, Document<NumberedBlog>>(&blog), Some("title"));

    let saved = written::<LwwRegister<String>>(&["a".into()]).save().unwrap();
    assert_eq!(Crdt::<LwwRegister<u8>>::from_saved(&saved), Err(DecodeError::ChangedType { field: "" }));
}

#[test]
fn a_field_that_does_not_decode_is_an_error_without_a_check() {
    type New = Document<NumberedPost>;
    let mut state = Crdt::<Document<Post>>::default();
    let delta = state.apply(&mut Replica::new(NodeId(1), Epoch(1)), PostOp::Title("a".into())).unwrap();
    assert_eq!(wire::decode::<Delta<New>>(&encoded(&delta)), Err(DecodeError::Malformed));
    assert_eq!(wire::decode::<Crdt<New>>(&encoded(&state)), Err(DecodeError::Malformed));
    let json = serde_json::to_string(&delta).unwrap();
    let error = serde_json::from_str::<Delta<New>>(&json).unwrap_err().to_string();
    assert!(error.contains("the field `title`"), "{error}");
    let unpacked = Crdt::<New>::from_saved(&state.save_unpacked().unwrap());
    assert_eq!(unpacked, Err(DecodeError::ChangedType { field: "title" }));
}

#[test]
fn compatible_changes_work_in_both_directions() {
    let post = [PostOp::Likes(1), PostOp::Title("a".into())];
    assert_eq!(misread::<Document<Post>, Document<BarePost>>(&post), None);
    assert_eq!(misread::<Document<BarePost>, Document<Post>>(&[BarePostOp::Title("a".into())]), None);
    let log = [Appended::Done, Appended::Archived].map(ListOp::Push).map(LogOp::States);
    assert_eq!(misread::<Document<Log>, Document<OlderLog>>(&log), None);
    assert_eq!(misread::<LwwRegister<State>, LwwRegister<Appended>>(&[State::Done]), None);
    assert_eq!(misread::<LwwRegister<u32>, LwwRegister<u64>>(&[u32::MAX]), None);
    // The reader meets the variants in another order than the writer did.
    let hashed: HashMap<u8, _> = (0..).zip([None, Some(State::Open), Some(State::Done)]).collect();
    let saved = written::<LwwRegister<_>>(std::slice::from_ref(&hashed)).save().unwrap();
    assert_eq!(Crdt::<LwwRegister<_>>::from_saved(&saved).unwrap().value(), Some(&hashed));
}

/// The middle program has deleted the field, and keeps its value as bytes.
#[test]
fn the_name_of_a_deleted_field_cannot_get_another_type() {
    let bare = Crdt::<Document<BarePost>>::from_saved(
        &written::<Document<Post>>(&[PostOp::Likes(101)]).save().unwrap(),
    );
    let saved = bare.unwrap().save().unwrap();
    assert_eq!(
        Crdt::<Document<SignedPost>>::from_saved(&saved),
        Err(DecodeError::ChangedType { field: "likes" })
    );

    let mut old = Network::<Document<Post>>::new(2, usize::MAX);
    old.change(0, PostOp::Likes(101));
    let mut bare =
        Network::<Document<BarePost>>::configured(2, usize::MAX, |config| config.set_max_log_entries(1));
    bare.peers[0].disk = wire::decode(&encoded(&old.peers[0].disk)).unwrap();
    bare.restart(0);
    (0..3).for_each(|_| bare.change(0, BarePostOp::Title("a".into())));
    let error = recovered::<Document<SignedPost>>(&bare.peers[0].disk).err();
    assert_eq!(error, Some(RecoverError::ChangedType("likes")));
}

#[test]
fn a_field_that_was_written_with_two_types_is_refused() {
    let mut signed = Crdt::<Document<SignedPost>>::default();
    let _ = signed.apply(&mut Replica::new(NodeId(2), Epoch(2)), SignedPostOp::Likes(1)).unwrap();
    let saved = [written::<Document<Post>>(&[PostOp::Likes(101)]).save(), signed.save()];
    let [mut bare, other] = saved.map(|it| Crdt::<Document<BarePost>>::from_saved(&it.unwrap()).unwrap());
    bare.merge(&other).unwrap();

    let saved = bare.save().unwrap();
    let refusal = Some(DecodeError::ChangedType { field: "likes" });
    assert_eq!(Crdt::<Document<SignedPost>>::from_saved(&saved).err(), refusal);
    assert_eq!(Crdt::<Document<Post>>::from_saved(&saved).err(), refusal);
    assert!(Crdt::<Document<BarePost>>::from_saved(&saved).is_ok());
}

#[test]
fn a_store_without_a_check_gets_one_at_its_first_start() {
    let mut network = Network::<GCounter>::new(2, usize::MAX);
    network.change(0, 1);
    let state = serde_json::json!({ "State": { "state": written::<GCounter>(&[101]), "prunings": {} } });
    let disk = &mut network.peers[0].disk;
    disk.apply(Record::Truncate { log: quorate::id::LogId(0), from: 1 }).unwrap();
    disk.apply(Record::Put { cell: STATE, value: serde_json::from_value(state).unwrap() }).unwrap();
    assert_eq!(recovered::<PnCounter>(disk).unwrap().state().value(), -51);
    network.restart(0);
    assert_eq!(recovered::<PnCounter>(&network.peers[0].disk).err(), Some(RecoverError::ChangedType("")));
}

#[test]
fn only_a_peer_of_0_1_4_gets_changes_without_a_check() {
    let mut network = Network::<GCounter>::new(2, usize::MAX);
    network.change(0, 101);
    let push: Message<GCounter> = wire::decode(&network.queue[0].2).unwrap();
    let sent = |peer| match AntiEntropy::for_peer(push.clone(), peer) {
        Some(Message::Exchange { changes, .. }) => encoded(&changes),
        other => panic!("{other:?}"),
    };
    let plain = Crdt::<GCounter>::default().apply(&mut Replica::new(NodeId(0), Epoch(1)), 101).unwrap();
    assert_eq!(sent(crate::network::capabilities_of_0_1_4()), encoded(&Changes::Delta(plain)));
    assert_eq!(sent(Capabilities::NONE), encoded(&Changes::<GCounter>::None));
}

/// The guide quotes these sizes.
#[test]
fn the_check_does_not_grow_with_the_state() {
    fn cost<S: Store>(ops: &[S::Op]) -> usize {
        let state = written::<S>(ops);
        state.save().unwrap().len() - state.save_unpacked().unwrap().len()
    }
    for count in [1, 1000] {
        let additions: Vec<_> = (0..count).map(SetOp::Add).collect();
        let post = || vec![PostOp::Title("a".into()), PostOp::Likes(1)];
        let insertions: Vec<_> = (0..count).map(|key| RecordMapOp::Insert(key, post())).collect();
        assert_eq!(
            [cost::<AddWinsSet<u64>>(&additions), cost::<RecordMap<u64, Document<Post>>>(&insertions)],
            [22, 59]
        );
    }
}

/// The program cannot reach the count any more, so a refusal would keep the record for ever.
#[test]
fn a_deleted_counter_field_does_not_block_a_removal() {
    let post = [PostOp::Likes(101), PostOp::Title("a".into())].map(|op| MapOp::Update(1, op));
    let mut posts = written::<OrMap<u8, Document<Post>>>(&post);
    let mut bare = Crdt::<OrMap<u8, Document<BarePost>>>::from_saved(&posts.save().unwrap()).unwrap();
    let mut me = Replica::new(NodeId(2), Epoch(2));
    assert_eq!(posts.apply(&mut me, MapOp::Remove(1)), Err(Refusal::RemovesCounter));

    let removal = bare.apply(&mut me, MapOp::Remove(1)).unwrap();
    posts.join(&wire::decode(&encoded(&removal)).unwrap());
    assert!(bare.get(&1).is_none() && posts.get(&1).is_none());
}
