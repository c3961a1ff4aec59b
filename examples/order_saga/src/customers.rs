//! Simulated customers: they place, cancel and look up orders, and record the replies.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use example_support::Random;

use crate::kill::KillSchedule;
use crate::lines::Reply;
use crate::processes::{Shop, TIMEOUT};
use crate::shop::Role;

/// What a customer knows about an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PlaceOutcome {
    /// It was accepted, with this number.
    Accepted(u64),
    /// It was not accepted, and never will be.
    NotAccepted,
    /// There was no reply: it may have been accepted.
    Unknown,
}

/// The replies to one customer.
#[derive(Debug, Default)]
pub(crate) struct CustomerLog {
    /// By token: the order, and what is known about it.
    pub(crate) placed: BTreeMap<String, (String, PlaceOutcome)>,
    /// Orders whose cancellation was confirmed.
    pub(crate) cancelled: Vec<u64>,
    /// Orders that were reported as ended, and how.
    pub(crate) ended: BTreeMap<u64, String>,
}

/// Places, cancels and looks up orders, until the schedule ends.
pub(crate) fn run_customer(
    shop: &Shop,
    schedule: &KillSchedule,
    mut random: Random,
) -> Result<CustomerLog, String> {
    let mut log = CustomerLog::default();
    while let Some(number) = schedule.next_order() {
        let token = format!("t{number}");
        let what = random_order(&mut random);
        // Some customers try only once, so they may not learn the outcome.
        let until_answered = !random.one_in(8);
        let known = place(shop, &token, &what, until_answered)?;
        if let PlaceOutcome::Accepted(order) = known {
            if random.one_in(8) && place(shop, &token, &what, true)? != known {
                return Err(format!(
                    "{token} was accepted as order {order}, and as a different one when it was placed again"
                ));
            }
            if random.one_in(8) && cancel(shop, order)? {
                log.cancelled.push(order);
            }
            check_order(shop, 1 + random.below(order), &mut log)?;
        }
        log.placed.insert(token, (what, known));
    }
    Ok(log)
}

/// Customer, item, quantity and zone.
fn random_order(random: &mut Random) -> String {
    let customers = ["alice", "alice", "alice", "alice", "alice", "bob", "bob", "carol", "dave", "dave"];
    let items = ["lamp", "lamp", "lamp", "lamp", "lamp", "lamp", "desk", "desk", "unicorn", "unicorn"];
    let zone = if random.one_in(12) { "island" } else { "town" };
    let (customer, item) = (random.pick(&customers), random.pick(&items));
    format!("{customer} {item} {} {zone}", 1 + random.below(3))
}

/// Places an order, once or until there is a reply.
fn place(shop: &Shop, token: &str, what: &str, until_answered: bool) -> Result<PlaceOutcome, String> {
    // A request may have arrived although its connection broke.
    let mut maybe_placed = false;
    let line = format!("place {token} {what}");
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT && !shop.is_broken() {
        match shop.ask(Role::Orders, &line) {
            Ok(Reply::Ok(_, number)) => {
                let number =
                    number.parse().map_err(|_| format!("unexpected reply to `{line}`: `{number}`"))?;
                return Ok(PlaceOutcome::Accepted(number));
            }
            Ok(Reply::Error(error)) if error.starts_with("busy") || error.starts_with("too many") => {}
            Ok(Reply::Error(error)) => return Err(format!("unexpected reply to `{line}`: `{error}`")),
            Err(error) => maybe_placed |= error.kind() != std::io::ErrorKind::ConnectionRefused,
        }
        if !until_answered {
            return Ok(if maybe_placed { PlaceOutcome::Unknown } else { PlaceOutcome::NotAccepted });
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err(format!("no reply to `{line}`"))
}

/// Cancels an order. Returns whether the cancellation was accepted.
pub(crate) fn cancel(shop: &Shop, order: u64) -> Result<bool, String> {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT && !shop.is_broken() {
        match shop.ask(Role::Orders, &format!("cancel {order}")) {
            Ok(Reply::Ok(..)) => return Ok(true),
            Ok(Reply::Error(error))
                if ["busy", "unknown", "too many", "the process"]
                    .iter()
                    .any(|again| error.starts_with(again)) => {}
            Ok(Reply::Error(_)) => return Ok(false),
            Err(_) => {}
        }
        thread::sleep(Duration::from_millis(10));
    }
    Err(format!("no reply to the cancellation of order {order}"))
}

/// Looks up an order of any customer. Once an order was reported as ended, its end must not change.
fn check_order(shop: &Shop, order: u64, log: &mut CustomerLog) -> Result<(), String> {
    let Ok(Reply::Ok(lines, _)) = shop.ask(Role::Orders, &format!("order {order}")) else { return Ok(()) };
    let end = lines.first().and_then(|line| line.split(' ').next_back()).unwrap_or_default();
    let known = log.ended.get(&order);
    if known.is_some_and(|known| known != end) {
        return Err(format!("order {order} was reported as {known:?}, and is {end}"));
    }
    if end != "open" {
        log.ended.insert(order, end.to_owned());
    }
    Ok(())
}
