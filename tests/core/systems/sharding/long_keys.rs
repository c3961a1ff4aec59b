//! Keys that nearly fill a command.

use quorate::replicated::StateMachine;
use quorate::sharding::{Change, GroupAnswer, GroupCommand, GroupQuery, KeyRange};
use quorate::wire::Encoding;

use crate::pure::{A, B, founded, key};

const COMMAND_BYTES: usize = 1 << 20;

fn long(last: char) -> String {
    format!("{}{last}", "m".repeat(COMMAND_BYTES - 100))
}

#[test]
fn a_shard_with_long_keys_moves_in_commands_that_fit() {
    let mut shards = founded();
    let names = [long('a'), long('b'), "n".into()];
    for name in names.iter().map(String::as_str).chain(["below"]) {
        shards.write(A, name, "value", None).unwrap();
    }
    // Commit 0423ce6b splits at such a key.
    shards.change(Change::Split { at: key(&names[0]) }).unwrap();
    shards.move_shard("n", B);
    for name in &names {
        assert_eq!(shards.read(B, &[name]), Ok(Some("value".into())));
    }
    let steps = shards.log.iter().filter(|(_, command, _)| matches!(command, GroupCommand::Step(_)));
    let longest = steps.map(|(_, command, _)| Encoding::Postcard.encode(command).unwrap().len()).max();
    assert!(longest <= Some(COMMAND_BYTES), "{longest:?}");
}

#[test]
fn a_long_key_becomes_no_bound() {
    let mut shards = founded();
    for last in ['a', 'b', 'c'] {
        shards.write(A, &long(last), "value", None).unwrap();
    }
    let GroupAnswer::Measured(sizes) = shards.group(A).query(GroupQuery::Measure(vec![KeyRange::all()]))
    else {
        panic!()
    };
    assert_eq!(sizes[0].1.middle.as_ref().unwrap().as_bytes().len(), 4 << 10);
}
