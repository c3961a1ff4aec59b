//! Kills and panics on the threads of a simulation.
//!
//! We simulate a kill by unwinding each blocked thread of the process, so that the thread can be reused. If
//! the code keeps catching the unwind, or waits in a destructor, we *abandon* the thread: it is parked for
//! ever, so it does nothing more, as after a real kill.
//!
//! Our panic hook reports each panic with its source location. But any code in the test binary can replace
//! the hook at any time. So as a fallback, we also check for a missed panic whenever the driver catches an
//! unwind, or a thread waits while unwinding.

use core::any::Any;
use core::convert::Infallible;
use core::panic::AssertUnwindSafe;
use std::io::{self, Write};
use std::panic::{self, PanicHookInfo, catch_unwind, panic_any, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

use super::thread::{hand_over, with_worker};
use super::{Cause, Process, Topic, World, current, lock};

/// If a task catches the unwind of a kill this many times, we assume that it always will, and abandon its
/// thread.
const CAUGHT_KILLS_MAX: u32 = 1000;
/// If a destructor panics while its thread unwinds, Rust aborts the program with this message. `on_panic` looks
/// for it, so that it can print the seed before the abort discards the test's output.
const ABORT_MESSAGE: &str = "panic in a destructor during cleanup";

/// The payload with which a thread of a killed process unwinds.
struct Killed(Arc<()>);

/// The payload of a deliberate panic that tests whether our hook is still called. The hook sets the flag.
struct Probe(AtomicBool);

/// The kills and panics of the task on one thread.
#[derive(Default)]
pub(super) struct Unwinding {
    /// Points into the `Killed` payload, so it is alive from the start of a kill's unwind until the payload
    /// is caught and dropped.
    kill: Weak<()>,
    caught_kills: u32,
    last_panic: Option<Cause>,
}

/// Starts unwinding this thread if its process has been killed. If the thread is already unwinding, this
/// returns normally, because a second unwind from a destructor would abort the program.
pub(in crate::driver) fn unwind_if_killed() {
    let is_dead = with_worker(|worker| worker.processes.iter().any(|process| process.is_dead()));
    if is_dead != Some(true) || thread::panicking() {
        return;
    }
    let killed = Killed(Arc::default());
    let caught = with_worker(|worker| {
        worker.unwinding.kill = Arc::downgrade(&killed.0);
        worker.unwinding.caught_kills += 1;
        worker.unwinding.caught_kills
    });
    if caught > Some(CAUGHT_KILLS_MAX) {
        abandon("catches each unwinding in a loop");
    }
    resume_unwind(Box::new(killed));
}

/// Call this before user code blocks. If we are in a destructor that runs because of a kill, it parks the
/// thread for ever. Otherwise the destructor could wait and then act, long after its process has died.
pub(in crate::driver) fn abandon_if_killed() {
    if thread::panicking() && is_unwinding_kill() {
        abandon("waits in a destructor");
    }
}

fn is_unwinding_kill() -> bool {
    with_worker(|worker| worker.unwinding.kill.strong_count() > 0) == Some(true)
}

/// Parks this thread for ever, and lets the simulation continue on the others. If the task belongs to a live
/// process and had only called into the killed one, parking would hang that caller, so we fail the run.
/// `conduct` describes the offending behaviour for that message.
fn abandon(conduct: &str) {
    let Some((task, owner)) = with_worker(|worker| (worker.task, Arc::clone(&worker.processes[0]))) else {
        return;
    };
    let world = &owner.world;
    if !owner.is_dead() {
        let text =
            format!("a kill cannot end a blocking call, because it {conduct}: run that code in `Sim::spawn`");
        world.fail("unkillable", text);
    }
    world.scheduler.remove(task);
    hand_over(world, world.scheduler.next(world));
    loop {
        thread::park();
    }
}

/// Runs `work` as a part of `process`. Returns `None` if a kill of that process has interrupted it.
///
/// `work` is `dyn` to shorten builds. Each call in a test has a future of its own type, so a generic closure
/// would compile this function again for every call.
pub(super) fn enter<R>(process: &Arc<Process>, work: &mut dyn FnMut() -> R) -> Option<R> {
    with_worker(|worker| worker.processes.push(Arc::clone(process)));
    let result = catch_unwind(AssertUnwindSafe(work));
    with_worker(|worker| worker.processes.pop());
    match result {
        Ok(result) => Some(result),
        // After a real kill, no code would have run. So a panic in a dead process, for example in a
        // destructor, is not a failure of the test.
        Err(payload) if payload.is::<Killed>() || process.is_dead() => {
            unwind_if_killed();
            with_worker(|worker| worker.unwinding = Unwinding::default());
            None
        }
        Err(payload) => resume_unwind(payload),
    }
}

/// Installs a panic hook that makes any panic inside a simulation fail the run. The driver catches panics in
/// saga steps and handlers, so a failed assertion there would otherwise go unnoticed. Panics on other threads
/// go to the previous hook.
///
/// The returned `Weak` is alive for as long as the hook exists. If other code replaces and drops the hook,
/// the next run installs a new one.
pub(super) fn observe_panics() -> Weak<()> {
    static INSTALLED: Mutex<Weak<()>> = Mutex::new(Weak::new());
    let mut installed = lock(&INSTALLED);
    if installed.strong_count() == 0 {
        let alive = Arc::new(());
        *installed = Arc::downgrade(&alive);
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let _owned_by_the_hook = &alive;
            match current() {
                Some(process) => on_panic(&process, info),
                None => previous(info),
            }
        }));
    }
    Weak::clone(&installed)
}

