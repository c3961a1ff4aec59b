//! False claims of a `Replicated` type, on both engines.

use quorate_check::crdt::{self, Bounds, DUPLICATES, LOCAL, MERGE, ORDER, Origin, Replicated, VIEW, Visible};

use super::{CLAIM, assert_violates};

const ENGINES: [fn(Bits, Bounds); 2] = [crdt::assert_holds, crdt::assert_holds_with_stateright];
const BOUNDS: Bounds = Bounds { replicas: 2, changes: 2 };

/// Each change sets a bit of its own. Readers see the number of bits.
#[derive(Clone, Copy)]
struct Bits {
    join: fn(u8, u8) -> u8,
    merge: fn(u8, u8) -> u8,
    of_states: fn(u8) -> bool,
    of_histories: fn(&Visible<'_, bool>) -> bool,
    allows_gaps: bool,
}

const TRUTHFUL: Bits = Bits {
    join: |own, delta| own | delta,
    merge: |own, other| own | other,
    of_states: |_| true,
    of_histories: |_| true,
    allows_gaps: true,
};

impl Replicated for Bits {
    type State = u8;
    type Op = bool;
    type Delta = u8;
    type View = usize;

    fn ops(&self) -> Vec<bool> {
        vec![false, true]
    }

    fn apply(&self, bits: &mut u8, origin: Origin, _: &bool) -> Option<u8> {
        let bit = 1 << origin.time;
        *bits |= bit;
        Some(bit)
    }

    fn join(&self, bits: &mut u8, delta: &u8) {
        *bits = (self.join)(*bits, *delta);
    }

    fn merge(&self, bits: &mut u8, other: &u8) -> bool {
        *bits = (self.merge)(*bits, *other);
        true
    }

    fn view(&self, bits: &u8) -> usize {
        bits.count_ones() as usize
    }

    /// A history that refutes the claim gets a view that no state has.
    fn expected(&self, seen: &Visible<'_, bool>) -> Option<usize> {
        Some(if (self.of_histories)(seen) { seen.all().count() } else { usize::MAX })
    }

    fn allows_early(&self, view: &usize, arrived: &Visible<'_, bool>, known: &Visible<'_, bool>) -> bool {
        let visible = if self.allows_gaps { arrived } else { known };
        *view == visible.all().count()
    }

    fn violated(&self, bits: &u8) -> Option<&'static str> {
        (!(self.of_states)(*bits)).then_some(CLAIM)
    }
}

#[test]
fn each_rule_of_a_replicated_type_can_fail() {
    let cases = [
        (Bits { join: |own, _| own, ..TRUTHFUL }, LOCAL),
        (Bits { join: |own, delta| if delta > own { own | delta } else { own }, ..TRUTHFUL }, ORDER),
        (Bits { join: |own, delta| own ^ delta, ..TRUTHFUL }, DUPLICATES),
        (Bits { merge: u8::max, ..TRUTHFUL }, MERGE),
        (Bits { allows_gaps: false, ..TRUTHFUL }, VIEW),
        (Bits { of_states: u8::is_power_of_two, ..TRUTHFUL }, CLAIM),
    ];
    for engine in ENGINES {
        engine(TRUTHFUL, BOUNDS);
        for (bits, rule) in cases {
            assert_violates(rule, || engine(bits, BOUNDS));
        }
    }
}

#[test]
fn a_false_claim_about_who_saw_what_fails() {
    let claims: [fn(&Visible<'_, bool>) -> bool; 6] = [
        |seen| seen.all().zip(seen.all().skip(1)).all(|(earlier, later)| later.saw(earlier)),
        |seen| seen.all().zip(seen.all().skip(1)).all(|(earlier, later)| !later.saw(earlier)),
        |seen| seen.latest(|_| true).count() <= 1,
        |seen| seen.latest(|_| true).count() >= seen.all().count(),
        |seen| seen.survives(|adds| *adds, |adds| !adds) || seen.all().all(|change| !change.op),
        |seen| !seen.survives(|adds| *adds, |adds| !adds) || seen.all().all(|change| *change.op),
    ];
    for of_histories in claims {
        assert_violates(VIEW, || crdt::assert_holds(Bits { of_histories, ..TRUTHFUL }, BOUNDS));
    }
}

#[test]
fn a_panic_of_an_invariant_fails_on_both_engines() {
    for engine in ENGINES {
        let bits = Bits { of_states: |_| panic!("{CLAIM}"), ..TRUTHFUL };
        assert!(std::panic::catch_unwind(|| engine(bits, BOUNDS)).is_err());
    }
}
