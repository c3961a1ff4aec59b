//! Releases that differ only in their types and constants.

use std::fmt::Debug;
use std::hash::Hash;

use quorate::raft::Index;
use quorate::replicated::{Data, StateMachine};
use quorate::wire::Encoding;
use quorate_check::state_machine::assert_upgrade_holds;
use serde::{Deserialize, Serialize};

use super::assert_fails;

const CHECKED: u8 = 0;
const POSTCARD: u8 = 1;
const CBOR: u8 = 2;

/// A command, with the version that it needs.
trait Versioned: Data + Clone + Debug + Hash {
    fn version(&self) -> u32 {
        0
    }
}

/// Stores its commands without looking at them, so a misread command changes no response.
#[derive(Clone, Debug, Hash)]
struct Journal<C, const FORMAT: u8, const VERSION: u32 = 0, const MIN_VERSION: u32 = 0>(Vec<C>);

impl<C, const F: u8, const V: u32, const M: u32> Default for Journal<C, F, V, M> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<C: Versioned, const F: u8, const V: u32, const M: u32> StateMachine for Journal<C, F, V, M> {
    type Command = C;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<C>;
    const VERSION: u32 = V;
    const MIN_VERSION: u32 = M;
    const ENCODING: Encoding = [Encoding::Checked, Encoding::Postcard, Encoding::SelfDescribing][F as usize];

    fn version_of(command: &C) -> u32 {
        command.version()
    }

    fn apply(&mut self, _: Index, command: C) {
        self.0.push(command);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Vec<C> {
        self.0.clone()
    }

    fn restore(&mut self, command: C) {
        self.0.push(command);
    }
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum First {
    Transfer { from: u8, to: u8 },
}

impl Versioned for First {}

const TRANSFER: First = First::Transfer { from: 1, to: 2 };

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Swapped {
    Transfer { to: u8, from: u8 },
}

impl Versioned for Swapped {}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum Appended<const NEEDS: u32> {
    Transfer { from: u8, to: u8 },
    Close,
}

impl<const NEEDS: u32> Versioned for Appended<NEEDS> {
    fn version(&self) -> u32 {
        if matches!(self, Self::Close) { NEEDS } else { 0 }
    }
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum WithFee<const NEEDS: u32> {
    Transfer {
        from: u8,
        to: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fee: Option<u8>,
    },
}

impl<const NEEDS: u32> WithFee<NEEDS> {
    const EXAMPLE: Self = Self::Transfer { from: 1, to: 2, fee: Some(3) };
}

impl<const NEEDS: u32> Versioned for WithFee<NEEDS> {
    fn version(&self) -> u32 {
        if matches!(self, Self::Transfer { fee: Some(_), .. }) { NEEDS } else { 0 }
    }
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
enum AlwaysWithFee {
    Transfer {
        from: u8,
        to: u8,
        #[serde(default)]
        fee: u8,
    },
}

impl Versioned for AlwaysWithFee {}

const NEW_CANNOT_READ: &str = "VIOLATED: the new release reads what the old one writes";
const OLD_CANNOT_READ: &str = "VIOLATED: the old release reads what the new one writes before the activation";

#[test]
fn a_variant_that_waits_for_its_version_holds() {
    assert_upgrade_holds::<Journal<First, CHECKED>, Journal<Appended<1>, CHECKED, 1>>(
        [TRANSFER],
        [Appended::Close],
        [],
    );
}

#[test]
fn a_field_that_waits_for_its_version_holds() {
    assert_upgrade_holds::<Journal<First, CBOR>, Journal<WithFee<1>, CBOR, 1>>(
        [TRANSFER],
        [WithFee::EXAMPLE],
        [],
    );
}

#[test]
fn a_change_of_the_encoding_holds() {
    assert_upgrade_holds::<Journal<First, POSTCARD>, Journal<First, CBOR, 1>>([TRANSFER], [], []);
}

#[test]
fn swapped_fields_are_found_even_without_a_checksum() {
    let words = [NEW_CANNOT_READ, "Transfer { from: 1, to: 2 }", "Swapped", "the order of fields"];
    assert_fails(
        || assert_upgrade_holds::<Journal<First, CHECKED>, Journal<Swapped, CHECKED>>([TRANSFER], [], []),
        &words,
    );
    assert_fails(
        || assert_upgrade_holds::<Journal<First, POSTCARD>, Journal<Swapped, POSTCARD>>([TRANSFER], [], []),
        &words,
    );
}

#[test]
fn swapped_fields_hold_if_their_names_are_stored() {
    assert_upgrade_holds::<Journal<First, CBOR>, Journal<Swapped, CBOR>>([TRANSFER], [], []);
}

#[test]
fn a_field_that_is_used_too_early_is_found() {
    assert_fails(
        || {
            assert_upgrade_holds::<Journal<First, CBOR>, Journal<WithFee<0>, CBOR, 1>>(
                [TRANSFER],
                [WithFee::EXAMPLE],
                [],
            );
        },
        &[OLD_CANNOT_READ, "fee: Some(3) } (its `version_of` is 0)", "return it from `version_of`"],
    );
}

#[test]
fn an_unused_field_that_is_written_is_found() {
    assert_fails(
        || assert_upgrade_holds::<Journal<First, CBOR>, Journal<AlwaysWithFee, CBOR>>([TRANSFER], [], []),
        &[OLD_CANNOT_READ, "fee: 0", "skip_serializing_if"],
    );
}

#[test]
fn a_removed_variant_is_found() {
    assert_fails(
        || {
            assert_upgrade_holds::<Journal<Appended<0>, CHECKED>, Journal<First, CHECKED>>(
                [Appended::Close],
                [],
                [],
            );
        },
        &[NEW_CANNOT_READ, "the command Close"],
    );
}

#[test]
fn versions_that_do_not_fit_are_found() {
    type Old = Journal<First, CHECKED, 1>;
    assert_fails(
        || assert_upgrade_holds::<Old, Journal<First, CHECKED>>([TRANSFER], [], []),
        &["`VERSION` falls from 1 to 0"],
    );
    assert_fails(
        || assert_upgrade_holds::<Old, Journal<First, CHECKED, 2, 2>>([TRANSFER], [], []),
        &["`MIN_VERSION` is 2"],
    );
    assert_fails(
        || assert_upgrade_holds::<Old, Journal<Appended<2>, CHECKED, 1>>([TRANSFER], [Appended::Close], []),
        &["`version_of` Close is 2", "raise `VERSION`"],
    );
}

#[test]
fn lists_that_show_nothing_fail() {
    type Old = Journal<First, CHECKED>;
    type New = Journal<Appended<1>, CHECKED, 1>;
    assert_fails(
        || assert_upgrade_holds::<Old, New>([], [Appended::Close], []),
        &["NEVER REACHED: a command changes the state of the old release", "`old_commands`"],
    );
    assert_fails(
        || assert_upgrade_holds::<Old, New>([TRANSFER], [], []),
        &["NEVER REACHED: the new version makes a difference", "add a command"],
    );
}
