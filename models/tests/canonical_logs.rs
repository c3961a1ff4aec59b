//! Soundness of canonical logs: a choreography reaches the same states with them as without.

use std::collections::BTreeSet;

use quorate::saga::Kind::{Compensatable, Pivot};
use quorate_check::hash::fingerprint;
use quorate_check::world::{Limits, Rules, Withheld};
use quorate_models::choreography::{AllowedRequests, ChoreographySpec, Plan};

/// Explores all worlds. Returns the distinct states of sagas, attempts and history, without the layout of logs, and
/// the number of worlds.
fn reachable_states(spec: ChoreographySpec) -> (BTreeSet<u64>, usize) {
    let rules = Rules::new(spec, Limits::faults(2, 1, 0));
    let mut pending = rules.initial_worlds();
    let mut seen: BTreeSet<u64> = pending.iter().map(|world| world.fingerprint()).collect();
    let mut reached = BTreeSet::new();
    while let Some(world) = pending.pop() {
        assert_eq!(rules.violated(&world), None);
        let machines = world.machines().map(|machine| {
            let sagas = machine.sagas().map(|(saga, standing)| {
                let steps = (0..).map(quorate::saga::StepId).zip(standing.failed_attempts.iter());
                let flights: Vec<_> = steps.map(|(step, _)| machine.attempt(saga, step)).collect();
                (saga, standing.clone(), flights, machine.is_publishing(saga))
            });
            sagas.collect::<Vec<_>>()
        });
        reached.insert(fingerprint(&(machines.collect::<Vec<_>>(), world.history())));
        let mut moves = Vec::new();
        rules.successors(&world, &mut moves, &mut Withheld::new());
        let next = moves.into_iter().map(|taken| taken.next);
        pending.extend(next.filter(|next| seen.insert(next.fingerprint())));
    }
    (reached, seen.len())
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn canonical_logs_preserve_the_reachable_states() {
    let plan = Plan::on_nodes(&[(1, Compensatable, &[]), (0, Compensatable, &[]), (1, Pivot, &[0, 1])]);
    let menu = AllowedRequests {
        sagas: 1,
        initiators: 1,
        refusals: true,
        forgets: true,
        ..AllowedRequests::default()
    };
    let spec = ChoreographySpec { allowed_requests: menu, ..ChoreographySpec::new(2, vec![plan]) };
    let canonical = ChoreographySpec { canonical_logs: true, ..spec.clone() };
    let (plain, anew) = (reachable_states(spec), reachable_states(canonical));
    assert!(plain.0 == anew.0, "{} and {}", plain.0.len(), anew.0.len());
    assert!(anew.1 < plain.1, "{} and {} worlds", anew.1, plain.1);
}
