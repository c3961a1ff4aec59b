//! The command line: model checking, simulation, mutation tests and traces for the protocols of a [`Registry`].
//!
//! This workspace's command is `cargo verify`, three lines around [`main`]. A crate with its own machines gets the same
//! command:
//!
//! ```no_run
//! use std::process::ExitCode;
//! use quorate_check::check::Protocol;
//! use quorate_check::cli::{self, Registry};
//!
//! fn main() -> ExitCode {
//!     let mine = Protocol::new("mine", "our design document, 3.2"); // .world(..)
//!     cli::main(&Registry::new("cargo run -p mine-models --", vec![mine]))
//! }
//! ```
//!
//! It needs the default feature `cli`. Without it, this module has only [`Registry`] and [`MutantConfig`].
//!
//! # Exit status
//! - 0: every property holds, and every state within the bounds was expanded;
//! - 1: a property was violated, a `sometimes` property was never reached, a mutant survived, or a history violates a
//!   guarantee;
//! - 2: the command was invalid or could not run, a check stopped early without finding a violation, or a large
//!   simulation never reached a `sometimes` property or a [required state](crate::simulate::Simulated::must_reach).
//!
//! `replay` exits with 0 if no property is violated, with 1 if one is, and with 2 if the file cannot be read or its
//! actions are not possible.

use std::ffi::OsString;
use std::ops::Range;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};

use crate::check::Level;
use crate::world;

mod coverage;
mod engines;
mod history;
mod interrupt;
mod json;
mod junit;
mod list;
mod mutants;
mod overview;
mod progress;
mod reductions;
mod regression_test;
mod report;
mod run;
mod screen;
mod select;
mod simulate;
mod summary;
mod table;
mod trace;
pub(crate) mod verdict;
mod violation_files;
mod watch;

pub use crate::registry::{MutantConfig, Registry};
use engines::Engine;
pub use screen::Screen;

/// Exit status: every property holds, and every state was expanded.
pub const HOLDS: u8 = 0;
/// Exit status: a property was violated or never reached, or a mutant survived.
pub const VIOLATED: u8 = 1;
/// Exit status: invalid command, failed to run, or not explored to the end.
pub const UNDECIDED: u8 = 2;

/// Checks protocols exhaustively within stated bounds. Without a command: checks everything at quick bounds.
#[derive(Debug, Parser)]
#[command(
    version,
    args_conflicts_with_subcommands = true,
    after_help = "Exit status: 0 all properties hold, in all states; 1 violation; 2 usage error, or incomplete."
)]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Without a command: also print bounds, withheld actions, properties and coverage.
    #[arg(short, long)]
    verbose: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Explore worlds exhaustively and report which properties hold.
    Check(Box<CheckArgs>),
    /// Mutation testing: apply known bugs one at a time, and test whether the checks find them.
    Mutants(MutantsArgs),
    /// Explore worlds with and without state-space reductions, and compare the results.
    Reductions(ReductionsArgs),
    /// Simulate long runs with injected faults. For a failing seed, print the command that reproduces it.
    ///
    /// Each run is determined by its seed. After the faults, the protocol must heal. The exit status is 2 if at least
    /// 1,000 seeds of at least 1,000 events never reached a `sometimes` property.
    Simulate(SimulateArgs),
    /// List protocols, worlds, bounds and mutants.
    List(ListArgs),
    /// Replay a trace file, and report violated properties.
    Replay(ReplayArgs),
    /// Shorten a trace file to the actions that the violation needs.
    Minimise(MinimiseArgs),
    /// Draw a trace file as a sequence diagram.
    Draw(DrawArgs),
    /// Check recorded histories of client calls for consistency: JSON, or Jepsen's EDN and logs.
    History(history::HistoryArgs),
    /// Serve a web page to explore a world by hand.
    Explore(ExploreArgs),
}

