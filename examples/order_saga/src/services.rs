//! The process of a service: the guard (`saga::Service`), the accounts, and worker threads that carry tasks out.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

use example_support::Random;
use quorate::driver::{Handle, Notices, RequestError};
use quorate::saga::service::{Config, Member, Notice, Refusal, Request};
use quorate::saga::{Action, IdempotencyKey, SagaId, Service, TaskId};

use crate::args::NodeArgs;
use crate::books::{Books, TaskOutcome};
use crate::lines::{self, LineService};
use crate::node;
use crate::shop::{
    CLUSTER, NO_CARRIER_ZONE, NO_VOIDS_CUSTOMER, Order, Role, SLOW_BANK_CUSTOMER, STEP_TIMEOUT, Task,
};

/// The number of worker threads.
const WORKERS: usize = 16;
/// One task in this many takes longer than the timeout of its step.
const SLOW_ONE_IN: u64 = 16;
/// One task in this many is reported as failed, although it was done.
const UNSURE_ONE_IN: u64 = 16;
/// How long the slow bank takes.
const HANG_TIME: Duration = Duration::from_secs(3);
/// The pause before a request that the node was too busy for is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(5);
/// How long an operator waits for the reply of the guard.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

type Machine = Service<Order>;

/// Runs a service until it is shut down or fails.
pub(crate) fn run(args: &NodeArgs, port: u16) -> Result<(), String> {
    let member = Member { me: args.role.node(), config: Arc::new(Config::new(CLUSTER)) };
    let (handle, notices, clients) = node::start::<Machine>(args, port, member)?;
    let books = Books::open(&args.dir).map_err(|error| node::explain_books(&error, &args.dir))?;
    let service = Arc::new(ServiceProcess {
        role: args.role,
        handle: handle.clone(),
        books,
        waiters: Mutex::default(),
    });
    // An unbounded channel: the guard has at most one task for each key, and a limited number of keys.
    let (sender, jobs) = channel();
    let jobs = Arc::new(Mutex::new(jobs));
    for _ in 0..WORKERS {
        let (service, jobs) = (Arc::clone(&service), Arc::clone(&jobs));
        node::spawn("worker", move || service.run_jobs(&jobs, Random::unseeded()))?;
    }
    node::shut_down_with_stdin(args, &handle)?;
    node::spawn("clients", {
        let service = Arc::clone(&service);
        move || lines::serve(&clients, &service)
    })?;
    node::announce(args, port);
    service.dispatch_notices(&notices, &sender);
    handle.join().map_err(|error| format!("{} stopped: {error}", args.role.name()))
}

/// A task for a worker.
struct Job {
    key: IdempotencyKey,
    action: Action,
    task: TaskId,
    order: Order,
}

type Waiters = BTreeMap<IdempotencyKey, Sender<Result<(), Refusal>>>;

struct ServiceProcess {
    role: Role,
    handle: Handle<Machine>,
    books: Books,
    /// Operators that wait for the guard's reply about a key.
    waiters: Mutex<Waiters>,
}

impl ServiceProcess {
    /// Gives the guard's tasks to the workers, until the node stops.
    fn dispatch_notices(&self, notices: &Notices<Machine>, jobs: &Sender<Job>) {
        while let Some(notice) = notices.recv() {
            match notice {
                Notice::Do { key, task, input: order } => {
                    let _ = jobs.send(Job { key, action: Action::Do, task, order });
                }
                Notice::Undo { key, task, input: order } => {
                    let _ = jobs.send(Job { key, action: Action::Undo, task, order });
                }
                Notice::Accepted { key } => self.notify_waiter(key, Ok(())),
                Notice::Refused { key, reason } => self.notify_waiter(key, Err(reason)),
                // The other notices report late or invalid messages, which the guard has dropped.
                _ => {}
            }
        }
    }

    fn notify_waiter(&self, key: IdempotencyKey, reply: Result<(), Refusal>) {
        if let Some(waiter) = self.waiters().remove(&key) {
            let _ = waiter.send(reply);
        }
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(|_| std::process::abort())
    }

