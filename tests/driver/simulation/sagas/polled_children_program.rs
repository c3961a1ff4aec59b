use quorate::driver::sagas::{Error, Failure, Filter, Report, Saga, Sagas, Setup, Status, Step};
use std::time::Duration;

type Trip = Vec<String>;
const PAUSE: Duration = Duration::from_secs(1);
/// Counts parents and children, so it allows about 100 trips with one stay each.
const MAX_OPEN_SAGAS: usize = 200;

fn stay() -> Saga<String> {
    let book = |step: Step<String>| match step.input.as_str() {
        "Atlantis" => Err(Failure::refused("no hotel")),
        city => Ok(format!("a room in {city}")),
    };
    Saga::new("stay").blocking_step("book", book, |_, _| Ok(())).signal::<()>("confirm", Duration::MAX)
}

fn trip() -> Saga<Trip> {
    Saga::new("trip")
        .blocking_step("stay", await_child, undo_child)
        .for_each(Trip::len)
        .blocking_pivot("charge", |_| Ok(()))
        .blocking_retriable("confirm", confirm_child)
        .for_each(Trip::len)
}

/// The parent's key, the step that starts the child, and the item.
fn child_key(step: &Step<Trip>) -> String {
    format!("{}/stay/{}", step.key(), step.item())
}

/// Starts the child, or finds it. `start` would reject a child whose input is of an earlier version.
fn child(step: &Step<Trip>) -> Result<Report, Error> {
    step.sagas()?.start_or_get(&stay(), &child_key(step), &step.input[step.item()]).wait()
}

fn await_child(step: Step<Trip>) -> Result<String, Failure> {
    let child = child(&step)?;
    match child.status() {
        Status::Running => match child.result("book") {
            Err(Error::NoResult { .. }) => Err(Failure::not_yet(PAUSE)),
            room => Ok(room?),
        },
        Status::Completed | Status::Compensated | Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

fn undo_child(step: Step<Trip>, _: Option<String>) -> Result<(), Failure> {
    // The start that `await_child` sent may still be in flight. If the child is missing, we start it and then
    // cancel it, so that the late start finds a cancelled child instead of booking a room.
    let mut child = child(&step)?;
    if child.status() == Status::Running {
        child = step.sagas()?.cancel(child.key()).wait()?;
    }
    match child.status() {
        Status::Compensated => Ok(()),
        Status::Completed | Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

fn confirm_child(step: Step<Trip>) -> Result<(), Failure> {
    let child = step.sagas()?.get(&child_key(&step)).wait()?;
    match child.status() {
        Status::Running => Ok(step.sagas()?.signal(child.key(), "confirm", &()).wait().map(drop)?),
        Status::Completed => Ok(()),
        Status::Compensated | Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

/// After `Busy`, the caller tries again later with the same key.
fn start_trip(sagas: &Sagas, key: &str, cities: &Trip) -> Result<Report, Error> {
    if sagas.list(Filter::Open, None, MAX_OPEN_SAGAS).wait()?.len() == MAX_OPEN_SAGAS {
        return Err(Error::Busy);
    }
    sagas.start(&trip(), key, cities).wait()
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let sagas = Setup::new().with(&trip()).with(&stay()).open(&directory)?;
    for (key, city, end) in [("t1", "Oslo", Status::Completed), ("t2", "Atlantis", Status::Compensated)] {
        start_trip(&sagas, key, &vec!["Rome".to_owned(), city.to_owned()])?;
        assert_eq!(sagas.wait(key).wait()?.status(), end);
    }
    Ok(())
}
