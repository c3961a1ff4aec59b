//! The orders process: the saga of an order, and the requests of clients and operators.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::driver::StartError;
use quorate::driver::sagas::{Error, Failure, Filter, Refusal, Report, Saga, Sagas, Setup, Status, Step};
use quorate::saga::{Cause, Policy, Resolution, SagaId, StepId};
use serde::{Deserialize, Serialize};

use crate::args::NodeArgs;
use crate::import::{self, Imported};
use crate::lines::{self, Answer, Reply};
use crate::node;
use crate::shop::{Order, STEP_TIMEOUT, Task};

/// The time in which a new order must reach its pivot.
const ORDER_DEADLINE: Duration = Duration::from_secs(30);

/// The input of a saga. Its key is the client's token, and its id is the number of the order.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Placed {
    pub(crate) order: Order,
    pub(crate) imported: Option<Imported>,
}

/// Runs the process until it fails.
pub(crate) fn run(args: &NodeArgs, port: u16) -> Result<(), String> {
    let delay = Duration::from_millis(args.disk_ms);
    let timeout = if args.reliable { ORDER_DEADLINE } else { STEP_TIMEOUT };
    let [order, imported] = versions(args.through.unwrap_or(port), delay, timeout);
    let sagas = open(&args.dir, Setup::new().with(&order).with(&imported))?;
    import::run(&args.dir, &sagas, &imported)?;
    let desk = sagas.clone();
    node::serve_clients(args, port, Arc::new(move |words| answer(&desk, &order, words)))?;
    sagas.join().map_err(|error| format!("orders stopped: {error}"))
}

/// Opens the store of the orders, or creates it.
pub(crate) fn open(dir: &Path, mut setup: Setup) -> Result<Sagas, String> {
    (setup.config.retention, setup.config.max_calls) = (Duration::MAX, 1024);
    setup.open(dir.join(node::SAGAS)).map_err(|error| match error {
        StartError::Store(quorate::driver::StoreError::Locked { .. }) => node::in_use(dir),
        error => format!("cannot open the store in {}: {error}", dir.display()),
    })
}

/// The saga of a new order, and that of an imported one. An imported order may be behind its pivot already, so it has no deadline.
pub(crate) fn versions(base: u16, delay: Duration, timeout: Duration) -> [Saga<Placed>; 2] {
    let steps = define(base, delay, timeout);
    [steps.clone().deadline(ORDER_DEADLINE), steps.version(0)]
}

/// The saga of an order. The services listen on the ports after `base`, and have `timeout` for each reply.
fn define(base: u16, delay: Duration, timeout: Duration) -> Saga<Placed> {
    let run =
        |task| move |step| call(base, timeout, "do", task, &step).inspect(|()| std::thread::sleep(delay));
    let undo = |task| move |step, _| call(base, timeout, "undo", task, &step);
    let attempts = |most| {
        move |policy: &mut Policy| {
            (policy.backoff, policy.max_backoff) = (Duration::from_millis(40), Duration::from_millis(400));
            (policy.max_attempts, policy.max_undo_attempts) = (most, 10);
        }
    };
    Saga::new("order")
        .blocking_step("reserve", run(Task::Reserve), undo(Task::Reserve))
        .policy(attempts(4))
        .blocking_step("authorise", run(Task::Authorise), undo(Task::Authorise))
        .policy(attempts(4))
        .after(&[])
        .blocking_pivot("capture", run(Task::Capture))
        .policy(attempts(10))
        .after(&["reserve", "authorise"])
        .blocking_retriable("ship", run(Task::Ship))
        .policy(attempts(10))
        .blocking_retriable("hand-over", run(Task::HandOver))
        .policy(attempts(10))
}

/// Asks a service to do or undo a task. The services belong to this one shop, so the order's number serves as idempotency key.
fn call(base: u16, timeout: Duration, action: &str, task: Task, step: &Step<Placed>) -> Result<(), Failure> {
    if let Some(known) = step.input.imported.as_ref().and_then(|imported| imported.outcome(action, task)) {
        return known;
    }
    let (account, amount) = task.posting(&step.input.order).ok_or("the order is invalid")?;
    let line = format!("{action} {} {} {account} {amount}", step.id().0, task.name());
    match lines::ask_within(node::peer_port(base, task.role()), &line, timeout)? {
        Reply::Ok(_, outcome) if outcome == "refused" => {
            Err(Failure::refused(format!("{account} has too little")))
        }
        Reply::Ok(..) => Ok(()),
        Reply::Error(error) => Err(error.into()),
    }
}

