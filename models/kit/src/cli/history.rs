//! The `history` command: checks a recorded history of client calls for linearizability and weaker guarantees.

use std::fmt::Display;
use std::path::PathBuf;

use clap::ValueEnum;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::history::{
    BUDGET, Causality, Guarantee, HistoryOf, Kv, List, Lock, Queue, Register, Sequential, UnsupportedHistory,
    Verdict, causal, convergent, linearizable, sequential, session,
};
use crate::quiet::quietly;

use super::{HOLDS, Screen, UNDECIDED, VIOLATED};

mod events;
mod jepsen;
mod objects;
mod records;

use events::{Warnings, typed};
use objects::{Initialized, Text};

const FORMATS: &str = r#"Formats, in UTF-8 and recognised by their content. Events follow one another, or stand in one list:
  JSON         {"client":1,"at":0,"key":"x","call":{"write":5}}
               {"client":1,"at":9,"ok":"done"}    or "failed":true, or "unknown":true
  Jepsen EDN   {:process 1, :type :invoke, :f :write, :value 5}
  Jepsen JSON  {"process":1,"type":"invoke","f":"write","value":5}
  Jepsen log   INFO jepsen.util - 1 :invoke :write 5

Jepsen's events are ordered as in their file, and their times are line numbers. A call that ends with :fail had no
effect; one that ends with :info may take effect later. A read of nil found no value. A field :key or a value
[KEY VALUE] names the object. Events of the nemesis are skipped."#;

#[derive(Debug, clap::Args)]
#[command(after_help = FORMATS)]
pub(super) struct HistoryArgs {
    /// The history files, of at most 4 GiB. Each is checked by itself, unless --merge is given.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The files are parts of one history, for example one for each client. Their times must come from one clock.
    #[arg(long)]
    merge: bool,
    /// The value of every object before the first call, such as 0, abc or [1,2].
    #[arg(long, value_name = "VALUE", allow_negative_numbers = true)]
    initial: Option<String>,
    /// The type of the objects.
    #[arg(long, value_enum, default_value_t = Model::Register)]
    model: Model,
    /// The consistency guarantee to check. May be repeated.
    #[arg(long = "check", value_enum, value_name = "CHECK", default_values_t = [Consistency::Linearizable])]
    checks: Vec<Consistency>,
    /// Give up, undecided, after this many configurations of one object.
    #[arg(long, value_name = "N", default_value_t = BUDGET)]
    budget: u64,
    /// For convergence: reads called after this time are final. Default: those after the last update.
    #[arg(long, value_name = "TIME")]
    final_after: Option<u64>,
}

/// The type of the objects of a history.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Model {
    /// Read, write, compare-and-swap; null at first.
    #[default]
    Register,
    /// Get, set, del and incr, as the Redis protocol has them.
    Kv,
    /// Append a value, and read the whole list.
    List,
    /// Enqueue and dequeue.
    Queue,
    /// Acquire and release.
    Lock,
    /// Get, set and append to a string, as in Porcupine's key-value histories; empty at first.
    String,
}

/// A consistency guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Consistency {
    /// Every call takes effect at one moment between its call and its answer.
    Linearizable,
    /// All calls have one total order that respects the order of each client.
    Sequential,
    /// A client that sees a write also sees the writes before it (CC). Distinct values only.
    Causal,
    /// Causal, and unrelated writes have one order (CCv). Distinct values only.
    CausalConvergence,
    /// Read your writes, monotonic reads, monotonic writes, writes follow reads. Distinct values only.
    Session,
    /// After the last update, all clients read the same state, and no acknowledged update is lost.
    Convergence,
}

/// A value of a register, a list or a queue.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged, expecting = "a value must be a whole number or a string")]
enum Value {
    Number(i64),
    Text(Box<str>),
}

impl std::fmt::Debug for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Number(number) => write!(f, "{number}"),
            Self::Text(text) => write!(f, "{text:?}"),
        }
    }
}

/// The content of a register. An empty register is `None`, written as `null`.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
struct RegisterValue(Option<Value>);

impl std::fmt::Debug for RegisterValue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.0 {
            Some(value) => value.fmt(f),
            None => f.write_str("null"),
        }
    }
}

/// Runs `history`. Returns the exit status, or the reason why it could not run.
pub(super) fn history(args: &HistoryArgs, screen: &mut Screen<'_>) -> Result<u8, String> {
    match args.model {
        Model::Register => {
            let initial: RegisterValue = initial(args)?.unwrap_or_default();
            check_files(&|_| Register { initial: initial.clone() }, args, screen)
        }
        Model::Kv => check_files(&|_| Kv, args, screen),
        Model::List => check_files(&|_| List::<Value>::default(), args, screen),
        Model::Queue => check_files(&|_| Queue::<Value>::default(), args, screen),
        Model::Lock => check_files(&|_| Lock, args, screen),
        Model::String => check_files(&Text::of, args, screen),
    }
}

