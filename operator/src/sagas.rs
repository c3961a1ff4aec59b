//! The commands for a node of [sagas](quorate::driver::sagas).

mod node;
mod recover;

use std::io::{self, Write};
use std::path::PathBuf;

use quorate::driver::sagas::{Filter, Resolution, Sagas, Setup};
use quorate::driver::{StartError, StoreError};

use crate::error::cannot;
use crate::node::{explain_start, log_opening};
use crate::output::log;
use crate::signals::stop_sagas_on_signals;
use crate::{
    Error, Init, Members, Mounted, NodeArgs, NodeOptions, Run, Status, ask_node, exit_on_early_signals,
};
use node::{SagaRequest, SagaView};

pub use recover::RecoverSagas;

/// The most sagas that a running node lists by default.
const DEFAULT_LIMIT: usize = 100;

/// All operator commands for sagas, for `#[command(flatten)]`. To run a node, add [`Run`], and call [`Run::start_sagas`].
///
/// Their names collide with those of [`Command`](crate::Command). Beside that, use [`ColocatedCommand`](crate::ColocatedCommand).
#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
#[allow(missing_docs, reason = "a comment on a variant would replace the help text of its command")]
pub enum SagaCommand<N: NodeOptions = NodeArgs> {
    Init(Init<N>),
    Status(Status),
    Members(Members),
    Sagas(SagaAdmin),
    #[cfg(feature = "tls")]
    Secret(crate::Secret),
    #[cfg(feature = "tls")]
    Certificates(crate::Certificates),
    Recover(RecoverSagas<N>),
}

impl<N: NodeOptions> SagaCommand<N> {
    /// Runs the command. `setup` is the one that the program passes to [`Run::start_sagas`].
    ///
    /// # Errors
    /// Those of the command. Return them from `main`, which prints them and exits with a failure.
    pub fn run(&self, setup: Setup) -> Result<(), Error> {
        match self {
            Self::Init(init) => init.run_for_sagas(setup),
            Self::Status(status) => status.run(),
            Self::Members(members) => members.run(),
            Self::Sagas(sagas) => sagas.run_with(&setup),
            Self::Recover(recover) => recover.run(setup),
            #[cfg(feature = "tls")]
            Self::Secret(secret) => secret.run(),
            #[cfg(feature = "tls")]
            Self::Certificates(certificates) => certificates.run(),
        }
    }
}

impl<N: NodeOptions> Init<N> {
    pub(crate) fn run_for_sagas(&self, setup: Setup) -> Result<(), Error> {
        self.create(|node, directory| setup.replicated_as(node).create(directory))
    }
}

impl<N: NodeOptions> Run<N> {
    /// As [`start`](Self::start), for sagas. `setup` has the definitions and limits, and is [replicated](Setup::replicated_as) as
    /// the options describe. Then serve your clients on other threads, and call [`Mounted::join`].
    ///
    /// # Errors
    /// The options are invalid, the store cannot be opened, or a port is in use.
    pub fn start_sagas(&self, mut setup: Setup) -> Result<Mounted<Sagas>, Error> {
        exit_on_early_signals()?;
        let directory = self.node.directory();
        let node = self.node.setup()?;
        if node.config.max_disk_bytes != u64::MAX {
            let problem =
                "--max-disk-bytes is set, but sagas have no quota: limit max_sagas and max_archive_bytes";
            return Err(Error::Invalid(problem.to_owned()));
        }
        if node.config.max_version != u32::MAX {
            let problem = "--stay-at-version is set, but each saga has its own version: use --stay-at-level";
            return Err(Error::Invalid(problem.to_owned()));
        }
        // `--request-timeout` sets the node's `request_timeout`, and a long `--election-timeout` raises it.
        // Saga requests follow it, unless the program has set its own value. Both defaults are equal.
        if setup.request_timeout == Setup::new().request_timeout {
            setup.request_timeout = node.config.request_timeout;
        }
        let me = node.options.identity.node;
        log_opening::<Sagas>(me, directory);
        let sagas = setup
            .replicated_as(node)
            .start(directory)
            .map_err(|error| explain_start(error, me, directory))?;
        let mounted = Mounted::new(&sagas, directory, &self.monitoring)?;
        stop_sagas_on_signals(sagas)?;
        Ok(mounted)
    }
}

