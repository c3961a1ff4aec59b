//! Model checking of a [`StateMachine`] with its clients. Needs the feature
//! `state-machine`.
//!
//! You write a [`Model`]: clients, the resources that they write to, and properties. A world replaces Raft by one atomic log, so
//! the search is spent on your code. Within a [`Scope`] it explores every order of requests, replies, failures, crashes, clock
//! ticks, stale reads, snapshots and restored backups. The simulation runs the same model on three Raft replicas.
//!
//! ```
#![doc = include_str!("state_machine/tickets.rs")]
//! let scope = Scope::new(2).failures(1).crashes(1);
//! check(Buyers::default(), scope.clone()).assert_holds();
//!
//! // A restored backup forgets tickets, because `Counter` does not implement `index_jumped`.
//! let report = check(Buyers::default(), scope.restores(1));
//! assert_eq!(report.violation.unwrap().property, UNIQUE);
//! ```
//!
//! [`Protocol::model_world`] and [`Protocol::model_simulated`] add a model to a command line, and [`fuzz`] is its fuzz target.
//!
//! The types of a model are erased, so the checker and the replica are compiled once for all models.

// | file | concern |
// |---|---|
// | `model.rs`, `scope.rs` | what a user supplies |
// | `commands.rs`, `queries.rs` | the model of a list of commands; the answers of its replicas |
// | `upgrade.rs` | two releases of a state machine in one cluster |
// | `determinism.rs` | repeats transitions, and compares their results |
// | `erased.rs`, `typed.rs` | values of any type, and the only generic code |
// | `system.rs`, `log.rs` | a world: calls in flight and clocks; the state, its snapshots and backups |
// | `cluster.rs`, `hosted.rs` | a simulation: the node of all clients, and the state inside a replica |
// | `spec.rs`, `simulation.rs` | both as one `Spec` |

mod cluster;
mod commands;
mod determinism;
mod erased;
mod hosted;
mod log;
mod model;
mod queries;
mod scope;
mod simulation;
mod spec;
mod system;
mod typed;
mod upgrade;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use quorate::replicated::StateMachine;

use crate::check::{Check as _, Kind, Level, Progress, PropertyReport, Protocol, Report, RunOptions};
use crate::counterexample::Counterexample;
use crate::explore::{self, WorldCheck};
use crate::fuzz::Outcome;
use crate::simulate::Rng;
use crate::world::Rules;

pub use crate::encoding_properties::{SNAPSHOTS_PRESERVE_BEHAVIOUR, VALUES_READ_BACK};
pub use erased::Value;
pub use model::{Client, Entry, Model, Property, Reply, View};
pub use scope::Scope;
use spec::{LIMITS, ModelSpec};
use typed::{Definition, define, sample};
pub use upgrade::assert_upgrade_holds;

/// Property of simulations: all replicas compute the same responses, pages, deadlines and digests.
pub const REPLICAS_AGREE: &str = "replicas agree, and none halts";
/// Property: equal states and inputs give equal states and responses. A clock, a random number or the order of a `HashMap`
/// violates it, and would make replicas diverge.
pub const DETERMINISTIC: &str = "the state machine is deterministic";
/// A `sometimes` property that [`check`] adds, so that a model whose clients never reach the state machine
/// fails as vacuous.
const SERVED: &str = "a call reaches the service";

/// Explores every state of `model` within `scope`. If the report holds, prints the properties, the bounds and the number of states.
///
/// Every transition is computed twice, to check that it is [deterministic](DETERMINISTIC). The first 16,384 are repeated 16 times a
/// second later, so a check that holds takes at least that second. A clock that counts minutes or days is not found.
///
/// # Panics
/// If the model has more than 32 `always` and `sometimes` properties, or [`Scope::goals`] names none of them.
#[must_use]
pub fn check<M: Model>(model: M, scope: Scope) -> Report {
    explore_all(&ModelSpec::world(define(model, scope)), builtin_search).summarised()
}