/// Whether panics still reach the hook that was installed when this run began. Another hook may have wrapped
/// ours, and the only way to find out whether it forwards to ours is to raise a test panic.
fn is_hook_intact(world: &World) -> bool {
    let Err(payload) = catch_unwind(|| -> Infallible { panic_any(Probe(AtomicBool::new(false))) });
    let has_arrived = payload.downcast_ref().is_some_and(|Probe(flag)| flag.load(Ordering::Relaxed));
    has_arrived && world.panic_hook.strong_count() > 0
}

/// Call this when the driver has caught an unwind. Unless it was a simulated kill, it fails the run if our
/// panic hook may have missed the panic.
pub(in crate::driver) fn report_caught(payload: &(dyn Any + Send)) {
    if !payload.is::<Killed>() {
        report_missed_panic(&message(payload));
    }
}

/// Call this before the thread blocks. If other code has replaced our panic hook, we normally notice a panic
/// only where it is caught (see `report_caught`). But a panicking thread that blocks in a destructor may
/// never get that far, because the run or the process may end first. So we check for such a panic now.
pub(super) fn report_unwinding() {
    if thread::panicking() && !is_unwinding_kill() {
        report_missed_panic("its message went to another panic hook");
    }
}

/// Fails the run for an unwind if our panic hook is no longer being called. If the hook is intact, there is
/// nothing to do: it has either handled the panic, or the unwind came from `resume_unwind` and was not a
/// panic.
fn report_missed_panic(message: &str) {
    let Some(process) = current().filter(|process| !process.is_dead()) else { return };
    let world = &process.world;
    // Check this before `is_hook_intact`. That raises a test panic, and another hook might exit the program
    // in response.
    if world.tolerates_panics.load(Ordering::Relaxed) || world.journal.ended().is_some() {
        return;
    }
    if !is_hook_intact(world) {
        world.fail("panic", format!("{} panicked: {message}", world.scheduler.running()));
    }
}

fn on_panic(process: &Process, info: &PanicHookInfo<'_>) {
    if let Some(Probe(flag)) = info.payload().downcast_ref() {
        return flag.store(true, Ordering::Relaxed);
    }
    let world = &process.world;
    let place = info.location().map_or_else(String::new, ToString::to_string);
    let text = format!("{} panicked at {place}:\n{}", process.host.id, message(info.payload()));
    let cause = Cause { kind: place.clone(), text: text.clone() };
    let earlier = with_worker(|worker| worker.unwinding.last_panic.replace(cause)).flatten();
    // A panic in a destructor during an unwind aborts the whole test binary, and its captured output is lost.
    // So print an explanation directly to stderr. We cannot avoid the abort by parking this thread, because
    // it holds the panic hook's lock, which the test harness needs in order to exit.
    let interrupted = match earlier {
        _ if is_unwinding_kill() => Some("a kill unwinds its thread".to_owned()),
        Some(earlier) if world.journal.ended().is_some() || text.ends_with(ABORT_MESSAGE) => {
            Some(earlier.text)
        }
        _ => None,
    };
    if let Some(interrupted) = interrupted {
        let seed = world.settings.seed;
        let _ = writeln!(
            io::stderr(),
            "seed {seed}: {interrupted}\nThen {text}\nIn a destructor, that aborts the program: check `thread::panicking()` there."
        );
    }
    if world.tolerates_panics.load(Ordering::Relaxed) {
        process.log(Topic::Activity, text);
    } else if !process.is_dead() {
        world.fail(&place, text);
    }
}

/// Handles an unwind that has escaped from a task of `owner`. It fails the run, unless the process was
/// killed.
pub(super) fn report_uncaught(owner: &Process, payload: &(dyn Any + Send)) {
    if payload.is::<Killed>() || owner.is_dead() {
        return;
    }
    let world = &owner.world;
    match with_worker(|worker| worker.unwinding.last_panic.take()).flatten() {
        Some(Cause { kind, text }) => world.fail(&kind, text),
        // Our hook did not see this panic, for example because the test has replaced it.
        None => world.fail("panic", format!("{} panicked: {}", world.scheduler.running(), message(payload))),
    }
}

fn message(payload: &dyn Any) -> String {
    let owned = payload.downcast_ref::<String>().map(String::as_str);
    let text = owned.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("without a message");
    if text.contains("Tokio 1.x") {
        return format!(
            "{text}\nA simulation has no tokio runtime: use `Sim::sleep`, `Sim::timeout` and `Sim::spawn`."
        );
    }
    text.to_owned()
}