fn answer(sagas: &Sagas, saga: &Saga<Placed>, words: &[&str]) -> Answer {
    let list = |filter| sagas.list(filter, None, usize::MAX).wait().map_err(explain);
    match *words {
        ["place", token, customer, item, quantity, zone] => {
            let order = Order::parse(customer, item, quantity, zone)?;
            let report = match sagas.start(saga, token, &Placed { order, imported: None }).wait() {
                Err(Error::KeyInUse(known)) if placed(&known)?.order == order => known,
                started => started.map_err(explain)?,
            };
            Ok((Vec::new(), report.id().0.to_string()))
        }
        ["order", number] => Ok((vec![order_line(&find(sagas, number)?)?], String::new())),
        ["orders"] => {
            Ok((list(Filter::All)?.iter().map(order_line).collect::<Result<_, _>>()?, String::new()))
        }
        ["stuck"] => Ok((list(Filter::NeedsOperator)?.iter().flat_map(stuck_lines).collect(), String::new())),
        ["cancel", number] => cancel(sagas, &find(sagas, number)?).map(|text| (Vec::new(), text)),
        ["resolve", number, step, word] => resolve(sagas, number, step, word).map(|()| Default::default()),
        _ => Err(
            "invalid request; the requests are: place TOKEN CUSTOMER ITEM QUANTITY ZONE, order N, orders, \
                  cancel N, stuck, resolve N STEP retry|succeeded|without-effect|give-up"
                .to_owned(),
        ),
    }
}

fn find(sagas: &Sagas, number: &str) -> Result<Report, String> {
    let id: u64 = number.parse().map_err(|_| format!("`{number}` is not the number of an order"))?;
    let next = sagas.list(Filter::All, id.checked_sub(1).map(SagaId), 1).wait().map_err(explain)?;
    let found = next.into_iter().find(|report| report.id().0 == id);
    found.ok_or_else(|| format!("there is no order {id}: `orders` lists all"))
}

pub(crate) fn cancel(sagas: &Sagas, report: &Report) -> Result<String, String> {
    match end(report)? {
        end if end.starts_with("compensated") => Ok(end),
        end if end != "open" => Err(format!("too late: it is {end}")),
        // The engine does not know of the calls before the import.
        _ if placed(report)?.imported.is_some_and(|imported| imported.has_reached_pivot()) => {
            Err(Refusal::PastPivot.to_string())
        }
        _ => sagas.cancel(report.key()).wait().map(|_| "it is being cancelled".to_owned()).map_err(explain),
    }
}

fn resolve(sagas: &Sagas, number: &str, step: &str, word: &str) -> Result<(), String> {
    Task::parse(step)?;
    let report = find(sagas, number).map_err(|error| format!("{error}, and `stuck` lists the stuck steps"));
    let key = report.as_ref().map_or("", Report::key);
    let reply = match word {
        "retry" => sagas.resolve(key, step, Resolution::Retry),
        "succeeded" if report.as_ref().is_ok_and(|report| report.cause().is_none()) => {
            sagas.complete(key, step, &())
        }
        "succeeded" => sagas.resolve(key, step, Resolution::Succeeded),
        "without-effect" => sagas.resolve(key, step, Resolution::WithoutEffect),
        "give-up" => sagas.give_up(key, step),
        _ => {
            return Err(format!(
                "`{word}` is not a resolution; use retry, succeeded, without-effect or give-up"
            ));
        }
    };
    report.and_then(|_| reply.wait().map(drop).map_err(explain))
}

fn explain(error: Error) -> String {
    match error {
        Error::KeyInUse(known) => {
            format!(
                "`{}` is the token of order {}, which is different: take a new token",
                known.key(),
                known.id().0
            )
        }
        Error::Refused(Refusal::NotStuck) => format!("{error}: `stuck` lists the stuck steps"),
        Error::Busy | Error::Stopped => format!("busy: {error}"),
        Error::Unknown => format!("unknown: {error}"),
        error => error.to_string(),
    }
}

fn placed(report: &Report) -> Result<Placed, String> {
    report.input().map_err(explain)
}

fn order_line(report: &Report) -> Result<String, String> {
    let order @ Order { quantity, cents, .. } = placed(report)?.order;
    let [customer, item, zone] = order.names().unwrap_or(["?"; 3]);
    Ok(format!(
        "order {} {} {customer} {item} {quantity} {zone} {cents} {}",
        report.id().0,
        report.key(),
        end(report)?
    ))
}

fn stuck_lines(report: &Report) -> Vec<String> {
    let direction = if report.cause().is_some() { "undo" } else { "do" };
    report.stuck().iter().map(|step| format!("stuck {} {step} {direction}", report.id().0)).collect()
}

/// The end of an order as one word, or `open`.
fn end(report: &Report) -> Result<String, String> {
    Ok(match (report.status(), placed(report)?.imported) {
        (_, Some(Imported::Ended(end))) => end,
        (Status::Compensated, Some(Imported::Compensating(cause))) => compensated(cause),
        (Status::Compensated, _) => report.cause().map(compensated).unwrap_or_default(),
        (Status::Completed, _) => "completed".to_owned(),
        (Status::GivenUp, _) => format!("given-up:{}", report.effects().join(",")),
        _ => "open".to_owned(),
    })
}

fn compensated(cause: Cause) -> String {
    let name = |step: StepId| Task::from_step(step).map_or("?", Task::name);
    match cause {
        Cause::Refused(step) => format!("compensated:refused-{}", name(step)),
        Cause::Exhausted(step) => format!("compensated:unknown-{}", name(step)),
        Cause::Cancelled => "compensated:cancelled".to_owned(),
        _ => "compensated:deadline-exceeded".to_owned(),
    }
}