#[derive(Debug, Default, clap::Args)]
struct CheckArgs {
    /// The protocols to check; all if none is named.
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,
    /// Check only this world. May be repeated; worlds are checked in the given order.
    #[arg(long = "world", value_name = "NAME")]
    worlds: Vec<String>,
    /// How large the worlds are.
    #[arg(long, value_enum, default_value_t = Bounds::Quick)]
    bounds: Bounds,
    /// The search that explores the worlds. Default: the built-in one, and both in the worlds that `list` marks.
    #[arg(long, value_enum)]
    engine: Option<Engine>,
    /// Replace a limit of the world: in_flight, duplicates, requests, crashes, ticks, drift (ns), wrong_starts. May be
    /// repeated.
    #[arg(long = "limit", value_name = "NAME=N", value_parser = limit)]
    limit_overrides: Vec<(String, u64)>,
    #[command(flatten)]
    limits: Limits,
    /// Also print bounds, withheld actions, properties and coverage.
    #[arg(short, long)]
    verbose: bool,
    /// Stop after the first check with a violated property; with a value, after the first that violates this property.
    #[arg(long, value_name = "PROPERTY", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    fail_fast: Vec<String>,
    /// Write the results as JSON; `-` is standard output, and the tables then go to standard error.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results as JUnit XML: a test suite for each protocol, a test case for each world.
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Write an HTML report: verdicts, growth, coverage and drawn counterexamples, in one file.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Write a short Markdown summary, for CI.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Include these results of `mutants --json` in the HTML report and the summary.
    #[arg(long, value_name = "JSON")]
    mutants: Option<PathBuf>,
    /// Include these results of `simulate --json` as well.
    #[arg(long, value_name = "JSON")]
    simulation: Option<PathBuf>,
    /// Write the trace of each violation into this folder, as `PROTOCOL-WORLD-PROPERTY.jsonl`, for `replay`.
    #[arg(long, value_name = "DIR")]
    trace: Option<PathBuf>,
    /// Minimise and draw violations. A file (`.svg`, `.html`, `.mmd`) gets the first violation, and the command then
    /// stops; a folder gets all.
    #[arg(long, value_name = "FILE|DIR")]
    draw: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct ReplayArgs {
    /// The trace file, as written by `check --trace`.
    #[arg(value_name = "TRACE")]
    file: PathBuf,
    #[command(flatten)]
    place: PlaceArgs,
    /// Print a Rust regression test that replays the trace, instead of replaying it.
    #[arg(long)]
    rust: bool,
}

#[derive(Debug, clap::Args)]
struct MinimiseArgs {
    /// The trace file, as written by `check --trace`.
    #[arg(value_name = "TRACE")]
    file: PathBuf,
    #[command(flatten)]
    place: PlaceArgs,
    /// The file for the shortened trace; standard output if not given.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
struct DrawArgs {
    /// The trace file, as written by `check --trace`.
    #[arg(value_name = "TRACE")]
    file: PathBuf,
    #[command(flatten)]
    place: PlaceArgs,
    /// The output file: `.svg` for a picture, `.html` for a page with the picture, `.mmd` for a Mermaid diagram.
    #[arg(long, value_name = "FILE")]
    to: PathBuf,
}

#[derive(Debug, clap::Args)]
struct PlaceArgs {
    /// The protocol of a trace that names none, such as a fuzzer's; default: the only one.
    #[arg(long, value_name = "NAME")]
    protocol: Option<String>,
    /// The world of a trace that names none; default: the only one of its protocol.
    #[arg(long, value_name = "NAME")]
    world: Option<String>,
}

#[derive(Debug, clap::Args)]
struct ReductionsArgs {
    /// The protocols to compare; all if none is named.
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,
    /// Explore only this world. May be repeated; worlds are explored in the given order.
    #[arg(long = "world", value_name = "NAME")]
    worlds: Vec<String>,
    /// How large the worlds are.
    #[arg(long, value_enum, default_value_t = Bounds::Quick)]
    bounds: Bounds,
    /// Replace a limit of the world: in_flight, duplicates, requests, crashes, ticks, drift (ns). May be repeated.
    #[arg(long = "limit", value_name = "NAME=N", value_parser = limit)]
    limit_overrides: Vec<(String, u64)>,
    #[command(flatten)]
    limits: Limits,
}

#[derive(Clone, Copy, Debug, Default, clap::Args)]
struct Limits {
    /// The number of worker threads; default: the number of processors, but 1 for the search for a mutant.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Stop a check as incomplete after this many seconds; default for mutants: 300. If a step never returns, the whole command
    /// ends a little later.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Stop a check as incomplete at this many distinct states; default for mutants: 50 million.
    #[arg(long, value_name = "N")]
    max_states: Option<u64>,
    /// Stop a check as incomplete once the process uses this much memory; default on Linux: 80% of the machine or container.
    #[arg(long, value_name = "GIB", value_parser = memory_limit)]
    max_memory: Option<u64>,
}

#[derive(Debug, clap::Args)]
struct MutantsArgs {
    /// The protocols whose mutants to test; all if none is named.
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,
    /// Test only this mutant. May be repeated.
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,
    /// How to search for every bug; default: exhaustive checks, and simulation only for a mutant whose file
    /// sets `search_misses` or whose protocol has no worlds.
    #[arg(long, value_enum)]
    explorers: Option<Explorers>,
    /// Test only the mutants whose files name this engine for their exhaustive checks; with --only, use this engine.
    #[arg(long, value_enum)]
    engine: Option<Engine>,
    /// How large the worlds of the exhaustive checks are.
    #[arg(long, value_enum, default_value_t = Bounds::Quick)]
    bounds: Bounds,
    /// The seeds of the simulator, without the last one. A mutant's run ends at the first failing seed.
    #[arg(long, value_name = "A..B", default_value = mutants::SEEDS, value_parser = simulate::seeds)]
    seeds: Range<u64>,
    /// The number of events under faults, for each seed of the simulator.
    #[arg(long, value_name = "N", default_value_t = mutants::EVENTS, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    #[command(flatten)]
    limits: Limits,
    /// Skip the check that the unmodified sources pass.
    #[arg(long)]
    no_baseline: bool,
    /// Do not shorten the simulator's traces. The run is much faster, but does not report their lengths.
    #[arg(long)]
    no_traces: bool,
    /// Write the results as JSON; `-` is standard output, and the tables then go to standard error.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results as Markdown.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
}

/// How a mutant's bug is searched for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Explorers {
    /// Exhaustive checks of small worlds.
    Exhaustive,
    /// Long simulated runs with injected faults.
    Simulate,
    /// First exhaustive checks, then simulation.
    #[default]
    Both,
}

impl Explorers {
    /// Whether small worlds are explored exhaustively.
    const fn includes_search(self) -> bool {
        matches!(self, Self::Exhaustive | Self::Both)
    }