/// Checks a state machine without a model of its clients: determinism, snapshots, caches, and the encodings
/// of commands and responses. In a test, call [`assert_commands_and_queries_hold`], which also draws a
/// violation.
///
/// It applies each prefix of `commands` to `empty`, followed by any two commands of the list. A snapshot may be restored between any
/// two of them, and a second of log time may pass. After each command, copies of the state also advance to their next three
/// deadlines. The restored state must have the hash of the original, so leave caches out of `Hash`.
///
/// A replica that has restored a snapshot must also answer each of `queries` as the original does: right
/// after the restoration, after the next command, and at the next three deadlines. That covers the fields
/// that `Hash` omits, such as a cache or an index. It does not check whether an answer is right: that needs a
/// [`Model`].
///
/// It runs at the `VERSION` of the state machine; [`assert_upgrade_holds`] checks the earlier ones. It fails
/// if `version_of` a command exceeds `VERSION`, because no cluster would apply that command. It also fails if
/// no command changes the state, or if no command changes an answer, unless `Answer` is `()`.
#[must_use]
pub fn check_commands<S>(
    empty: S,
    commands: impl IntoIterator<Item = S::Command>,
    queries: impl IntoIterator<Item = S::Query>,
) -> Report
where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    let definition = commands::definition(empty, Vec::from_iter(commands), Vec::from_iter(queries));
    explore_all(&ModelSpec::world(definition), builtin_search).summarised()
}

/// Fails a test unless [`check_commands`] holds.
///
/// # Panics
/// If a property is violated, or no command changes the state or an answer. For a violation, the message has
/// a shortest trace in words, the state at its end, and the path of a drawing in the temporary directory. If
/// answers differ, it has the query and both answers.
#[track_caller]
pub fn assert_commands_and_queries_hold<S>(
    empty: S,
    commands: impl IntoIterator<Item = S::Command>,
    queries: impl IntoIterator<Item = S::Query>,
) where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    let definition = commands::definition(empty, Vec::from_iter(commands), Vec::from_iter(queries));
    assert_model(definition, builtin_search);
}

/// As [`assert_commands_and_queries_hold`], with [`stateright`] as the engine.
///
/// # Panics
/// As [`assert_commands_and_queries_hold`].
#[track_caller]
pub fn assert_commands_and_queries_hold_with_stateright<S>(
    empty: S,
    commands: impl IntoIterator<Item = S::Command>,
    queries: impl IntoIterator<Item = S::Query>,
) where
    S: StateMachine<Command: Value, Response: Value, Query: Value, Answer: Value> + Value,
{
    let definition = commands::definition(empty, Vec::from_iter(commands), Vec::from_iter(queries));
    assert_model(definition, stateright_search);
}

#[track_caller]
fn assert_model(definition: Definition, engine: fn(ModelSpec) -> Report) {
    let spec = ModelSpec::world(definition);
    let report = explore_all(&spec, engine);
    crate::assertion::assert_holds(&report, Some(&Rules::new(spec, LIMITS)));
    report.print_summary();
}

fn builtin_search(spec: ModelSpec) -> Report {
    let rules = Arc::new(Rules::new(spec, LIMITS));
    Progress::printed(|progress| explore::run_quietly(rules, &RunOptions::default(), progress))
}

fn stateright_search(spec: ModelSpec) -> Report {
    let world = WorldCheck::new("", "", "", move |_| (spec.clone(), LIMITS));
    let Some(world) = world.on_stateright() else { unreachable!("stateright explores every safety world") };
    Progress::printed(|progress| world.run(Level::Quick, &RunOptions::default(), progress))
}

