//! A simulated operator: waits until no order changes any more, and resolves stuck steps.

use std::thread;
use std::time::{Duration, Instant};

use crate::audit;
use crate::processes::{Shop, TIMEOUT};
use crate::shop::{NO_CARRIER_ZONE, NO_VOIDS_CUSTOMER, Role, Task};

/// Waits until every order has ended or is listed as stuck.
pub(crate) fn await_settled(shop: &Shop) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let stuck = audit::stuck(shop)?;
        let orders = audit::orders(shop)?;
        let unsettled = |order: &&audit::ListedOrder| {
            order.end == "open" && !stuck.iter().any(|(number, ..)| *number == order.number)
        };
        let unsettled: Vec<u64> = orders.iter().filter(unsettled).map(|order| order.number).collect();
        if unsettled.is_empty() {
            return Ok(());
        }
        if begun.elapsed() > TIMEOUT {
            return Err(format!("orders {unsettled:?} have not ended, and are not listed as stuck"));
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// Resolves stuck steps until there are none. Calls `on_action` with each request. Every other authorisation with a
/// failed undo is voided by hand and resolved as `succeeded`. For all other steps, the fault is removed and the step is
/// retried.
pub(crate) fn resolve_all(shop: &Shop, mut on_action: impl FnMut(&str)) -> Result<(), String> {
    let begun = Instant::now();
    let mut by_hand = true;
    loop {
        await_settled(shop)?;
        let stuck = audit::stuck(shop)?;
        if stuck.is_empty() {
            return Ok(());
        }
        if begun.elapsed() > TIMEOUT {
            return Err(format!("{stuck:?} are still stuck after the operator resolved them"));
        }
        let (void, other): (Vec<_>, Vec<_>) =
            stuck.into_iter().partition(|(_, task, undo)| *task == Task::Authorise && *undo);
        for (number, task, _) in &void {
            let happened =
                by_hand && shop.ask_until_answered(Role::Payment, &format!("void {number}")).is_ok();
            by_hand = !by_hand;
            if happened {
                resolve(shop, *number, *task, "succeeded", &mut on_action)?;
            }
        }
        shop.ask_until_answered(Role::Payment, &format!("mend {NO_VOIDS_CUSTOMER}"))?;
        shop.ask_until_answered(Role::Shipping, &format!("mend {NO_CARRIER_ZONE}"))?;
        for (number, task, _) in audit::stuck(shop)?.into_iter().chain(other) {
            resolve(shop, number, task, "retry", &mut on_action)?;
        }
    }
}

fn resolve(
    shop: &Shop,
    number: u64,
    task: Task,
    resolution: &str,
    on_action: &mut impl FnMut(&str),
) -> Result<(), String> {
    let line = format!("resolve {number} {} {resolution}", task.name());
    match shop.ask_until_answered(Role::Orders, &line) {
        Ok(_) => on_action(&line),
        // The step was resolved twice.
        Err(error) if error.contains("not stuck") => {}
        Err(error) => return Err(error),
    }
    Ok(())
}