/// Lists, shows, retries, resolves, cancels, gives up and releases sagas, through any running node.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args)]
pub struct SagaAdmin {
    /// The directory of a running node, or for `list` of a stopped one. It is required.
    #[arg(long, global = true)]
    dir: Option<PathBuf>,
    /// Prints one JSON object for each saga.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, clap::Subcommand)]
enum Action {
    /// Lists the sagas that have not ended, oldest first. If the node is stopped, it reads them from its store, and prints JSON.
    List {
        /// Only those that need an operator: stuck, paused or held ones.
        #[arg(long, conflicts_with = "all")]
        stuck: bool,
        /// Also the ended ones that are still retained.
        #[arg(long)]
        all: bool,
        /// Begins after the saga with this number.
        #[arg(long, value_name = "NUMBER", default_value_t = 0)]
        after: u64,
        /// The most sagas to list. By default 100, and all those of a stopped node.
        #[arg(long)]
        limit: Option<usize>,
    },
    /// Shows each step of a saga, with its calls and its last error.
    Show {
        /// The key under which the saga was started.
        key: String,
    },
    /// Gives stuck steps all their attempts again. It also continues a saga that an unreadable value has paused.
    Retry {
        /// The key of the saga.
        key: String,
        /// The step. By default, each one that is stuck.
        step: Option<String>,
    },
    /// Records what the other system knows about a stuck step, or about any step of a held saga. The step is not called again.
    #[command(group = clap::ArgGroup::new("finding").required(true))]
    Resolve {
        /// The key of the saga.
        key: String,
        /// The step.
        step: String,
        /// The step has happened. The saga continues.
        #[arg(long, group = "finding")]
        done: bool,
        /// The result of the step that is done, unless it returns `()`.
        #[arg(long, value_name = "JSON", allow_negative_numbers = true, conflicts_with_all = ["without_effect", "undone"])]
        result: Option<String>,
        /// The pivot has no effect, and never will have one. The saga is compensated.
        #[arg(long, group = "finding")]
        without_effect: bool,
        /// The compensation was done by hand.
        #[arg(long, group = "finding")]
        undone: bool,
    },
    /// Compensates a saga, unless its pivot has been called.
    Cancel {
        /// The key of the saga.
        key: String,
        /// Records that a held saga had turned to its compensation. It stays held.
        #[arg(long)]
        held: bool,
    },
    /// Gives up a stuck or polling step for good. Effects may remain, which `show` names once the saga has ended.
    GiveUp {
        /// The key of the saga.
        key: String,
        /// The stuck or polling step. For a paused or held saga any step will do, and nothing is compensated.
        step: String,
    },
    /// Lets a saga and its children continue after `recover`. First record what the other systems have done for them.
    Release {
        /// The key of the saga.
        key: String,
    },
    /// Stops holding new sagas after `recover`. First start every saga that the old cluster may have run.
    LiftHold,
}

impl SagaAdmin {
    /// Runs the command.
    ///
    /// # Errors
    /// The node does not answer or reaches no leader, or the saga refuses the request.
    pub fn run(&self) -> Result<(), Error> {
        self.run_with(&Setup::new())
    }

    pub(crate) fn run_with(&self, setup: &Setup) -> Result<(), Error> {
        let request = match self.action.clone() {
            Action::List { stuck, all, after, limit } => {
                let unless_stuck = if all { Filter::All } else { Filter::Open };
                return self.list(
                    setup,
                    if stuck { Filter::NeedsOperator } else { unless_stuck },
                    after,
                    limit,
                );
            }
            Action::Resolve { key, step, done: true, result, .. } => {
                SagaRequest::Complete { key, step, result: result.unwrap_or_else(|| "null".to_owned()) }
            }
            Action::Resolve { key, step, without_effect: true, .. } => {
                SagaRequest::Resolve { key, step, resolution: Resolution::WithoutEffect }
            }
            Action::Resolve { key, step, .. } => {
                SagaRequest::Resolve { key, step, resolution: Resolution::Succeeded }
            }
            Action::Show { key } => SagaRequest::Show { key },
            Action::Retry { key, step } => SagaRequest::Retry { key, step },
            Action::Cancel { key, held: false } => SagaRequest::Cancel { key },
            Action::Cancel { key, held: true } => SagaRequest::CancelHeld { key },
            Action::Release { key } => SagaRequest::Release { key },
            Action::LiftHold => {
                self.ask(&SagaRequest::LiftHold)?;
                log("new sagas run again. Those that are held stay held: see `sagas list --stuck`");
                return Ok(());
            }
            Action::GiveUp { key, step } => SagaRequest::GiveUp { key, step },
        };
        self.ask(&request)?.iter().try_for_each(|saga| print(saga, self.form(with_steps)))
    }