    /// Carries tasks out until the process ends. Every task must be reported: the guard waits for it.
    fn run_jobs(&self, jobs: &Mutex<Receiver<Job>>, mut random: Random) {
        loop {
            let next = jobs.lock().unwrap_or_else(|_| std::process::abort()).recv();
            let Ok(job) = next else { return };
            let outcome = self.carry_out(&job, &mut random).unwrap_or_else(|error| {
                // Crash-only: after a failed write the content of the disk is unknown. Recovery reads it again.
                eprintln!("error: cannot use the accounts of {}: {error}", self.role.name());
                std::process::abort()
            });
            let key = job.key;
            self.send_report(match outcome {
                TaskOutcome::Done => Request::Done { key },
                TaskOutcome::Undone => Request::Undone { key },
                TaskOutcome::Refused => Request::Refused { key },
                TaskOutcome::Failed => Request::Failed { key },
            });
        }
    }

    fn carry_out(&self, job: &Job, random: &mut Random) -> Result<TaskOutcome, redb::Error> {
        let Job { key, action, task, order } = job;
        let task = Task::from_id(*task).filter(|task| task.role() == self.role);
        let posting = task.and_then(|task| Some((task, task.posting(order)?)));
        // An unknown task or an invalid order: this service never does it.
        let Some((task, posting)) = posting else {
            return Ok(if *action == Action::Undo { TaskOutcome::Undone } else { TaskOutcome::Refused });
        };
        if random.one_in(SLOW_ONE_IN) {
            thread::sleep(STEP_TIMEOUT.mul_f32(1.5));
        }
        let (account, obstructed) = (posting.0, !self.books.is_mended(posting.0)?);
        let outcome = match action {
            Action::Undo => self.books.undo(*key, posting, account == NO_VOIDS_CUSTOMER && obstructed)?,
            Action::Do | Action::Probe if task == Task::Ship && account == NO_CARRIER_ZONE && obstructed => {
                TaskOutcome::Failed
            }
            Action::Do | Action::Probe => {
                if task == Task::Authorise && account == SLOW_BANK_CUSTOMER {
                    thread::sleep(HANG_TIME);
                }
                self.books.carry_out(*key, task, posting)?
            }
        };
        let report_failed = outcome != TaskOutcome::Refused && random.one_in(UNSURE_ONE_IN);
        Ok(if report_failed { TaskOutcome::Failed } else { outcome })
    }

    /// Sends a request to the guard, and repeats it while the guard is busy.
    fn send_report(&self, mut request: Request) {
        while let Err(RequestError::Full(returned)) = self.handle.request(request) {
            request = returned;
            thread::sleep(RETRY_PAUSE);
        }
    }

    /// Voids an authorisation by hand after its undo has failed, and reports this to the guard.
    fn void(&self, order: &str) -> Result<(), String> {
        let saga = order.parse().map(SagaId);
        let saga = saga.map_err(|_| format!("`{order}` is not the number of an order"))?;
        let key = IdempotencyKey { owner: Role::Orders.node(), saga, step: Task::Authorise.step() };
        let result = self.books.void(key).map_err(|error| format!("cannot use the accounts: {error}"))?;
        if result != TaskOutcome::Undone {
            return Err(format!("nothing of order {order} waits to be voided: `books` lists all effects"));
        }
        let (waiter, outcome) = channel();
        self.waiters().insert(key, waiter);
        self.send_report(Request::Undone { key });
        let result = outcome.recv_timeout(REPLY_TIMEOUT);
        let result = result
            .map_err(|_| "unknown: no answer in time, it may have been done: send it again".to_owned())?;
        result.map_err(|reason| format!("it was voided, but the guard refused the report: {reason}"))
    }
}

impl LineService for ServiceProcess {
    fn answer(&self, words: &[&str]) -> Result<(Vec<String>, String), String> {
        let unusable = |error: redb::Error| format!("cannot use the accounts: {error}");
        match *words {
            ["books"] => Ok((self.books.lines().map_err(unusable)?, String::new())),
            ["mend", name] if self.role.opening_balances().iter().any(|(known, _)| *known == name) => {
                self.books.mend(name).map_err(unusable)?;
                Ok((Vec::new(), String::new()))
            }
            ["mend", name] => {
                let names: Vec<_> = self.role.opening_balances().iter().map(|(name, _)| *name).collect();
                Err(format!(
                    "`{name}` has no account at {}; the accounts are {}",
                    self.role.name(),
                    names.join(", ")
                ))
            }
            ["void", order] if self.role == Role::Payment => {
                self.void(order)?;
                Ok((Vec::new(), String::new()))
            }
            _ => {
                Err("invalid request; the requests are: books, mend NAME; for payment also void N".to_owned())
            }
        }
    }
}
