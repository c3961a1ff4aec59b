use quorate::driver::sagas::{Failure, Report, Saga, Setup, Status, Step};
use std::time::Duration;

type Trip = Vec<String>;
const PAUSE: Duration = Duration::from_secs(1);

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
        .blocking_retriable("confirm", confirm_children)
}

/// Starts the child, or finds it. Unlike the call key, this key is the same in the compensation.
fn child(step: &Step<Trip>) -> Result<Report, Failure> {
    Ok(step.sagas()?.start(&stay(), &step.idempotency_key(), &step.input[step.item()]).wait()?)
}

fn await_child(step: Step<Trip>) -> Result<String, Failure> {
    let child = child(&step)?;
    match child.status() {
        Status::Running if child.result::<String>("book").is_ok() => Ok(child.key().to_owned()),
        Status::Compensated | Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

fn undo_child(step: Step<Trip>, _: Option<String>) -> Result<(), Failure> {
    // The step's own start may still be on its way. Only an existing child bars it.
    let child = child(&step)?;
    match step.sagas()?.cancel(child.key()).wait()?.status() {
        Status::Compensated => Ok(()),
        Status::GivenUp => Err(Failure::refused(child)),
        _ => Err(Failure::not_yet(PAUSE)),
    }
}

fn confirm_children(step: Step<Trip>) -> Result<(), Failure> {
    for key in step.results::<String>("stay")? {
        step.sagas()?.signal(&key, "confirm", &()).wait()?;
    }
    Ok(())
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = tempfile::tempdir()?;
    let sagas = Setup::new().with(&trip()).with(&stay()).open(&directory)?;
    for (city, end) in [("Oslo", Status::Completed), ("Atlantis", Status::Compensated)] {
        let cities = vec!["Rome".to_owned(), city.to_owned()];
        assert_eq!(sagas.run(&trip(), city, &cities).wait()?.status(), end);
    }
    Ok(())
}
