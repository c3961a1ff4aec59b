//! `cargo run`: stateright explores small worlds of Raft, two-phase commit, sagas, CRDTs and the circuit breaker.
//!
//! The packages `left` and `right` are second roots of the modules of `quorate-models`, so the specs and
//! worlds are those of `cargo verify`. They are two so that they build side by side. Unoptimised, each
//! further spec takes about 5 s to build, and 2,000 states take 1 s to explore.
//!
//! Neither has features, so `#[cfg(feature = "raft")]` and the like keep a part of a family out of them.
//! Without the fuzz targets and the worlds on Raft, they need neither `arbitrary` nor `wire`, which would
//! make the core's build half as long again.

use quorate_check::check::{Check, Level, Progress, Report, RunOptions};

fn main() {
    println!("Stateright explores every state of these worlds, which run the shipped machines.\n");
    let ([raft, commit, breaker], [saga, crdt]) = (left::protocols(), right::protocols());
    let checks = [raft, commit, saga, crdt, breaker].into_iter().flat_map(|protocol| protocol.checks);
    let worlds: Vec<_> =
        checks.map(|it| it.on_stateright().expect("stateright can explore every safety world")).collect();
    let options = RunOptions::default();
    // Stateright keeps only about one core busy in a world this small, so the worlds run side by side.
    let reports: Vec<Report> = std::thread::scope(|scope| {
        let searches: Vec<_> = worlds
            .iter()
            .map(|world| scope.spawn(|| world.run(Level::Quick, &options, &Progress::default())))
            .collect();
        let reports = searches.into_iter().map(|search| search.join().expect("no search panics"));
        worlds.iter().zip(reports).map(|(world, report)| announce(&**world, report, &options)).collect()
    });
    let states: u64 = reports.iter().map(|report| report.unique).sum();
    println!(
        "\nNo safety property is violated in {states} states, and each search was complete within its bounds."
    );
    println!("These worlds let equal messages in flight merge into one.");
    println!(
        "These were {} small worlds. `cargo verify` explores all, and also checks liveness.",
        reports.len()
    );
}

/// Prints the line of `world`.
///
/// # Panics
/// Unless the search is complete and every property holds. For a violation, the message has a shortest trace.
fn announce(world: &dyn Check, report: Report, options: &RunOptions) -> Report {
    let Report { protocol, name, unique, .. } = report;
    let verdict = if report.holds_as_far_as_judged() { "holds" } else { "FAILS" };
    println!("{protocol:<8} {name:<11} {verdict} {unique:>6} states   {}", world.varies());
    let bounds = report.bounds.iter().filter_map(|(name, most)| Some(format!("{name}={}", (*most)?)));
    println!("{:<20} {}", "", Vec::from_iter(bounds).join(" "));
    // Premises are not judged here, because it suffices that some world of `cargo verify` meets each.
    // After a success, this call would list each liveness claim as not judged. `main` says that once for all.
    if !report.holds_as_far_as_judged() {
        world.assert_report_holds(&report, options);
    }
    report
}