    /// Whether seeds are simulated.
    const fn includes_simulator(self) -> bool {
        matches!(self, Self::Simulate | Self::Both)
    }
}

#[derive(Debug, clap::Args)]
struct SimulateArgs {
    /// The protocols to simulate; all that have a simulation if none is named.
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,
    /// One seed, or a range of seeds without the last one.
    #[arg(long, value_name = "A..B", default_value = "0..1000", value_parser = simulate::seeds)]
    seeds: Range<u64>,
    /// The number of events under faults, for each seed. The events of the healing phase are extra.
    #[arg(long, value_name = "N", default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..))]
    events: u64,
    /// Run only shard K of N of the seeds. The trace hashes of all shares add up to the hash of all seeds.
    #[arg(long, value_name = "K/N", default_value = "1/1", value_parser = simulate::shard)]
    shard: (u64, u64),
    /// The number of worker threads; default: the number of processors.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    threads: Option<u16>,
    /// Also print faults, requests, coverage, and how many seeds reached each `sometimes` property.
    #[arg(short, long)]
    verbose: bool,
    /// Write the results as JSON; `-` is standard output, and the tables then go to standard error.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the shortened trace of each failing seed into this folder, as `PROTOCOL-seed-N.jsonl`.
    #[arg(long, value_name = "DIR")]
    trace: Option<PathBuf>,
    /// Stop at the first failing seed.
    #[arg(long)]
    fail_fast: bool,
    /// Only name the failing seeds. Shortening their traces can take minutes.
    #[arg(long, conflicts_with = "trace")]
    no_traces: bool,
    /// Violate a property on purpose in one seed of a hundred, to test that violations are reported.
    #[arg(long)]
    canary: bool,
}

#[derive(Debug, clap::Args)]
struct ListArgs {
    /// The protocols to list; all if none is named.
    #[arg(value_name = "PROTOCOL")]
    protocols: Vec<String>,
    /// The bounds to show.
    #[arg(long, value_enum, default_value_t = Bounds::Quick)]
    bounds: Bounds,
}

#[derive(Debug, clap::Args)]
struct ExploreArgs {
    /// The protocol.
    #[arg(value_name = "PROTOCOL")]
    protocol: String,
    /// The world; default: the protocol's first.
    #[arg(long, value_name = "NAME")]
    world: Option<String>,
    /// How large the world is.
    #[arg(long, value_enum, default_value_t = Bounds::Quick)]
    bounds: Bounds,
    /// The port on the loopback interface.
    #[arg(long, default_value_t = 3000)]
    port: u16,
}

/// Parses `NAME=N`, where `NAME` is a limit of [`world::Limits`].
fn limit(text: &str) -> Result<(String, u64), String> {
    let (name, most) = text.split_once('=').ok_or("expected NAME=N, as in crashes=2")?;
    let most = most.parse().map_err(|error| format!("`{most}` is not a number: {error}"))?;
    if world::Limits::default().set(name, most) {
        return Ok((name.to_owned(), most));
    }
    let all = world::Limits { wrong_starts: Some(0), ..world::Limits::default() };
    let known: Vec<&str> = all.to_bounds().into_keys().collect();
    Err(format!("there is no limit `{name}`; there are: {}", known.join(", ")))
}

/// Parses `--max-memory`. Fails on a system that does not report memory use, where the limit could not be
/// enforced.
fn memory_limit(text: &str) -> Result<u64, String> {
    crate::usage::resident_bytes()
        .ok_or("this system does not report memory use: use --max-states instead")?;
    text.parse().map_err(|error| format!("expected a whole number of gibibytes: {error}"))
}

/// [`Level`] as an option of the command line.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Bounds {
    /// All checks together within minutes.
    #[default]
    Quick,
    /// The large worlds as well, for a nightly run.
    Standard,
    /// As many states as fit into the memory of a workstation.
    Deep,
}

