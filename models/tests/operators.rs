//! Simulations with operator errors (nodes started with a wrong disk) and slow disks.
#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test may fail loudly")]

use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, AtomicU64};

use quorate_check::check::Protocol;
use quorate_check::cli::{self, HOLDS, Registry, Screen};
use quorate_check::simulate::{Campaign, HEALS, Options, Report, Seeds, campaign};
use quorate_check::trace::load_rules;

mod notes;
use notes::{CAREFUL, IMPATIENT, Notes, OWN_DISK, SILENT, TRUSTS_ANY_DISK};

const SEEDS: u64 = 100;

fn run<const KIND: u8>(seeds: std::ops::Range<u64>) -> Report {
    let options = Options { events: 1_000, canary: false };
    let plan = Campaign { seeds, options, threads: 1, explained_max: 2, ..Campaign::default() };
    campaign(
        &Seeds::new("notes", |_| Notes { kind: KIND }),
        &plan,
        &AtomicU64::new(0),
        &AtomicBool::new(false),
    )
}

fn notes_with<const KIND: u8>() -> Protocol {
    Protocol::new("notes", "made up").simulated(|_| Notes { kind: KIND })
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn operators_make_mistakes_in_a_share_of_the_seeds() {
    let reports: Vec<Report> = (0..SEEDS).map(|seed| run::<CAREFUL>(seed..seed + 1)).collect();
    assert!(reports.iter().all(|report| report.failures.is_empty()));
    let share = |is: fn(&Report) -> bool| reports.iter().filter(|report| is(report)).count();
    let (mistaken, slow) =
        (share(|report| report.tally.wrong_starts > 0), share(|report| report.tally.slow_disks > 0));
    assert!((15..45).contains(&mistaken) && (8..35).contains(&slow), "{mistaken} and {slow} of {SEEDS}");
    let refused: u64 = reports.iter().map(|report| report.tally.refused_starts).sum();
    let wrong: u64 = reports.iter().map(|report| report.tally.wrong_starts).sum();
    assert!(0 < refused && refused < wrong, "{refused} of {wrong} refused; an older copy is accepted");
}

/// Faults that a protocol does not declare never happen, and do not change the other random choices.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn seeds_without_mistakes_and_slow_disks_run_as_before() {
    let mut same = 0;
    for seed in 0..SEEDS {
        let (with, without) = (run::<CAREFUL>(seed..seed + 1), run::<SILENT>(seed..seed + 1));
        assert_eq!((without.tally.wrong_starts, without.tally.slow_disks), (0, 0));
        let differs = with.tally.wrong_starts + with.tally.slow_disks > 0;
        assert!(!differs || with.hash != without.hash);
        same += u64::from(with.hash == without.hash);
    }
    assert!(same > SEEDS / 3, "{same} of {SEEDS}");
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_node_that_trusts_a_foreign_disk_gives_a_short_trace() {
    let report = run::<TRUSTS_ANY_DISK>(0..SEEDS);
    assert!(report.failures.len() > 5 && report.failures.iter().all(|failure| failure.property == OWN_DISK));
    for explained in &report.explained {
        let steps = explained.steps.join("\n");
        assert!(
            explained.steps.len() == 1 && steps.contains("started with a copy of the disk of"),
            "{steps}"
        );
        let protocol = notes_with::<TRUSTS_ANY_DISK>();
        let text = explained.file.as_ref().unwrap();
        let replayed = load_rules([&protocol], text).unwrap().1.replay_file(text).unwrap();
        assert_eq!(replayed.violations[0].property, OWN_DISK);
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_node_impatient_with_a_slow_disk_never_heals() {
    let report = run::<IMPATIENT>(0..SEEDS);
    assert!(!report.failures.is_empty() && report.failures.iter().all(|failure| failure.property == HEALS));
    for failure in &report.failures {
        assert_eq!(
            run::<IMPATIENT>(failure.seed..failure.seed + 1).tally.slow_disks,
            1,
            "seed {}",
            failure.seed
        );
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn the_summary_counts_wrong_starts_and_refusals() {
    let protocol = notes_with::<CAREFUL>();
    let registry = Registry::new("cargo verify", vec![protocol]);
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let args =
        ["verify", "simulate", "--verbose", "--seeds", "0..100", "--events", "1000"].map(OsString::from);
    let status = cli::run(&registry, args, &mut Screen::plain(&mut out, &mut err));
    let out = String::from_utf8(out).unwrap();
    assert_eq!(status, HOLDS, "{out}");
    let tally = run::<CAREFUL>(0..SEEDS).tally;
    let words = out.replace(',', "").split_whitespace().collect::<Vec<_>>().join(" ");
    let says = format!("{} wrong starts {} refused", tally.wrong_starts, tally.refused_starts);
    assert!(words.contains(&says) && words.contains("disks stayed slow in"), "{out}");
}