    fn list(&self, setup: &Setup, filter: Filter, after: u64, limit: Option<usize>) -> Result<(), Error> {
        let ask = |after| self.ask(&SagaRequest::List { filter, after });
        let mut first = match ask(after) {
            Err(Error::NotRunning(directory)) => return list_stored(setup, directory, filter, after, limit),
            first => Some(first),
        };
        let next_page = |after| first.take().unwrap_or_else(|| ask(after));
        print_pages(next_page, after, limit.unwrap_or(DEFAULT_LIMIT), self.form(headline))
    }

    fn ask(&self, request: &SagaRequest) -> Result<Vec<SagaView>, Error> {
        ask_node::<Sagas>(crate::members::required(self.dir.as_ref())?, request)
    }

    fn form(&self, for_people: fn(&SagaView) -> String) -> Form {
        if self.json { Form::Json } else { Form::Text(for_people) }
    }
}

#[derive(Clone, Copy)]
enum Form {
    Json,
    Text(fn(&SagaView) -> String),
}

fn list_stored(
    setup: &Setup,
    directory: PathBuf,
    filter: Filter,
    after: u64,
    limit: Option<usize>,
) -> Result<(), Error> {
    let reports = match setup.list_stored(&directory, filter) {
        // There is no store, so `--dir` is wrong, or the store is locked by a node that is starting and does
        // not answer yet. `NotRunning` explains both.
        Err(StartError::Store(StoreError::Missing { .. } | StoreError::Locked { .. })) => {
            return Err(Error::NotRunning(directory));
        }
        reports => reports.map_err(Error::Start)?,
    };
    log(format_args!(
        "no node runs in {}, so this list is read from its store. A replica may lag, and may hold entries that never \
         committed: ask the other systems by the call keys before you act",
        directory.display()
    ));
    let mut reports = reports.iter();
    let next_page =
        |after| Ok(Vec::from_iter(reports.find(|report| report.id().0 > after).map(SagaView::new)));
    print_pages(next_page, after, limit.unwrap_or(usize::MAX), Form::Json)
}

fn print_pages(
    mut next_page: impl FnMut(u64) -> Result<Vec<SagaView>, Error>,
    mut after: u64,
    limit: usize,
    form: Form,
) -> Result<(), Error> {
    let mut listed = 0;
    loop {
        let page = next_page(after)?;
        if page.is_empty() {
            return Ok(());
        }
        for saga in &page {
            if listed == limit {
                log(format_args!("there are more: continue with --after {after}, or raise --limit"));
                return Ok(());
            }
            match print(saga, form) {
                // The output is piped into something like `head`, which has exited. That is not an error.
                Err(Error::Io(_, error)) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
                printed => printed?,
            }
            after = saga.id;
            listed += 1;
        }
    }
}

fn print(saga: &SagaView, form: Form) -> Result<(), Error> {
    let write = || {
        let text = match form {
            Form::Json => serde_json::to_string(saga)?,
            Form::Text(for_people) => for_people(saga),
        };
        writeln!(io::stdout(), "{text}")
    };
    write().map_err(cannot("print the saga"))
}

fn headline(saga: &SagaView) -> String {
    format!("{} {}", saga.id, saga.summary)
}

fn with_steps(saga: &SagaView) -> String {
    let width = saga.steps.iter().map(|step| step.name.len()).max().unwrap_or(0);
    let mut lines = vec![headline(saga)];
    for step in &saga.steps {
        let status = format!("{:?}", step.status);
        // The error text comes from another system, so print it with `{:?}` to escape any control characters.
        let error =
            step.last_error.as_ref().map(|error| format!(", last error {error:?}")).unwrap_or_default();
        lines.push(format!("  {:<width$}  {status:<12}  calls {}{error}", step.name, step.calls));
    }
    lines.extend(
        saga.stuck_calls.iter().map(|(step, key)| format!("{step} is stuck under the call key {key}")),
    );
    lines.join("\n")
}
