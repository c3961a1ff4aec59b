//! CRDTs in WebAssembly without an operating system. `browser.js` calls these functions.
#![no_main]

use quorate::clock::Epoch;
use quorate::crdt::{Crdt, List, ListOp, Replica};
use quorate::id::NodeId;

type Text = Crdt<List<char>>;

/// Two tabs edit a saved text at once, and merge. Returns the length of the result.
#[unsafe(no_mangle)]
extern "C" fn edit_in_two_tabs(first_epoch: u64, second_epoch: u64) -> usize {
    let mut first = Replica::new(NodeId(1), Epoch(first_epoch));
    let mut at_first = Text::default();
    let _ = at_first.apply(&mut first, ListOp::Push('a')).unwrap();

    let mut second = Replica::new(NodeId(1), Epoch(second_epoch));
    let mut at_second = Text::from_saved(&at_first.save().unwrap()).unwrap();
    let from_first = at_first.apply(&mut first, ListOp::Push('b')).unwrap();
    let from_second = at_second.apply(&mut second, ListOp::Push('c')).unwrap();

    at_first.join(&from_second);
    at_second.join(&from_first);
    assert!(at_first == at_second);
    at_first.len()
}

#[unsafe(no_mangle)]
#[expect(deprecated, reason = "the build fails without this warning")]
extern "C" fn random() {
    let _ = Epoch::random();
}

#[unsafe(no_mangle)]
#[expect(deprecated, reason = "the build fails without this warning")]
extern "C" fn fresh() {
    let _ = Replica::fresh(NodeId(1));
}

#[unsafe(no_mangle)]
#[expect(deprecated, reason = "the build fails without this warning")]
extern "C" fn load() {
    if let Ok(saved) = Text::default().save() {
        let _ = Text::load(&saved, NodeId(1));
    }
}
