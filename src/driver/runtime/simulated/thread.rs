//! The real threads that run the simulated tasks. Only one of them runs at a time, and it explicitly hands
//! control to the next.
//!
//! Normally one thread polls one future after another, which needs no context switch. If a task blocks, as
//! the disk task does, it keeps its thread, and another thread takes over the polling. So both blocking and
//! asynchronous code run unchanged.

use core::cell::RefCell;
use core::future::poll_fn;
use core::panic::AssertUnwindSafe;
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::panic::catch_unwind;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, TryLockError};
use std::thread;

use super::scheduler::{TaskId, Turn, Wait};
use super::unwinding::{Unwinding, report_uncaught, report_unwinding, unwind_if_killed};
use super::{Process, World, lock};

/// The stack size of a simulation thread. It matches a typical main thread, because the futures of
/// unoptimised tests are large.
const STACK_BYTES: usize = 8 << 20;
/// The virtual time between attempts to take a mutex that another, currently waiting task holds.
const LOCK_PAUSE: Duration = Duration::from_millis(1);

thread_local!(static WORKER: RefCell<Option<Worker>> = const { RefCell::new(None) });

/// A thread of a simulation, and the task that it runs or has run last.
pub(super) struct Worker {
    seat: Arc<Seat>,
    pub(super) task: TaskId,
    waker: Waker,
    /// The process that owns the task, followed by any processes that it is currently inside (see
    /// `Process::run`).
    pub(super) processes: Vec<Arc<Process>>,
    /// How often the task has blocked this thread.
    parks: u64,
    pub(super) unwinding: Unwinding,
}

pub(super) fn with_worker<R>(act: impl FnOnce(&mut Worker) -> R) -> Option<R> {
    WORKER.try_with(|worker| worker.try_borrow_mut().ok()?.as_mut().map(act)).ok().flatten()
}

/// The simulated process that runs on this thread, if there is one.
pub(in crate::driver) fn current() -> Option<Arc<Process>> {
    with_worker(|worker| worker.processes.last().cloned()).flatten()
}

pub(super) fn belongs_to(world: &Arc<World>) -> bool {
    with_worker(|worker| Arc::ptr_eq(&worker.processes[0].world, world)).unwrap_or(false)
}

/// A mailbox on which a thread sleeps until it is told to run.
#[derive(Default)]
pub(super) struct Seat {
    order: Mutex<Option<Order>>,
    has_order: Condvar,
}

enum Order {
    Poll(Turn),
    /// Wakes the thread without a new task. If it is blocked inside a task, it resumes that task. If it is
    /// idle, it exits.
    Return,
}

impl Seat {
    fn give(&self, order: Order) {
        *lock(&self.order) = Some(order);
        self.has_order.notify_one();
    }

    fn wait(&self) -> Order {
        let mut order = lock(&self.order);
        loop {
            match order.take() {
                Some(order) => return order,
                None => order = self.has_order.wait(order).unwrap_or_else(PoisonError::into_inner),
            }
        }
    }
}

/// Wakes the thread that must run `turn`: the task's own thread if it is blocked, and otherwise an idle or a
/// new one. `None` means that the run is over, so the idle threads are told to exit.
pub(super) fn hand_over(world: &Arc<World>, turn: Option<Turn>) {
    let Some(turn) = turn else {
        lock(&world.idle_threads).drain(..).for_each(|seat| seat.give(Order::Return));
        return world.finish();
    };
    if let Wait::Blocked(seat) = &turn.wait {
        return seat.give(Order::Return);
    }
    let idle = lock(&world.idle_threads).pop();
    if let Some(seat) = idle {
        return seat.give(Order::Poll(turn));
    }
    let seat = Arc::new(Seat::default());
    seat.give(Order::Poll(turn));
    let builder = thread::Builder::new().name("simulation".to_owned()).stack_size(STACK_BYTES);
    if let Err(error) = builder.spawn(move || work(&seat)) {
        world.fail("no thread", format!("cannot start a thread for a task that blocks: {error}"));
        hand_over(world, None);
    }
}

