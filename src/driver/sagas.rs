//! Durable sagas of your own functions (durable execution, workflows): in one directory, or replicated with Raft.
//!
//! # Start here
//! 1. Define a [`Saga`] from your functions. Each receives a [`Step`], and returns its result or a [`Failure`].
//! 2. Register it with [`Setup::with`], and call [`Setup::open`]. A deployment calls [`Setup::create`] once, and then [`Setup::start`].
//! 3. Call [`Sagas::run`] with a key of your own, such as an order number. The [`Report`] has the outcome.
//!
//! [`docs/guides/sagas.md`] is the guide. The model-checked [`Engine`](crate::saga::workflow) makes every decision and states the promises.
//! This module only calls your functions.
//!
//! | later, to | use |
//! |---|---|
//! | set the timeout and the retries of a step | [`Policy`] |
//! | start a child saga | [`Saga::child`] |
//! | poll another system | [`Failure::not_yet`], [`Sagas::wake`] |
//! | find and resolve stuck sagas | [`Sagas::list`], [`Filter`], [`StepReport`], [`Resolution`] |
//! | recover a cluster from its last disk (experimental) | `Setup::recover`, [`Status::Held`] |
//! | monitor a node | [`SagaStatistics`], [`StepStatistics`] |
//!
//! # Example
//! ```
//! use quorate::driver::sagas::{Failure, Saga, Setup, Status, Step};
//!
//! fn reserve(step: Step<u32>) -> Result<String, Failure> {
//!     Ok(format!("{} lamps under {}", step.input, step.call_key()))
//! }
//! fn release(_: Step<u32>, reservation: Option<String>) -> Result<(), Failure> {
//!     Ok(println!("released {reservation:?}"))
//! }
//! fn charge(_: Step<u32>) -> Result<u64, Failure> {
//!     Err(Failure::refused("the card has expired"))
//! }
//!
//! let order = Saga::new("order").blocking_step("reserve", reserve, release).blocking_pivot("charge", charge);
//! # let directory = tempfile::tempdir()?;
//! let sagas = Setup::new().with(&order).open(&directory)?;
//! let report = sagas.run(&order, "order-17", &2).wait()?;
//! assert_eq!((report.status(), report.error("charge")), (Status::Compensated, Some("the card has expired")));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Duties of your functions
//! - **Deduplicate by [`Step::call_key`].** A function is called again after a failure, a timeout or a crash.
//! - **A compensation that receives no result must make the other system reject [`Step::step_key`]
//!   from then on.** The step's request may still be in flight, or running on a deposed leader, and could
//!   take effect after the compensation. Within one process, no two calls for a key overlap.
//!
#![cfg_attr(feature = "manual", doc = "[`docs/guides/sagas.md`]: crate::manual::sagas")]

// | file | concern |
// |---|---|
// | `definition.rs` | builds a saga from functions, and erases their types |
// | `step.rs` | what a function receives and returns |
// | `report.rs`, `error.rs` | what a caller receives |
// | `setup.rs` | the configuration; opens the store, and starts the node |
// | `replica.rs` | configures and starts a replicated store, and handles the notices of its replica |
// | `encoded.rs`, `json.rs` | encodes the inputs, signals and results in requests |
// | `statistics.rs`, `failures.rs` | metrics, and the first error of a step |
// | `stopped.rs` | reads the store of a stopped node |
// | `recovery.rs` | founds a new cluster from a surviving store, and releases its held sagas |
// | `router.rs` | passes notices to the callers and the workers |
// | `workers.rs` | runs functions on threads or on tokio |

mod definition;
mod encoded;
mod error;
mod event;
mod failures;
#[cfg(feature = "saga-json")]
mod json;
mod recovery;
mod replica;
mod report;
mod router;
mod setup;
mod statistics;
mod step;
mod stopped;
mod workers;

use core::any::{TypeId, type_name};
use core::fmt;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::driver::adapter::reply::Promise;
use crate::driver::adapter::running::{RunningNode, forward_lifecycle};
use crate::driver::event_loop::error::NodeError;
use crate::driver::event_loop::health::NodeHealth;
use crate::driver::runtime::monitor::block_on;
use crate::id::RequestId;
use crate::saga::SagaId;
use crate::saga::workflow::{Command, Remedy, Request, WallTime};

