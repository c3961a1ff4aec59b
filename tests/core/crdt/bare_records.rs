//! A `Document` that is decoded without a state or a delta around it.

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, Document, DotStore, Fields, GCounter, LwwRegister, MapOp, OrMap, Replica};
use quorate::id::NodeId;
use quorate::wire::{DecodeError, Encoding};
use serde::Serialize;
use serde::de::DeserializeOwned;

macro_rules! record {
    ($name:ident { $($field:ident: $type:ty),* }) => {
        #[derive(Clone, Debug, Default, PartialEq, Fields)]
        struct $name {
            $($field: $type),*
        }
    };
}

record!(Post { likes: GCounter, title: LwwRegister<String> });
record!(NumberedPost { likes: GCounter, title: LwwRegister<u8> });
record!(UntitledPost { likes: GCounter });
record!(Blog { posts: OrMap<u8, Document<Post>> });
record!(NumberedBlog { posts: OrMap<u8, Document<NumberedPost>> });
record!(Archive { latest: LwwRegister<Option<Document<Post>>> });
record!(NumberedArchive { latest: LwwRegister<Option<Document<NumberedPost>>> });

fn written<S: DotStore>(ops: impl IntoIterator<Item = S::Op>) -> Crdt<S> {
    let mut state = Crdt::<S>::default();
    let _ = state.apply_all(&mut Replica::new(NodeId(1), Epoch(1)), ops).unwrap();
    state
}

fn edits() -> [PostOp; 2] {
    [PostOp::Likes(101), PostOp::Title("a".into())]
}

fn post() -> Document<Post> {
    Document::clone(&written(edits()))
}

fn read_as<New: Serialize + DeserializeOwned>(
    old: &(impl Serialize + DeserializeOwned),
) -> Result<New, DecodeError> {
    Encoding::decode(&Encoding::Postcard.encode(old).unwrap())
}

/// Postcard discards the reason of an error, so only JSON shows the name of the field.
#[track_caller]
fn assert_title_is_refused<New: Serialize + DeserializeOwned>(old: &(impl Serialize + DeserializeOwned)) {
    assert_eq!(read_as::<New>(old).err(), Some(DecodeError::Malformed));
    let error = serde_json::from_str::<New>(&serde_json::to_string(old).unwrap()).err().unwrap().to_string();
    assert!(error.contains("the field `title`"), "{error}");
}

#[test]
fn a_field_that_does_not_decode_is_refused() {
    assert_title_is_refused::<Document<NumberedPost>>(&post());
    let updates = || edits().map(|edit| MapOp::Update(1, edit));
    let posts = written::<OrMap<u8, Document<Post>>>(updates());
    assert_title_is_refused::<OrMap<u8, Document<NumberedPost>>>(&*posts);
    let blog = written::<Document<Blog>>(updates().map(BlogOp::Posts));
    assert_title_is_refused::<Document<NumberedBlog>>(&*blog);
}

#[test]
fn a_record_is_refused_as_a_plain_value_too() {
    let register = written::<LwwRegister<Document<Post>>>([post()]);
    assert_title_is_refused::<Crdt<LwwRegister<Document<NumberedPost>>>>(&register);
    let saved = written::<Document<Archive>>([ArchiveOp::Latest(Some(post()))]).save_unpacked().unwrap();
    let error = Crdt::<Document<NumberedArchive>>::from_saved(&saved).err();
    assert_eq!(error, Some(DecodeError::ChangedType { field: "latest" }));
}

#[test]
fn added_and_deleted_fields_work_in_both_directions() {
    let untitled: Document<UntitledPost> = read_as(&post()).unwrap();
    assert_eq!(untitled.likes.value(), 101);
    assert!(untitled.unknown_fields().eq(["title"]));
    assert_eq!(read_as(&untitled), Ok(post()));

    let untitled = written::<Document<UntitledPost>>([UntitledPostOp::Likes(101)]);
    let titled: Document<Post> = read_as(&*untitled).unwrap();
    assert_eq!((titled.likes.value(), titled.title.value()), (101, None));
}