fn explore_all(spec: &ModelSpec, engine: fn(ModelSpec) -> Report) -> Report {
    let search = || engine(spec.clone());
    let Definition { determinism, code, has_served, .. } = &*spec.definition;
    determinism.retain();
    let mut report = search();
    // If repeating the saved transitions reveals nondeterminism, search again. The offending transitions are
    // now marked, so the second search reports a violation with a shortest trace to one of them.
    if report.violation.is_none() && !determinism.repeat_retained(*code) {
        report = search();
        // The state machine is nondeterministic, so the second search may never reach those transitions. Fail
        // the property anyway.
        for property in report.properties.iter_mut().filter(|property| property.name == DETERMINISTIC) {
            property.holds = false;
        }
    }
    let holds = has_served.load(Ordering::Relaxed);
    // Put `SERVED` first, because the verdict names the first property that fails. If no call reached the
    // service, that is also why the other `sometimes` properties were not reached.
    report
        .properties
        .insert(0, PropertyReport { name: SERVED, kind: Kind::Sometimes, holds, premise_met: None });
    report
}

/// The fuzz target of a model. Two bytes seed [`Model::sampled`], and the others choose what happens.
///
/// # Errors
/// The violated property, with a short trace.
pub fn fuzz<M: Model>(bytes: &[u8]) -> Outcome {
    walk(sample::<M>, bytes)
}

fn walk(sample: fn(u64) -> Definition, bytes: &[u8]) -> Outcome {
    let Some((seed, bytes)) = bytes.split_first_chunk() else { return Ok(0) };
    let mut definition = sample(u16::from_le_bytes(*seed).into());
    definition.scope.lift_bounds();
    crate::fuzz::world_from_bytes(bytes, LIMITS, |_| Ok(ModelSpec::world(definition)))
}

/// The worlds and the simulation of a [`Model`].
impl Protocol {
    /// As [`world`](Self::world), for a model. The option `--limit` does not change its scope.
    #[must_use]
    pub fn model_world<M: Model>(
        self,
        name: &'static str,
        varies: &'static str,
        setup: fn(Level) -> (M, Scope),
    ) -> Self {
        self.with_model(name, varies, Level::Quick, None, erase(setup))
    }

    /// As [`standard`](Self::standard), for a model.
    #[must_use]
    pub fn model_standard<M: Model>(
        self,
        name: &'static str,
        varies: &'static str,
        setup: fn(Level) -> (M, Scope),
    ) -> Self {
        self.with_model(name, varies, Level::Standard, None, erase(setup))
    }

    /// As [`counterexample`](Self::counterexample), for a model.
    #[must_use]
    pub fn model_counterexample<M: Model>(
        self,
        name: &'static str,
        varies: &'static str,
        violates: &'static str,
        setup: fn(Level) -> (M, Scope),
    ) -> Self {
        self.with_model(name, varies, Level::Quick, Some(violates), erase(setup))
    }

    /// Adds the deterministic simulation of [`Model::sampled`] on three Raft replicas, which crash, compact their logs and are
    /// partitioned. It restores no backups, and the pages of an archive travel inside the snapshots.
    #[must_use]
    pub fn model_simulated<M: Model>(self) -> Self {
        let draw = |rng: &mut Rng| ModelSpec::cluster(sample::<M>, rng.below(u64::MAX));
        Self { simulation: Some(simulation::on_raft(self.name, draw, sample::<M>)), ..self }
    }

    fn with_model(
        self,
        name: &'static str,
        varies: &'static str,
        from: Level,
        violates: Option<&'static str>,
        setup: Setup,
    ) -> Self {
        let setup = move |level| (ModelSpec::world(setup(level)), LIMITS);
        let check = WorldCheck::new(self.name, name, varies, setup).from_level(from);
        match violates {
            Some(property) => self.check(Counterexample::new(Box::new(check), property)),
            None => self.check(check),
        }
    }
}

type Setup = Box<dyn Fn(Level) -> Definition + Send + Sync>;

fn erase<M: Model>(setup: fn(Level) -> (M, Scope)) -> Setup {
    Box::new(move |level| {
        let (model, scope) = setup(level);
        define(model, scope)
    })
}