#[doc(inline)]
pub use crate::internal::gateway::RecoveredSagas;
pub use crate::saga::workflow::{Filter, Refusal, Status};
pub use crate::saga::{Cause, Policy, Resolution};
pub use crate::time::Delay;
pub use definition::Saga;
pub use error::Error;
pub use event::Event;
pub use failures::StepStatistics;
pub use report::{Report, StepReport, StepStatus};
pub use setup::Setup;
pub use statistics::SagaStatistics;
pub use step::{Failure, Step};

use encoded::{Encoded, Fallback};
use router::{Expect, Requests, Role, Sent};
use setup::Running;
use workers::Workers;

/// The future result of a request to [`Sagas`]: `.await` it, or block with `.wait()`.
pub type Reply<T> = crate::driver::adapter::reply::ReplyFuture<T, Error>;

/// An input, a result or a signal. Implemented for every type that serde can write and read.
pub trait Value: Serialize + DeserializeOwned + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Value for T {}

/// The handle of a running store of sagas. Clones share it, and dropping the last one stops the node.
///
/// Each method submits its request at once. Replies report only what is durable. After any [`Error`], a request may be repeated.
#[derive(Clone)]
pub struct Sagas(Arc<Node>, #[allow(dead_code, reason = "it acts when it is dropped")] Option<Arc<Owner>>);

/// Stops the node when the last handle that shares it is dropped. The handles from [`Step::sagas`] have no
/// `Owner`, so a step does not keep its node running.
struct Owner {
    node: Arc<Node>,
}

struct Node {
    cluster: super::service::ClusterHandle<Event>,
    running: Running,
    requests: Arc<Requests>,
    workers: Arc<Workers>,
    /// How long a graceful stop waits for running steps.
    drain_time: core::time::Duration,
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.node.shutdown();
    }
}

impl Node {
    /// Wraps the started node in its first handle. Step functions need the node for `Step::sagas`, so they
    /// can begin to run only now.
    fn into_handle(self) -> Sagas {
        let node = Arc::new(self);
        node.workers.attach(Arc::downgrade(&node));
        let owner = Arc::new(Owner { node: Arc::clone(&node) });
        Sagas(node, Some(owner))
    }

    /// Begins a graceful stop. We take a `Ticket`, which keeps the event loop running, and hold it until the
    /// engine reports that its running calls have finished.
    fn shutdown(&self) {
        let drain = self.running.drain();
        if let Some(ticket) = drain.accept() {
            self.requests.close(ticket);
            self.workers.begin_drain();
            if self
                .running
                .stop(stamped(&self.workers.runtime, Command::DrainWithin(self.drain_time)))
                .is_err()
            {
                self.requests.end_drain();
            }
        }
        drain.begin();
    }

    /// Creates the reply for a write. A graceful stop waits for the write. If the caller has dropped the
    /// reply and so would never see an error, the stop reports the write in case it may have been lost.
    fn reported(&self) -> (Promise<Report, Error>, Reply<Report>) {
        let is_lost = |error: &Error| {
            matches!(error, Error::Unknown | Error::Busy | Error::Stopped | Error::NotLeader { .. })
        };
        self.running.drain().accept().map_or_else(Reply::new, |ticket| Reply::reported(ticket, is_lost))
    }
}

impl fmt::Debug for Sagas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sagas").finish_non_exhaustive()
    }
}

impl Sagas {
    /// Starts `saga` under `key`, such as an order number, and replies once that is durable.
    ///
    /// Until the [retention](crate::saga::workflow::Config::retention) after its end has passed, the key names this saga. Starting
    /// it again with an equal input returns it, even from a later version. Any other start fails with [`Error::KeyInUse`].
    ///
    /// Inputs are compared by `PartialEq`, because equal values may have different bytes, as two hash maps do.
    pub fn start<I: Value + PartialEq>(&self, saga: &Saga<I>, key: &str, input: &I) -> Reply<Report> {
        self.begin(saga, key, input, Role::Input(are_equal::<I>), false)
    }

