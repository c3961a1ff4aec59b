//! The same sequences of calls through each circuit breaker.

use std::pin::Pin;
use std::thread::sleep;
use std::time::Duration;

use quorate::resilience::retry::Class;
use tokio::sync::oneshot;
use tower::{Layer, ServiceExt, service_fn};

use crate::poll;

const OPEN_FOR: Duration = Duration::from_millis(200);

/// The work of a call. The scenario decides when and how it ends.
type Work = Pin<Box<dyn Future<Output = Result<(), ()>> + Send>>;
type Guarded = Pin<Box<dyn Future<Output = ()>>>;

struct Breaker(Box<dyn Fn(Work) -> Guarded>);

/// An admitted call. Dropping it cancels it.
struct Call(oneshot::Sender<Result<(), ()>>, Guarded);

type Scenario = (&'static str, usize, fn(&Breaker) -> usize);

const SCENARIOS: [Scenario; 5] = [
    ("failures that open it after 10,000 successes", 5, |breaker| {
        breaker.calls(10_000, Ok(()));
        breaker.calls(20_000, Err(()))
    }),
    ("probes admitted of 200 concurrent callers", 2, |breaker| breaker.half_open().begin(200).len()),
    ("calls admitted of 20, after the probes were cancelled", 20, |breaker| {
        drop(breaker.half_open().begin(2));
        breaker.calls(20, Ok(()))
    }),
    ("calls admitted of 20, five open times after the probes hung", 20, |breaker| {
        let _hanging = breaker.half_open().begin(2);
        sleep(5 * OPEN_FOR);
        breaker.calls(20, Ok(()))
    }),
    ("calls admitted of 20, after a recovery and late failures from before it", 20, |breaker| {
        let late = breaker.begin(30);
        assert_eq!(breaker.half_open().calls(20, Ok(())), 20);
        late.into_iter().for_each(|call| call.end(Err(())));
        breaker.calls(20, Ok(()))
    }),
];

pub fn print() {
    println!(
        "| scenario | right | `SharedPolicy` | `SharedBreaker` | failsafe | recloser | tower-resilience |\n|---|--:|--:|--:|--:|--:|--:|"
    );
    for (name, right, run) in SCENARIOS {
        let cell = |found: usize| if found == right { found.to_string() } else { format!("**{found}**") };
        println!("| {name} | {right} | {} |", breakers().map(|it| cell(run(&it))).join(" | "));
    }
}

fn breakers() -> [Breaker; 5] {
    [
        Breaker::new(crate::shared(OPEN_FOR), |policy, work| async move {
            if let Ok(permit) = policy.try_acquire() {
                permit.finish(Class::of(&work.await).outcome());
            }
        }),
        Breaker::new(crate::alone(OPEN_FOR), |breaker, work| async move {
            breaker.call(std::future::pending::<()>(), Class::of, work).await
        }),
        Breaker::new(crate::failsafe(OPEN_FOR), |breaker, work| async move {
            if breaker.is_call_permitted() {
                work.await.map_or_else(|()| breaker.on_error(), |()| breaker.on_success());
            }
        }),
        Breaker::new(recloser::AsyncRecloser::from(crate::recloser(OPEN_FOR)), |it, work| it.call(work)),
        Breaker::new(
            crate::tower_resilience(OPEN_FOR).layer(service_fn(|work: Work| work)),
            ServiceExt::oneshot,
        ),
    ]
}

impl Breaker {
    fn new<B: Clone + 'static, F: Future + 'static>(breaker: B, call: fn(B, Work) -> F) -> Self {
        Self(Box::new(move |work| {
            let call = call(breaker.clone(), work);
            Box::pin(async { drop(call.await) })
        }))
    }

    /// Begins concurrent calls, and returns the admitted ones.
    fn begin(&self, callers: usize) -> Vec<Call> {
        let begin = |_| {
            let (end, result) = oneshot::channel();
            let mut call = self.0(Box::pin(async { result.await.unwrap() }));
            poll(call.as_mut()).is_pending().then_some(Call(end, call))
        };
        (0..callers).filter_map(begin).collect()
    }

    /// Makes calls in a row, and counts them up to the first refusal.
    fn calls(&self, most: usize, result: Result<(), ()>) -> usize {
        (0..most).map_while(|_| self.begin(1).pop().map(|call| call.end(result))).count()
    }

    fn half_open(&self) -> &Self {
        assert!(self.calls(100, Err(())) < 100);
        sleep(OPEN_FOR * 11 / 10);
        self
    }
}

impl Call {
    fn end(mut self, result: Result<(), ()>) {
        self.0.send(result).unwrap();
        assert!(poll(self.1.as_mut()).is_ready());
    }
}
