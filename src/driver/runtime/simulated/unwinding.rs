//! Kills and panics on the threads of a simulation.
//!
//! A kill unwinds each blocked thread of its process, so that the thread can be used again. If the code on a thread resists that, the
//! thread is abandoned: it never runs again, as after a real kill.
//!
//! A panic hook reports each panic with its place. Any code of the process can replace that hook at any time, so the driver also
//! reports each unwinding that it catches or interrupts.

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

/// A task that has caught this many unwindings of a kill does so in a loop.
const CAUGHT_KILLS_MAX: u32 = 1000;
/// The message with which Rust aborts after a panic during an unwinding.
const ABORT_MESSAGE: &str = "panic in a destructor during cleanup";

/// The payload with which a thread of a killed process unwinds.
struct Killed(Arc<()>);

/// The payload of a panic that tests the hook. The hook sets the flag.
struct Probe(AtomicBool);

/// The kills and panics of the task on one thread.
#[derive(Default)]
pub(super) struct Unwinding {
    /// Alive until the kill is caught.
    kill: Weak<()>,
    caught_kills: u32,
    last_panic: Option<Cause>,
}

/// Ends the work of a killed process. A destructor that runs during an unwinding cannot begin another one, and continues.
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

/// Precedes a wait of the user's code. A destructor must not wait, and then act, after its process has died.
pub(in crate::driver) fn abandon_if_killed() {
    if thread::panicking() && is_unwinding_kill() {
        abandon("waits in a destructor");
    }
}

fn is_unwinding_kill() -> bool {
    with_worker(|worker| worker.unwinding.kill.strong_count() > 0) == Some(true)
}

/// Lets the run continue without this thread. That is impossible if the killed code was called by a task that lives on.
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
pub(super) fn enter<R>(process: &Arc<Process>, work: impl FnOnce() -> R) -> Option<R> {
    with_worker(|worker| worker.processes.push(Arc::clone(process)));
    let result = catch_unwind(AssertUnwindSafe(work));
    with_worker(|worker| worker.processes.pop());
    match result {
        Ok(result) => Some(result),
        // After a real kill no code runs. So a panic in a dead process, such as that of a destructor, is no failure.
        Err(payload) if payload.is::<Killed>() || process.is_dead() => {
            unwind_if_killed();
            with_worker(|worker| worker.unwinding = Unwinding::default());
            None
        }
        Err(payload) => resume_unwind(payload),
    }
}

/// Lets each panic in a simulation fail its run. The driver catches the panics of steps and handlers, so an assertion in one of them
/// would otherwise go unnoticed. Other threads retain the previous hook.
///
/// The result is alive until the hook is dropped. The next run then installs another one.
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

/// Whether panics still reach the hook with which this run began. Only a panic shows whether a later hook passes them on.
fn is_hook_intact(world: &World) -> bool {
    let Err(payload) = catch_unwind(|| -> Infallible { panic_any(Probe(AtomicBool::new(false))) });
    let has_arrived = payload.downcast_ref().is_some_and(|Probe(flag)| flag.load(Ordering::Relaxed));
    has_arrived && world.panic_hook.strong_count() > 0
}

/// The driver has caught an unwinding.
pub(in crate::driver) fn report_caught(payload: &(dyn Any + Send)) {
    if !payload.is::<Killed>() {
        report_missed_panic(&message(payload));
    }
}

/// Precedes a wait. If a destructor waits during an unwinding, the run or the process may end before the panic is caught.
pub(super) fn report_unwinding() {
    if thread::panicking() && !is_unwinding_kill() {
        report_missed_panic("its message went to another panic hook");
    }
}

/// Fails the run for an unwinding that the hook may have missed. With an intact hook, it stems from `resume_unwind`, and is no panic.
fn report_missed_panic(message: &str) {
    let Some(process) = current().filter(|process| !process.is_dead()) else { return };
    let world = &process.world;
    // This comes first, because another hook may end the program at the panic of a probe.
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
    // A panic during an unwinding aborts all tests, and their captured output is lost. The thread cannot be abandoned here: it holds
    // the lock of the hook, which the test harness needs for its exit.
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

/// A task of `owner` has ended by unwinding.
pub(super) fn report_uncaught(owner: &Process, payload: &(dyn Any + Send)) {
    if payload.is::<Killed>() || owner.is_dead() {
        return;
    }
    let world = &owner.world;
    match with_worker(|worker| worker.unwinding.last_panic.take()).flatten() {
        Some(Cause { kind, text }) => world.fail(&kind, text),
        // The test has replaced the hook.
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