    /// As [`start`](Self::start), without comparing inputs. If the key names a saga of this definition, the reply has that saga,
    /// whatever its input is.
    pub fn start_or_get<I: Value>(&self, saga: &Saga<I>, key: &str, input: &I) -> Reply<Report> {
        self.begin(saga, key, input, Role::Input(|_, _| true), false)
    }

    /// [Starts](Self::start) a saga, and [waits](Self::wait) for its end.
    pub fn run<I: Value + PartialEq>(&self, saga: &Saga<I>, key: &str, input: &I) -> Reply<Report> {
        self.begin(saga, key, input, Role::Input(are_equal::<I>), true)
    }

    fn begin<I: Value>(
        &self,
        saga: &Saga<I>,
        key: &str,
        input: &I,
        role: Role,
        awaits: bool,
    ) -> Reply<Report> {
        let (name, version, catalog) =
            (Arc::clone(&saga.defined.name), saga.defined.version, &self.0.requests.catalog);
        let is_it = |other: &&definition::Defined| other.name == name && other.version == version;
        if catalog.definitions.iter().find(is_it).is_some_and(|other| other.input != TypeId::of::<I>()) {
            return Reply::failed(Error::WrongType { name: name.to_string(), found: type_name::<I>() });
        }
        let items = saga.items(input);
        let input = match Encoded::new(catalog, input) {
            Ok(input) => input,
            Err(error) => return Reply::failed(error),
        };
        // A graceful stop waits for `reported` replies. It must not wait for a whole saga to end, so use a
        // plain reply if the caller awaits that.
        let (promise, reply) = if awaits { Reply::new() } else { self.0.reported() };
        let sent = Some(Sent {
            name: Arc::clone(&name),
            found: type_name::<I>(),
            bytes: Arc::clone(&input.bytes),
            role,
        });
        self.submit_with(Expect::Saga { promise, awaits, sent }, |id| {
            input.commands(|input| {
                Command::start(id, key.into(), Arc::clone(&name), version, input, items.clone())
            })
        });
        reply
    }

    /// Waits until the saga has ended. Fails with [`Error::NeedsOperator`] if it is or becomes stuck or paused. For a
    /// [held](Status::Held) saga it keeps waiting, because that saga will run after its release.
    pub fn wait(&self, key: &str) -> Reply<Report> {
        self.ask(true, |id| Command::Get { id, key: key.into() })
    }

    /// Reports how far the saga is.
    pub fn get(&self, key: &str) -> Reply<Report> {
        self.ask(false, |id| Command::Get { id, key: key.into() })
    }

    /// Lists up to `limit` sagas in the order of their start. `after` is the [id](Report::id) of the last one of the previous
    /// page.
    pub fn list(&self, filter: Filter, after: Option<SagaId>, limit: usize) -> Reply<Vec<Report>> {
        let (promise, reply) = Reply::new();
        self.submit(Expect::List(promise), |id| Command::List {
            id,
            filter,
            after: after.unwrap_or_default(),
            limit,
        });
        reply
    }

    /// Starts the compensation, unless the saga has reached its pivot. A running step is awaited, then compensated.
    ///
    /// A pivot that still waits for its turn has not been called, so its saga can be cancelled, and its deadline applies.
    pub fn cancel(&self, key: &str) -> Reply<Report> {
        self.change(|id| Command::Cancel { id, key: key.into() })
    }

    /// Delivers the [signal](Saga::signal) `name`, before or while the saga waits for it. The first signal wins, unless the
    /// deadline has passed. Repeating it with an equal value succeeds, unless its step was [skipped](Saga::only_if) meanwhile.
    pub fn signal<T: Value + PartialEq>(&self, key: &str, name: &str, value: &T) -> Reply<Report> {
        let unfit = self.0.requests.catalog.unfit::<T>(name);
        self.send_result(name, value, Role::Signal(are_equal::<T>), |id, value| Command::Signal {
            id,
            key: key.into(),
            step: name.into(),
            value,
            unfit: unfit.clone(),
        })
    }

