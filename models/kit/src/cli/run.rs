//! The `check` and `explore` commands: explore worlds one after the other, and report the results.

use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::check::{Check, Report, RunOptions};
use crate::scope_summary::{Detail, NamedClaim, ScopeSummary, unjudged_text};

use super::coverage::{claims_of_other_worlds, fail_vacuous_properties};
use super::engines::{self, CrossCheck, Engine};
use super::overview::Overview;
use super::table::wrapped;
use super::verdict::{self, Verdict};
use super::violation_files::ViolationWriter;
use super::watch::run_watched;
use super::{
    CheckArgs, ExploreArgs, HOLDS, Limits, Registry, Screen, UNDECIDED, interrupt, json, junit, report,
    select, summary,
};

/// Bytes in a gibibyte.
const GIBI: u64 = 1 << 30;

impl Limits {
    /// Converts these command-line limits into `RunOptions`. `replaced` has the `--limit NAME=N` overrides
    /// for the world's own limits.
    pub(super) fn options(self, replaced: &[(String, u64)]) -> RunOptions {
        let default = RunOptions::default();
        let mut options = RunOptions {
            threads: self.threads.map_or(default.threads, usize::from),
            timeout: self.timeout.map(Duration::from_secs),
            max_states: self.max_states,
            max_memory_bytes: self.max_memory.map(|gib| gib.saturating_mul(GIBI)),
            ..default
        };
        for (name, most) in replaced {
            // `set` returns false for an unknown name, but the argument parser has already rejected those.
            options.limits.set(name, *most);
        }
        options
    }
}

/// Runs `check`. Returns the exit status, or the reason why it could not run.
pub(super) fn check(registry: &Registry, args: &CheckArgs, screen: &mut Screen<'_>) -> Result<u8, String> {
    let protocols = select::protocols(registry, &args.protocols)?;
    let mut checks = select::checks(&protocols, &args.worlds, args.bounds)?;
    let mut keeper = ViolationWriter::of(registry.command, args)?;
    json::reserve_stdout(args.json.as_deref(), screen);
    let on_stateright;
    if args.engine == Some(Engine::Stateright) {
        on_stateright = engines::on_stateright(&checks, args, screen)?;
        checks =
            checks.iter().zip(&on_stateright).map(|(own, other)| other.as_deref().unwrap_or(*own)).collect();
    }
    let options = args.limits.options(&args.limit_overrides);
    let is_one = checks.iter().all(|check| check.protocol() == checks[0].protocol());
    let by_world = is_one || !args.worlds.is_empty();
    let mut results =
        Results { registry, args, checks: &checks, by_world, reports: Vec::new(), cross_checks: Vec::new() };
    for (place, check) in checks.iter().enumerate() {
        let (protocol, name) = (check.protocol(), check.name());
        if !is_one && results.reports.last().is_none_or(|last| last.protocol != protocol) {
            screen.print_progress(format_args!("checking {protocol}"));
        }
        let title = format!("{} of {}  {protocol}/{name}", place + 1, checks.len());
        let mut run = |check: &dyn Check, options: &RunOptions| {
            run_watched(check, args.bounds, options, &title, screen, &mut |abandoned, screen| {
                results.reports.push(abandoned);
                results.publish(screen)
            })
        };
        let mut report = run(*check, &options);
        let cross_check = CrossCheck::run(*check, args, &mut report, &mut run);
        if args.verbose {
            screen.print(summary::row(&report));
            if let Some(CrossCheck { stateright, .. }) = &cross_check {
                screen.print(format_args!("  stateright, {}", summary::row(stateright)));
            }
        }
        results.cross_checks.extend(cross_check);
        // Print the trace of a violation. We skip an expected violation in a run over several protocols,
        // unless the user asked for details or trace files.
        if by_world
            || args.verbose
            || keeper.is_requested()
            || !matches!(Verdict::of(&report), Verdict::ExpectedViolation(..))
        {
            print_violation(*check, &report, &mut keeper, screen);
        }
        let enough = Verdict::of(&report).failed_property().is_some_and(|violated| {
            args.fail_fast.iter().any(|wanted| wanted.is_empty() || wanted == violated)
        });
        results.reports.push(report);
        if enough || keeper.has_drawn_file() || interrupt::stop_flag().load(Ordering::Relaxed) {
            break;
        }
    }
    let status = results.publish(screen)?;
    keeper.finish().map(|()| status)
}

/// What `check` has found so far.
struct Results<'a> {
    registry: &'a Registry,
    args: &'a CheckArgs,
    checks: &'a [&'a dyn Check],
    /// Whether the table has a row for each world, instead of each protocol.
    by_world: bool,
    /// The reports so far. `reports[i]` belongs to `checks[i]`.
    reports: Vec<Report>,
    cross_checks: Vec<CrossCheck>,
}

