// Reconciles the held sagas after a disaster recovery. `docs/operate/saga-clusters.md` has the procedure, and
// offers this file as a template. `recovery.rs` includes and tests it.

use std::collections::BTreeSet;

use quorate::driver::sagas::{Error, Filter, Refusal, Report, Resolution, Saga, Sagas, Status, StepStatus};

/// What your database, the stock, the bank and the carrier have on record for one order.
struct Findings {
    /// `cancel` has succeeded for this order.
    is_cancelled: bool,
    reservation: Option<String>,
    is_reservation_released: bool,
    payment: Option<String>,
    parcel: Option<String>,
}

/// Starts the `recent_orders` that were lost, and reconciles all held sagas. `look_up` returns `None` if a
/// system cannot tell what happened. Returns the keys of the sagas that need a person.
fn reconcile_all(
    sagas: &Sagas,
    order: &Saga<u32>,
    recent_orders: &[(String, u32)],
    look_up: impl Fn(&str) -> Option<Findings>,
) -> Result<Vec<String>, Error> {
    for (key, input) in recent_orders {
        sagas.start_or_get(order, key, input).wait()?;
    }
    let mut listed: Vec<Report> = Vec::new();
    loop {
        let page = sagas.list(Filter::NeedsOperator, listed.last().map(Report::id), 100).wait()?;
        if page.is_empty() {
            break;
        }
        listed.extend(page);
    }
    // Releasing a parent releases its children, so visit those first. They are listed after their parents.
    let held = listed.iter().filter(|report| report.status() == Status::Held);
    let (children, roots): (Vec<_>, Vec<_>) = held.partition(|report| report.parent_key().is_some());
    let mut unresolved = Vec::new();
    let mut waiting_parents = BTreeSet::new();
    for report in children.into_iter().rev().chain(roots) {
        let findings = look_up(report.key()).filter(|_| !waiting_parents.contains(report.key()));
        match findings.map(|found| reconcile(sagas, report, &found)) {
            // A reconciled child stays held until its parent is released.
            Some(Ok(()) | Err(Error::Refused(Refusal::BelongsToParent))) => {}
            // Any other refusal means that the findings contradict the saga, which stays held.
            None | Some(Err(Error::Refused(_))) => {
                unresolved.push(report.key().to_owned());
                waiting_parents.extend(report.parent_key());
            }
            Some(Err(error)) => return Err(error),
        }
    }
    Ok(unresolved)
}

fn reconcile(sagas: &Sagas, report: &Report, found: &Findings) -> Result<(), Error> {
    let key = report.key();
    if found.payment.is_some() && report.cause().is_some() {
        // The surviving disk has a cancellation that never committed. Compensating would release paid goods.
        return Err(Error::Refused(Refusal::PastPivot));
    }
    // Record every step that has an effect, in order. An earlier run may have recorded some of them.
    let results = [("reserve", &found.reservation), ("charge", &found.payment), ("ship", &found.parcel)];
    for (name, result) in results {
        let is_recorded = report.steps().iter().any(|step| {
            let is_undone = step.status == StepStatus::Undone && found.is_reservation_released;
            step.name == name && (step.status == StepStatus::Done || is_undone)
        });
        if let Some(result) = result.as_ref().filter(|_| !is_recorded) {
            sagas.complete(key, name, result).wait()?;
        }
    }
    if found.is_cancelled || found.is_reservation_released {
        match sagas.cancel_held(key).wait() {
            // The charge was called, but the bank has no payment.
            Err(Error::Refused(Refusal::PastPivot)) => {
                sagas.resolve(key, "charge", Resolution::WithoutEffect).wait()?
            }
            outcome => outcome?,
        };
    }
    if found.is_reservation_released {
        sagas.resolve(key, "reserve", Resolution::Succeeded).wait()?;
    }
    sagas.release(key).wait().map(drop)
}