    /// Ends the pause of a step, or of its compensation, that has answered [`Failure::not_yet`]. Name an item as `ship[2]`.
    ///
    /// A wake carries no value: first store what the step waits for, and then wake it. If the function is running and answers "not yet",
    /// it is called again at once. In any other state, such as the backoff after an error, a wake succeeds and changes nothing.
    ///
    /// A wake that fails only delays the step until the end of its pause.
    pub fn wake(&self, key: &str, step: &str) -> Reply<Report> {
        self.ask(false, |id| Command::wake(id, key.into(), step))
    }

    /// Resolves a stuck step. [`Resolution::Succeeded`] is for a compensation that was done by hand; a step needs a result, so
    /// use [`complete`](Self::complete) for it.
    #[warn(clippy::wildcard_enum_match_arm)]
    pub fn resolve(&self, key: &str, step: &str, resolution: Resolution) -> Reply<Report> {
        let remedy = match resolution {
            Resolution::Retry => Remedy::Retry,
            Resolution::Succeeded => Remedy::Undone,
            Resolution::WithoutEffect => Remedy::WithoutEffect,
            _ => crate::driver::adapter::unknown_variant(),
        };
        self.remedy(key, step, remedy)
    }

    /// Records that a stuck step has happened, by hand or after all, with this result.
    pub fn complete<T: Value>(&self, key: &str, step: &str, result: &T) -> Reply<Report> {
        let unfit = self.0.requests.catalog.unfit::<T>(step);
        self.send_result(step, result, Role::Result, |id, result| Command::Resolve {
            id,
            key: key.into(),
            step: step.into(),
            remedy: Remedy::Done(result),
            unfit: unfit.clone(),
        })
    }

    /// Gives up a stuck step or compensation for good: see [`Remedy::GiveUp`]. [`Report::effects`] names what remains at the end.
    ///
    /// A step that [polls](Failure::not_yet), or waits for a retry, can be given up too. Nothing is compensated then, so before the pivot use
    /// [`cancel`](Self::cancel) instead.
    ///
    /// To end a [paused](Status::Paused) or [held](Status::Held) saga without any compensation, name any of its steps.
    pub fn give_up(&self, key: &str, step: &str) -> Reply<Report> {
        self.remedy(key, step, Remedy::GiveUp)
    }

    fn remedy(&self, key: &str, step: &str, remedy: Remedy) -> Reply<Report> {
        self.change(|id| Command::Resolve {
            id,
            key: key.into(),
            step: step.into(),
            remedy,
            unfit: Vec::new(),
        })
    }

    /// Submits a command that carries the result of `step`.
    fn send_result<T: Value>(
        &self,
        step: &str,
        result: &T,
        role: Role,
        command: impl Fn(RequestId, Arc<[u8]>) -> Command,
    ) -> Reply<Report> {
        let result = match Encoded::new(&self.0.requests.catalog, result) {
            Ok(result) => result,
            Err(error) => return Reply::failed(error),
        };
        let sent =
            Some(Sent { name: step.into(), found: type_name::<T>(), bytes: Arc::clone(&result.bytes), role });
        let (promise, reply) = self.0.reported();
        self.submit_with(Expect::Saga { promise, awaits: false, sent }, |id| {
            result.commands(|bytes| command(id, bytes))
        });
        reply
    }

    fn change(&self, command: impl FnOnce(RequestId) -> Command) -> Reply<Report> {
        let (promise, reply) = self.0.reported();
        self.submit(Expect::Saga { promise, awaits: false, sent: None }, command);
        reply
    }

    fn ask(&self, awaits: bool, command: impl FnOnce(RequestId) -> Command) -> Reply<Report> {
        let (promise, reply) = Reply::new();
        self.submit(Expect::Saga { promise, awaits, sent: None }, command);
        reply
    }

    fn submit(&self, expect: Expect, command: impl FnOnce(RequestId) -> Command) {
        self.submit_with(expect, |id| (command(id), Fallback::Same));
    }

