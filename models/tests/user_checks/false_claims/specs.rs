//! False claims of a `Spec`, on both engines.

use quorate_check::node::RECOVERY_RESTORES_STATE;
use quorate_check::prelude::*;
use quorate_check::world::Rules;
use quorate_check::{assert_all_hold, assert_all_hold_with_stateright};

use super::counter::{Counters, TRUTHFUL, requests, total};
use super::{CLAIM, assert_unreached, assert_violates};

const ENGINES: [fn(Counters, Limits); 2] = [assert_all_hold, assert_all_hold_with_stateright];

#[test]
fn a_false_claim_about_states_events_or_disks_fails() {
    let cases = [
        (Counters { property: || Property::always(CLAIM, |world| total(world) < 2), ..TRUTHFUL }, CLAIM),
        (Counters { of_events: |seen| seen.before == seen.after, ..TRUTHFUL }, CLAIM),
        (Counters { of_events: |seen| seen.outputs.is_empty(), ..TRUTHFUL }, CLAIM),
        (Counters { of_events: |seen| seen.durable.is_empty(), ..TRUTHFUL }, CLAIM),
        (Counters { of_disks: |disk| disk.is_empty(), ..TRUTHFUL }, RECOVERY_RESTORES_STATE),
    ];
    for engine in ENGINES {
        engine(TRUTHFUL, requests(2));
        for (spec, property) in cases.clone() {
            assert_violates(property, || engine(spec, requests(2)));
        }
    }
}

#[test]
fn an_unreachable_state_fails() {
    let spec = Counters { property: || Property::sometimes(CLAIM, |world| total(world) == 3), ..TRUTHFUL };
    for engine in ENGINES {
        engine(spec.clone(), requests(3));
        assert_unreached(|| engine(spec.clone(), requests(2)));
    }
}

#[test]
fn a_false_claim_of_symmetry_fails() {
    let rules = Rules::new(Counters { claims_symmetry: true, ..TRUTHFUL }, requests(2));
    let mut world = rules.initial_worlds().remove(0);
    // A request and its flush make the nodes differ.
    for _ in 0..2 {
        let mut actions = Vec::new();
        rules.actions(&world, &mut actions, &mut Default::default());
        world = rules.apply(&world, &actions[0]).unwrap();
    }
    assert!(rules.check_symmetry(&world).is_err());
}