impl From<Bounds> for Level {
    fn from(bounds: Bounds) -> Self {
        match bounds {
            Bounds::Quick => Self::Quick,
            Bounds::Standard => Self::Standard,
            Bounds::Deep => Self::Deep,
        }
    }
}

impl Bounds {
    /// The option's value on the command line.
    const fn name(self) -> &'static str {
        match self {
            Self::Quick => "quick",
            Self::Standard => "standard",
            Self::Deep => "deep",
        }
    }
}

/// Runs the command line of this process for the protocols of `registry`.
pub fn main(registry: &Registry) -> ExitCode {
    let (mut out, mut err) = (std::io::stdout(), std::io::stderr());
    ExitCode::from(run(registry, std::env::args_os(), &mut Screen::terminal(&mut out, &mut err)))
}

/// Runs a command line and returns the exit status. `args` starts with the program's name; output goes to `screen`.
///
/// A step that never returns cannot be interrupted. So if a check was told to stop, for example by
/// `--timeout`, and then makes no progress for 5 s plus a tenth of its running time, this function writes the
/// results so far and **exits the process** with their exit status.
pub fn run(registry: &Registry, args: impl IntoIterator<Item = OsString>, screen: &mut Screen<'_>) -> u8 {
    let clap = Args::command().name("quorate-models").bin_name(registry.command);
    let args = match clap.try_get_matches_from(args).and_then(|matches| Args::from_arg_matches(&matches)) {
        Ok(args) => args,
        Err(error) if error.use_stderr() => {
            screen.print_error(error.render());
            return UNDECIDED;
        }
        Err(help_or_version) => {
            screen.print(help_or_version.render());
            return HOLDS;
        }
    };
    let check = || Command::Check(Box::new(CheckArgs { verbose: args.verbose, ..CheckArgs::default() }));
    let done = match args.command.unwrap_or_else(check) {
        Command::Check(args) => run::check(registry, &args, screen),
        Command::Mutants(args) => mutants::mutants(registry, &args, screen),
        Command::Reductions(args) => reductions::reductions(registry, &args, screen),
        Command::Simulate(args) => simulate::simulate(registry, &args, screen),
        Command::List(args) => list::list(registry, &args, screen),
        Command::Replay(args) => trace::replay(registry, &args, screen),
        Command::Minimise(args) => trace::minimise(registry, &args, screen),
        Command::Draw(args) => trace::draw(registry, &args, screen),
        Command::History(args) => history::history(&args, screen),
        Command::Explore(args) => run::explore(registry, &args, screen),
    };
    done.unwrap_or_else(|error| {
        screen.print_error(format_args!("error: {error}"));
        UNDECIDED
    })
}
