//! Steps take turns within their own limits, so a hung service stops only its own sagas.

use std::future::{pending, ready};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate::driver::sagas::{Failure, Filter, Refusal, Saga, Sagas, Setup, Status, Step, StepStatus};
use quorate::saga::Cause;
use quorate::time::Delay;

use super::fixture::{HOUR, Log, done, eventually, ok, refusal, stop};
use super::{DIRECTORY, SECOND, crash, once, scripted};

async fn hang(_: Step<()>) -> Result<(), Failure> {
    pending().await
}

fn start_many(sagas: &Sagas, saga: &Saga<()>, prefix: &str, count: usize) {
    let starts: Vec<_> =
        (0..count).map(|number| sagas.start(saga, &format!("{prefix}{number}"), &())).collect();
    starts.into_iter().for_each(|start| drop(ok(start)));
}

fn running(sagas: &Sagas) -> usize {
    let open = ok(sagas.list(Filter::Open, None, usize::MAX));
    open.iter().flat_map(|report| report.steps()).filter(|step| step.status == StepStatus::Running).count()
}

#[test]
fn a_hung_service_occupies_half_of_the_places() {
    once(|sim| {
        let mail = Saga::new("newsletter").pivot("send", hang);
        let pay = Saga::new("payment").blocking_pivot("charge", done);
        let sagas = Setup::new().with(&mail).with(&pay).open(DIRECTORY).unwrap();
        start_many(&sagas, &mail, "m", 1000);
        assert_eq!(ok(sagas.run(&pay, "p", &())).status(), Status::Completed);
        assert!(sim.now() < SECOND);
        assert_eq!(running(&sagas), 128);
    });
}

#[test]
fn many_hung_services_leave_a_place_for_each_other_step() {
    once(|sim| {
        let hung = ["a", "b", "c", "d", "e", "f"].map(|name| (name, Saga::new(name).pivot("call", hang)));
        let pay = Saga::new("payment").blocking_pivot("charge", done);
        let mut setup = hung.iter().fold(Setup::new().with(&pay), |setup, (_, saga)| setup.with(saga));
        setup.config.max_calls = 16;
        let sagas = setup.open(DIRECTORY).unwrap();
        hung.iter().for_each(|(name, saga)| start_many(&sagas, saga, name, 16));
        ok(sagas.run(&pay, "p", &()));
        assert!(sim.now() < SECOND);
    });
}

#[test]
fn hung_threads_stop_no_other_step() {
    once(|sim| {
        let mail = Saga::new("newsletter").blocking_pivot("send", move |step| sim.block_on(hang(step)));
        let mail = mail.policy(|policy| policy.timeout = Delay::exactly(SECOND));
        let pay = Saga::new("payment").blocking_pivot("charge", done);
        let mut setup = Setup::new().with(&mail).with(&pay);
        setup.config.max_calls = 2;
        let sagas = setup.open(DIRECTORY).unwrap();
        start_many(&sagas, &mail, "m", 8);
        sim.block_on(sim.sleep(10 * SECOND));
        assert_eq!(ok(sagas.run(&pay, "p", &())).steps()[0].calls, 1);
    });
}

#[test]
fn parents_that_wait_for_children_finish() {
    once(|_| {
        let handle = Arc::new(OnceLock::<Sagas>::new());
        let shared = Arc::downgrade(&handle);
        let child = Saga::new("child").pivot("work", |step| ready(done(step)));
        let setup = Setup::new().with(&child);
        let parent = Saga::new("parent").pivot("delegate", move |step: Step<()>| {
            let end = shared.upgrade().unwrap().get().unwrap().run(&child, &step.call_key(), &());
            async move { Ok(end.await?.status()) }
        });
        let sagas = handle.get_or_init(|| setup.with(&parent).open(DIRECTORY).unwrap());
        let runs: Vec<_> = (0..300).map(|key| sagas.run(&parent, &key.to_string(), &())).collect();
        assert!(runs.into_iter().all(|run| ok(run).steps()[0].calls == 1));
    });
}