impl Results<'_> {
    /// Prints one scope summary for the whole run. The table above it has the numbers of states.
    fn print_scope(&self, screen: &mut Screen<'_>) {
        let scopes = summary::scopes(self.checks, &self.reports, self.args.bounds);
        let detail = if scopes.len() == 1 { Detail::Full } else { Detail::Brief };
        let mut all = ScopeSummary::default();
        scopes.into_iter().for_each(|(_, scope)| all.extend(scope));
        for line in all.lines(detail) {
            screen.print(wrapped(&line, usize::from(screen.width), 2));
        }
    }

    /// Prints the tables, and writes the files of results. Returns the exit status.
    fn publish(&mut self, screen: &mut Screen<'_>) -> Result<u8, String> {
        fail_vacuous_properties(self.registry, &mut self.reports, self.args.bounds.into());
        let Self { registry, args, checks, by_world, reports, cross_checks } = &*self;
        if args.verbose {
            screen.print(summary::details(registry, checks, reports, args.bounds, screen.width));
        }
        Overview::new(checks, reports, cross_checks, *by_world).print(screen);
        self.print_scope(screen);
        if !args.verbose {
            let bounds = args.bounds.name();
            let by = if args.engine == Some(Engine::Stateright) { " by stateright" } else { "" };
            screen.print(format_args!(
                "Explored{by} at {bounds} bounds. Details: check --verbose, or check --html FILE"
            ));
        }
        if let Some(file) = &args.json {
            let reached = (registry.mutants.reached)();
            json::write(
                &json::Checks::new(reports, cross_checks, args.bounds.name(), reached),
                file,
                screen,
            )?;
        }
        report::write(registry, args, checks, reports)?;
        if let Some(file) = &args.junit {
            junit::write(reports, registry.command, file)?;
        }
        let status = verdict::exit_status(reports.iter().map(Verdict::of));
        // If Ctrl-C stopped the run before all checks had begun, don't report success, even if every report
        // so far holds.
        let unbegun = reports.len() < checks.len() && interrupt::stop_flag().load(Ordering::Relaxed);
        if status != HOLDS || unbegun {
            return Ok(if status == HOLDS { UNDECIDED } else { status });
        }
        let unjudged = self.unjudged_claims();
        if unjudged.is_empty() {
            return Ok(HOLDS);
        }
        screen.print_failure(&unjudged_text(&unjudged));
        Ok(UNDECIDED)
    }

    /// The claims that a world has skipped without a waiver, and that no other world of its protocol has judged. A user
    /// who selects worlds by name leaves some claims to the other worlds, but only those that one of them would judge.
    fn unjudged_claims(&self) -> Vec<NamedClaim> {
        let mut unjudged = Vec::new();
        for (protocol, reports) in summary::by_protocol(&self.reports) {
            let worlds = reports.iter().filter(|report| report.expected_violation.is_none());
            let judged: Vec<_> = worlds.flat_map(|it| &it.properties).map(|it| (it.name, it.kind)).collect();
            let skipped = reports.iter().flat_map(|report| report.unwaived_skips());
            let mut missing: Vec<_> = skipped.filter(|claim| !judged.contains(claim)).collect();
            if !missing.is_empty() && !self.args.worlds.is_empty() {
                let elsewhere =
                    claims_of_other_worlds(self.registry, protocol, &reports, self.args.bounds.into());
                missing.retain(|claim| !elsewhere.contains(claim));
            }
            for claim in missing {
                if !unjudged.contains(claim) {
                    unjudged.push(*claim);
                }
            }
        }
        unjudged
    }
}

/// Prints the violation of a report, if there is one, with its trace and the commands that replay and draw it.
fn print_violation(
    check: &dyn Check,
    report: &Report,
    keeper: &mut ViolationWriter<'_>,
    screen: &mut Screen<'_>,
) {
    let (Some(violated), Some(trace)) =
        (summary::violation_heading(report), summary::trace_text(report, screen.width))
    else {
        return;
    };
    screen.print("");
    match Verdict::of(report) {
        Verdict::ExpectedViolation(..) => screen.print(violated),
        _ => screen.print_failure(&violated),
    }
    screen.print(trace);
    keeper.write_violation(check, report, screen);
}

/// Runs `explore`: serves a world on a web page until the process ends.
pub(super) fn explore(
    registry: &Registry,
    args: &ExploreArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let protocols = select::protocols(registry, std::slice::from_ref(&args.protocol))?;
    let worlds: Vec<String> = args.world.iter().cloned().collect();
    let checks = select::checks(&protocols, &worlds, args.bounds)?;
    let port = args.port;
    // Stateright's server panics if the port is taken. Try to bind it first, so that we can report a clear
    // error.
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .map_err(|error| format!("port {port} cannot be served: {error}; choose another with --port"))?;
    let check = checks[0];
    screen.print(format_args!(
        "{}/{} ({}) at {} bounds: http://127.0.0.1:{port}/ (end with Ctrl-C)",
        check.protocol(),
        check.name(),
        check.varies(),
        args.bounds.name(),
    ));
    if checks.len() > 1 {
        let others: Vec<&str> = checks[1..].iter().map(|check| check.name()).collect();
        screen.print(format_args!("other worlds, with --world NAME: {}", others.join(", ")));
    }
    check.serve_explorer(args.bounds.into(), port);
    Ok(HOLDS)
}
