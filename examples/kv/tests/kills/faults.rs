//! Short runs of `cargo chaos`.

use clap::Parser;

use crate::chaos::{Options, Verdict, run};

fn chaos(options: &str) -> Verdict {
    run(&Options::parse_from(format!("chaos --operations 2000 {options}").split_whitespace()))
}

#[test]
fn histories_under_all_faults_are_linearizable() {
    assert_eq!(chaos(""), Verdict::Linearizable);
}

#[test]
fn histories_of_clients_that_are_not_members_are_linearizable() {
    assert_eq!(chaos("--clients"), Verdict::Linearizable);
}

#[test]
fn planted_stale_reads_are_found() {
    let verdict = chaos("--planted-bug --seed 1");
    assert!(matches!(&verdict, Verdict::Violated(calls) if calls.contains("get ->")), "{verdict:?}");
}

#[test]
fn a_run_that_reaches_its_time_limit_is_incomplete() {
    assert!(matches!(chaos("--seconds 1"), Verdict::Incomplete(_)));
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn histories_are_linearizable_while_shards_move() {
    assert_eq!(chaos("--shards"), Verdict::Linearizable);
}