/// Parses `--initial` as the model's state. `None` if the option is missing or `null`.
fn initial<T: DeserializeOwned>(args: &HistoryArgs) -> Result<Option<T>, String> {
    let state = |value| match args.model {
        Model::Kv | Model::String => typed("--initial", &jepsen::text(&value)),
        _ => typed("--initial", &value),
    };
    args.initial.as_deref().map(records::value).filter(|value| !value.is_null()).map(state).transpose()
}

/// Reads and checks each file, or all of them as one history with `--merge`. `object` builds the sequential
/// specification for a history.
fn check_files<S>(
    object: &dyn Fn(&HistoryOf<S>) -> S,
    args: &HistoryArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String>
where
    S: Sequential<
            State: DeserializeOwned,
            Operation: DeserializeOwned + Display,
            Outcome: DeserializeOwned + Display,
        >,
{
    let initial: Option<S::State> = initial(args)?;
    let is_one = args.merge || args.files.len() == 1;
    let (mut status, mut warnings) = (HOLDS, Warnings::default());
    for files in args.files.chunks(if is_one { args.files.len() } else { 1 }) {
        let prefix = if is_one { String::new() } else { format!("{}: ", files[0].display()) };
        let checked = events::read(files, args, &mut warnings).and_then(|history| {
            let object = object(&history);
            let spec = Initialized { initial: initial.clone().unwrap_or_else(|| object.initial()), object };
            check_all(&spec, &history, &prefix, args, screen)
        });
        let checked = checked.inspect_err(|why| screen.print_error(format_args!("error: {why}")));
        status = worse(status, checked.unwrap_or(UNDECIDED));
    }
    if !warnings.ignored_fields.is_empty() {
        let fields = Vec::from_iter(warnings.ignored_fields).join(", ");
        screen.print_error(format_args!("warning: these fields were ignored: {fields}"));
    }
    if warnings.unordered {
        screen.print_error("warning: events are not in the order of their `time`; --merge orders them by it");
    }
    if !is_one {
        screen.print("Each file was checked by itself. If they are parts of one history, add --merge.");
    }
    Ok(status)
}

/// Prints the verdicts of one history, each after `prefix`. Returns the exit status.
fn check_all<S: Sequential<Operation: Display, Outcome: Display>>(
    spec: &S,
    history: &HistoryOf<S>,
    prefix: &str,
    args: &HistoryArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let has_success = history.calls().iter().any(|call| call.returned().is_some());
    let mut status = HOLDS;
    for check in &args.checks {
        for (name, verdict) in
            quietly(|| verdicts(spec, history, *check, args)).map_err(|why| format!("{prefix}{why}"))?
        {
            let (text, exit) = match &verdict {
                Verdict::Holds if !has_success => {
                    ("undecided: no call has succeeded, so any guarantee would hold".to_owned(), UNDECIDED)
                }
                Verdict::Holds => (format!("holds, {} calls", history.calls().len()), HOLDS),
                Verdict::Violated(violation) => {
                    (format!("violated\n{}", violation.explain(history)), VIOLATED)
                }
                Verdict::Undecided(why) => (format!("undecided: {}", why.explain(history)), UNDECIDED),
            };
            screen.print(format_args!("{prefix}{name}: {text}"));
            status = worse(status, exit);
        }
    }
    Ok(status)
}

/// Combines exit statuses: a violation outweighs an undecided check.
fn worse(one: u8, other: u8) -> u8 {
    if one == VIOLATED || other == VIOLATED { VIOLATED } else { one.max(other) }
}

/// Runs one consistency `check`, and returns its verdicts by name. There is one, except for `Session`, which
/// has one for each of its four guarantees.
fn verdicts<S: Sequential>(
    spec: &S,
    history: &HistoryOf<S>,
    check: Consistency,
    args: &HistoryArgs,
) -> Result<Vec<(&'static str, Verdict)>, String> {
    let unsuitable = |why: UnsupportedHistory| {
        format!("{why}; choose another --check, such as `linearizable`, or record distinct values")
    };
    Ok(match check {
        Consistency::Linearizable => vec![("linearizable", linearizable(spec, history, args.budget))],
        Consistency::Sequential => vec![("sequential", sequential(spec, history, args.budget))],
        Consistency::Causal => {
            vec![("causal", causal(spec, history, Causality::Weak).map_err(unsuitable)?)]
        }
        Consistency::CausalConvergence => {
            vec![("causal convergence", causal(spec, history, Causality::Convergent).map_err(unsuitable)?)]
        }
        Consistency::Session => {
            let one = |guarantee: Guarantee| Ok((guarantee.name(), session(spec, history, guarantee)?));
            Guarantee::ALL.into_iter().map(one).collect::<Result<_, _>>().map_err(unsuitable)?
        }
        Consistency::Convergence => {
            vec![("convergence", convergent(spec, history, args.final_after, args.budget))]
        }
    })
}
