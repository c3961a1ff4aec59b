//! One retry loop, against nodes that stop at each stage of a request.

use std::time::Duration;

use quorate::testing::simulation::{Fault, Sim, SimNode};

use super::fixture::{Family, Outcome, Program, SECOND, until_ready};

const ATTEMPTS: usize = 3;
const SYNC: Duration = Duration::from_millis(40);

/// The loop of `docs/guides/adapters.md`. Here the attempts have the pauses.
async fn retry(is_idempotent: bool, mut attempt: impl AsyncFnMut() -> Outcome) -> Outcome {
    let mut in_doubt = None;
    let mut attempts = 0;
    loop {
        let Err(error) = attempt().await else { return Ok(()) };
        attempts += 1;
        if attempts == ATTEMPTS || !error.may_retry(is_idempotent) {
            return Err(in_doubt.unwrap_or(error));
        }
        if error.may_have_run() {
            in_doubt = Some(error);
        }
    }
}

/// When the node of an attempt stops.
#[derive(Clone, Copy)]
enum Stop {
    Before,
    After(Duration),
    Never,
}

/// Each attempt adds a number of its own, so the set shows which attempts have run.
struct Client {
    sim: Sim,
    node: SimNode<Program>,
    next: u8,
}

impl Client {
    /// Runs the loop. Returns its outcome, and for each attempt whether it has taken effect.
    async fn request(&mut self, is_idempotent: bool, stops: &[Stop]) -> (Outcome, Vec<bool>) {
        let first = self.next;
        let mut stops = stops.iter().copied();
        let outcome =
            retry(is_idempotent, async || self.attempt(stops.next().unwrap_or(Stop::Never)).await).await;
        // A coordinator repeats its commits after the start.
        self.sim.sleep(SECOND / 2).await;
        let mut effects = Vec::new();
        for number in first..self.next {
            effects.push(self.node.call(async |program| (program.contains)(number).await).await.unwrap());
        }
        (outcome, effects)
    }

    async fn attempt(&mut self, stop: Stop) -> Outcome {
        let sim = self.sim;
        let number = self.next;
        self.next += 1;
        sim.inject(Fault::SlowDisk(self.node.host(), SYNC));
        let call = self.node.call(async |Program { node, add, .. }| {
            let mut write = add(number);
            match stop {
                Stop::Before => {
                    node.shutdown();
                    node.join_async().await.unwrap();
                    // A keyspace reports an unknown outcome until its background task has ended too.
                    sim.sleep(SYNC / 4).await;
                }
                Stop::After(delay) => match sim.timeout(delay, &mut write).await {
                    Some(outcome) => return outcome,
                    None => node.shutdown_now(),
                },
                Stop::Never => {}
            }
            write.await
        });
        let outcome = call.await.unwrap();
        sim.heal_all();
        sim.sleep(SECOND / 2).await;
        until_ready(sim, &self.node).await;
        outcome
    }
}

#[test]
fn only_idempotent_requests_in_doubt_are_repeated() {
    Family::each(async |sim, family| {
        let node = family.cluster(sim, 1).await.remove(0);
        let mut client = Client { sim, node, next: 0 };

        // The node stops in each sync in turn, until it has lost the reply to a request that has run.
        for round in 0.. {
            assert!(round < 30, "no reply was lost");
            let delay = SYNC / 2 + (round % 3) * SYNC;
            let (outcome, effects) = client.request(false, &[Stop::Before, Stop::After(delay)]).await;
            assert!(effects.len() > 1, "a refusal is repeated: {outcome:?}");
            let (has_run, earlier) = effects.split_last().unwrap();
            assert!(!earlier.contains(&true), "{effects:?}");
            match outcome {
                Ok(()) => assert!(has_run),
                Err(error) if *has_run => {
                    assert!(error.may_have_run(), "{error:?}");
                    break;
                }
                Err(_) => {}
            }
        }

        let (outcome, effects) = client.request(true, &[Stop::After(SYNC / 2)]).await;
        outcome.unwrap();
        assert!(matches!(effects[..], [_, true]), "{effects:?}");

        let (outcome, _) = client.request(true, &[Stop::After(SYNC / 2), Stop::Before, Stop::Before]).await;
        assert!(outcome.unwrap_err().may_have_run(), "a later refusal does not end the doubt");
    });
}