fn work(seat: &Arc<Seat>) {
    crate::internal::replace_ambient(crate::driver::runtime::wall_clock, crate::driver::runtime::random);
    while let Order::Poll(first) = seat.wait() {
        let world = Arc::clone(&first.owner.world);
        let mut next = Some(first);
        while let Some(turn) = next.take_if(|turn| matches!(turn.wait, Wait::Suspended(_))) {
            poll(&world, seat, turn);
            next = world.scheduler.next(&world);
        }
        lock(&world.idle_threads).push(Arc::clone(seat));
        hand_over(&world, next);
    }
    WORKER.take();
}

fn poll(world: &World, seat: &Arc<Seat>, turn: Turn) {
    let Turn { id, wait: Wait::Suspended(mut future), owner, waker, is_aborted, .. } = turn else { return };
    let processes = vec![Arc::clone(&owner)];
    WORKER.replace(Some(Worker {
        seat: Arc::clone(seat),
        task: id,
        waker: waker.clone(),
        processes,
        parks: 0,
        unwinding: Unwinding::default(),
    }));
    // A finished future is dropped inside `catch_unwind`, because its destructors may block or panic too.
    let polled = catch_unwind(AssertUnwindSafe(|| {
        let is_live = !is_aborted && !owner.is_dead();
        let is_pending = is_live && poll_with(&waker, &mut |cx| future.as_mut().poll(cx)).is_pending();
        (is_pending && !owner.is_dead()).then_some(future)
    }));
    match polled {
        Ok(Some(future)) => return world.scheduler.suspend(id, Wait::Suspended(future), &[owner]),
        Ok(None) => {}
        Err(payload) => report_uncaught(&owner, &*payload),
    }
    world.scheduler.remove(id);
}

/// Blocks this task until `future` is ready, at most for `timeout`.
pub(super) fn block_for(process: &Arc<Process>, timeout: Duration, future: impl Future<Output = ()>) {
    let mut future = pin!(future);
    block(process, timeout, &mut |cx| future.as_mut().poll(cx));
}

pub(in crate::driver) fn block(
    process: &Arc<Process>,
    timeout: Duration,
    poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
) {
    let Some(waker) = with_worker(|worker| worker.waker.clone()) else { return };
    let mut sleep = process.sleep(timeout);
    while poll_with(&waker, poll).is_pending()
        && Pin::new(&mut sleep).poll(&mut Context::from_waker(&waker)).is_pending()
    {
        unwind_if_killed();
        park(&process.world);
        unwind_if_killed();
    }
}

/// Polls once. A blocking call inside the poll shares the task's waker, so it may have consumed a wake-up
/// that was meant for another part of the future. If the poll blocked and is still pending, we therefore wake
/// the task again.
fn poll_with(waker: &Waker, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) -> Poll<()> {
    let parks = || with_worker(|worker| worker.parks);
    let before = parks();
    let polled = poll(&mut Context::from_waker(waker));
    if polled.is_pending() && parks() != before {
        waker.wake_by_ref();
    }
    polled
}

/// Lets other tasks run, and blocks this thread until its task has been woken and the scheduler picks it.
fn park(world: &Arc<World>) {
    report_unwinding();
    let suspend = |worker: &mut Worker| {
        world.scheduler.suspend(worker.task, Wait::Blocked(Arc::clone(&worker.seat)), &worker.processes);
        worker.parks += 1;
        (worker.task, Arc::clone(&worker.seat))
    };
    let Some((task, seat)) = with_worker(suspend) else { return };
    let next = world.scheduler.next(world);
    if next.as_ref().is_none_or(|turn| turn.id != task) {
        hand_over(world, next);
        seat.wait();
    }
}

pub(in crate::driver) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|cx| {
        if core::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Locks one of the driver's mutexes. In a simulation only one thread runs at a time, so blocking on a mutex
/// that a waiting task holds would deadlock. There we sleep in virtual time and try again instead.
pub(in crate::driver) fn lock_in_turns<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    loop {
        match mutex.try_lock() {
            Ok(guard) => return guard,
            Err(TryLockError::Poisoned(poisoned)) => return poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => match current() {
                Some(process) => block(&process, LOCK_PAUSE, &mut |_| Poll::Pending),
                None => return lock(mutex),
            },
        }
    }
}
