//! Minimised traces: every action left is necessary for the violation.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::any;
use quorate_check::trace::{Replayer, Trace, TraceErrorKind};
use quorate_check::walk::walk_by;
use quorate_check::world::{Limits, Rules};

use super::{SMALL, TWO_WINNERS, rules, runner};
use crate::claim::{Bug, Claims, ONE_WINNER};

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn no_action_can_be_left_out_of_a_minimised_trace() {
    let rules = Rules::new(
        Claims { nodes: 3, bug: Bug::VoteNotPersistedNorChecked, signed: true },
        Limits { in_flight: Some(12), requests: Some(9), duplicates: Some(9), crashes: Some(9), ..SMALL },
    );
    let tally = Cell::new((0, 0, 0));
    runner(200)
        .run(&vec(any::<u16>(), 100..400), |choices| {
            let walk = walk_by(&rules, choices, |_, _, _| {});
            if walk.violated != Some(ONE_WINNER) {
                return Ok(());
            }
            let short = rules.minimise(&walk.trace, ONE_WINNER);
            assert!(rules.is_minimal(&short, ONE_WINNER));
            let violates = |actions: Vec<_>| {
                let trace = Trace { origin: 0, actions };
                rules.replay(&trace, |_, _, _| {}).is_ok_and(|world| rules.violates_named(ONE_WINNER, &world))
            };
            assert!(violates(short.actions.clone()));
            for left_out in 0..short.actions.len() {
                let mut fewer = short.actions.clone();
                fewer.remove(left_out);
                assert!(!violates(fewer), "action {left_out} is not necessary");
            }
            let (found, longest, before) = tally.get();
            tally.set((found + 1, short.actions.len().max(longest), before.max(walk.steps())));
            assert!(walk.steps() == short.actions.len() || !rules.is_minimal(&walk.trace, ONE_WINNER));
            Ok(())
        })
        .unwrap();
    let (found, longest, before) = tally.get();
    println!("{found} violations of up to {before} actions, minimised to {longest}");
    assert!(found > 20 && longest <= 20 && before > 40);
}

#[test]
fn a_minimised_trace_file_keeps_descriptions_and_times() {
    let mut lines: Vec<String> = TWO_WINNERS.lines().map(str::to_owned).collect();
    for (at, line) in (1_u64..).zip(lines.iter_mut().skip(1)) {
        *line = line.replacen('{', &format!("{{\"at_ns\":{},", at * 1_000), 1);
    }
    // Adds the loss of a message that the violation does not need.
    let kept = lines.len() - 1;
    let idle = r#"{"drop":{"from":0,"to":2,"message":"Claim"},"at_ns":1500}"#;
    lines.insert(2, idle.to_owned());
    let rules = rules(Bug::VoteBeforePersist);
    let short = rules.minimise_file(&lines.join("\n")).expect("a violation");
    assert_eq!((short.lengths, short.is_minimal), ((kept + 1, kept), true));
    assert!(!short.text.contains("\"drop\""));
    assert_eq!(short.property, ONE_WINNER);
    assert!(short.text.contains("\"at_ns\":2000") && short.text.contains("\"says\":"), "{}", short.text);
    let again = rules.minimise_file(&short.text).expect("a violation");
    assert_eq!(again.text, short.text);
}

#[test]
fn a_trace_without_violation_cannot_be_minimised() {
    let header = TWO_WINNERS.lines().next().unwrap();
    let bad = rules(Bug::VoteBeforePersist).minimise_file(header).expect_err("nothing happens");
    assert_eq!(bad.kind, TraceErrorKind::NoViolation);
    let bad = rules(Bug::None).minimise_file(TWO_WINNERS).expect_err("no violation");
    assert!(bad.is_refused());
    let asks = TWO_WINNERS.lines().take(2).collect::<Vec<_>>().join("\n");
    assert_eq!(
        rules(Bug::VoteBeforePersist).minimise_file(&asks).expect_err("no violation yet").kind,
        TraceErrorKind::NoViolation
    );
}