    fn submit_with(&self, expect: Expect, commands: impl FnOnce(RequestId) -> (Command, Fallback)) {
        let awaits = matches!(expect, Expect::Saga { awaits: true, .. });
        let Some(id) = self.0.requests.register(expect) else { return };
        let (command, fallback) = commands(id);
        if let Err(error) = self.0.running.submit(stamped(&self.0.workers.runtime, command), awaits, fallback)
        {
            self.0.requests.fail(id, error);
        }
    }

    /// The members, the readiness and the events of this node, for operators and probes.
    #[must_use]
    pub fn cluster(&self) -> &super::service::ClusterHandle<Event> {
        &self.0.cluster
    }

    /// The node that runs the steps, as far as this one knows. Requests need not go there.
    #[must_use]
    pub fn leader(&self) -> Option<crate::id::NodeId> {
        self.cluster().health().status.leader
    }

    /// Whether the node runs, and which peers it reaches.
    #[must_use]
    pub fn health(&self) -> NodeHealth {
        self.0.running.health()
    }

    /// The node's counters since its start.
    #[must_use]
    pub fn metrics(&self) -> crate::driver::runtime::metrics::Metrics {
        self.health().metrics
    }

    /// Begins a graceful stop, and returns at once. New requests fail with [`Error::Stopped`], and no further step is called. The
    /// node stops once the accepted requests and the results of the running steps are durable, and a leader has transferred its
    /// leadership. Callers that wait for the end of a saga get [`Error::Unknown`].
    ///
    /// Running steps have four fifths of [`Limits::stop_timeout`](super::Limits::stop_timeout). Slower ones are called again later,
    /// which counts as no [restart](crate::saga::workflow::Config::max_restarts); asynchronous ones are dropped. After the whole
    /// timeout the node stops as in a crash, and requests without a reply get [`Error::Unknown`].
    ///
    /// All nodes may stop at once. A follower stays for half a second, and then for as long as its leader waits for steps.
    pub fn shutdown(&self) {
        self.0.shutdown();
    }

    /// Stops the node as in a crash, without waiting for requests or steps. Returns at once.
    pub fn shutdown_now(&self) {
        self.0.running.drain().stop_now();
    }

    /// Blocks until the node has stopped, its store is closed, and none of your functions runs.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub fn join(&self) -> Result<(), NodeError> {
        block_on(self.join_async())
    }

    /// As [`join`](Self::join), for asynchronous code.
    ///
    /// # Errors
    /// [`NodeError`], if the node stopped because of a failure.
    pub async fn join_async(&self) -> Result<(), NodeError> {
        let outcome = self.0.running.join().await;
        self.0.workers.join().await;
        outcome
    }
}

impl RunningNode for Sagas {
    forward_lifecycle!();

    fn is_live(&self) -> bool {
        if matches!(self.0.running, Running::Replicated(_)) {
            return self.cluster().health().is_live();
        }
        self.health().is_live()
    }

    fn is_ready(&self) -> bool {
        if matches!(self.0.running, Running::Replicated(_)) {
            return self.cluster().health().is_ready();
        }
        self.health().is_ready()
    }

    fn to_prometheus(&self) -> String {
        self.to_prometheus()
    }
}

/// Makes a request from `command` and the current wall-clock time, which the engine cannot read by itself.
fn stamped(runtime: &crate::driver::runtime::Runtime, command: Command) -> Request {
    Request { now: WallTime(0).after(runtime.wall_time()), command }
}

/// Whether two encoded values of type `I` are equal. Comparing the bytes is not enough, because a hash map
/// encodes in any order and the two may use different encodings.
fn are_equal<I: Value + PartialEq>(sent: &[u8], stored: &[u8]) -> bool {
    use crate::wire::Encoding;

    let Ok(sent) = Encoding::decode::<I>(sent) else { return false };
    // `PartialEq` fails for a value that contains a NaN. So also accept `sent` if it has exactly the stored
    // bytes when encoded with postcard.
    Encoding::decode::<I>(stored).is_ok_and(|stored| stored == sent)
        || Encoding::Postcard.encode(&sent).is_ok_and(|bytes| bytes == stored)
}