#[test]
fn steps_take_turns_for_one_place() {
    scripted(|sim| {
        let log = Log::default();
        let [first, second] = ["first", "second"].map(|name| {
            let log = log.clone();
            Saga::new(name).blocking_pivot("call", move |step: Step<()>| {
                log.add(step.key());
                sim.block_on(sim.sleep(SECOND));
                Ok(())
            })
        });
        let mut setup = Setup::new().with(&first).with(&second);
        setup.config.max_calls = 1;
        let sagas = setup.open(DIRECTORY).unwrap();
        start_many(&sagas, &first, "a", 4);
        start_many(&sagas, &second, "b", 2);
        ok(sagas.wait("a3"));
        assert_eq!(log.lines(), ["a0", "a1", "b0", "a2", "b1", "a3"]);
    });
}

#[test]
fn versions_share_the_concurrency_of_the_latest() {
    once(|_| {
        let old = Saga::new("s").pivot("call", hang);
        let new = old.clone().concurrency(3).version(2);
        let sagas = Setup::new().with(&new).with(&old).open(DIRECTORY).unwrap();
        start_many(&sagas, &old, "old", 2);
        start_many(&sagas, &new, "new", 4);
        assert_eq!(running(&sagas), 3);
    });
}

#[test]
fn a_rate_delays_calls_and_costs_no_attempt() {
    scripted(|sim| {
        let saga = Saga::new("s").blocking_pivot("call", move |_| Ok(sim.now().as_secs()));
        let saga =
            saga.rate(2, 10 * SECOND).at_most_once().policy(|policy| policy.timeout = Delay::exactly(SECOND));
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        start_many(&sagas, &saga, "", 5);
        let times = ["0", "1", "2", "3", "4"].map(|key| ok(sagas.wait(key)).result::<u64>("call").unwrap());
        assert_eq!(times, [0, 0, 10, 10, 20]);
    });
}

#[test]
fn a_queued_pivot_can_be_cancelled_and_obeys_the_deadline() {
    scripted(|_| {
        let log = Log::default();
        let saga = Saga::new("s").blocking_step("reserve", done, log.undo());
        let saga = saga.pivot("charge", hang).rate(1, HOUR).deadline(10 * SECOND);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        for key in ["called", "cancelled", "late"] {
            ok(sagas.start(&saga, key, &()));
            eventually(|| ok(sagas.get(key)).result::<()>("reserve").ok());
        }
        assert_eq!(refusal(sagas.cancel("called")), Refusal::PastPivot);
        ok(sagas.cancel("cancelled"));
        assert_eq!(ok(sagas.wait("late")).cause(), Some(Cause::DeadlineExceeded));
        stop(sagas);

        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        assert_eq!(refusal(sagas.cancel("called")), Refusal::PastPivot);
        assert_eq!(ok(sagas.wait("cancelled")).cause(), Some(Cause::Cancelled));
        assert_eq!(log.lines().len(), 2);
    });
}

#[test]
fn a_queued_pivot_that_was_imported_counts_as_called() {
    scripted(|sim| {
        let saga = Saga::new("s").blocking_step("reserve", done, Log::default().undo());
        assert_eq!(saga.clone().imported().plan_parts().unwrap_err().field, "imported");
        let saga = saga.blocking_pivot("charge", done).imported().rate(1, 20 * SECOND).deadline(10 * SECOND);
        let sagas = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        ok(sagas.run(&saga, "first", &()));
        ok(sagas.start(&saga, "queued", &()));
        sim.block_on(sim.sleep(15 * SECOND));
        assert_eq!(ok(sagas.get("queued")).steps()[1].calls, 0);
        assert_eq!(refusal(sagas.cancel("queued")), Refusal::PastPivot);
        assert_eq!(ok(sagas.wait("queued")).cause(), None);
    });
}

#[test]
fn a_slow_suspect_holds_up_the_others_for_ten_seconds() {
    once(|sim| {
        let broken = Saga::new("job").pivot("run", hang);
        for _ in 0..4 {
            let sagas = Setup::new().with(&broken).open(DIRECTORY).unwrap();
            start_many(&sagas, &broken, "", 30);
            crash(sagas);
        }
        let mended = Saga::new("job")
            .pivot("run", async |step| if step.key() == "0" { hang(step).await } else { Ok(()) });
        let mended = mended.policy(|policy| policy.timeout = Delay::exactly(HOUR));
        let sagas = Setup::new().with(&mended).open(DIRECTORY).unwrap();
        let began = sim.now();
        ok(sagas.wait("29"));
        assert!((Duration::from_millis(9900)..11 * SECOND).contains(&(sim.now() - began)));
        assert_eq!(ok(sagas.list(Filter::Open, None, 30)).len(), 1);
    });
}
