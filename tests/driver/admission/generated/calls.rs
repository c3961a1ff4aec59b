//! Calls with retries, hedges and timeouts through a shared policy, directly and as a tower layer.

use std::future::ready;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use quorate::driver::admission::{CallRules, PolicyLayer};
use quorate::resilience::retry::{Class, Config};
use quorate::resilience::{Backoff, Outcome};
use quorate::time::Delay;
use tokio::time::{Instant, sleep};
use tower_layer::Layer;
use tower_service::Service;

use super::draws;
use super::policy::Shared;
use crate::dice::{Dice, for_seeds};
use crate::ms;
use crate::reference::call::{CallModel, Observed, Reply};
use crate::tasks::run;
use crate::tier::cases;

#[test]
fn each_attempt_begins_and_counts_as_in_the_reference() {
    for_seeds(cases(1600), &mut |dice| run(compare_calls(dice)));
}

#[test]
fn a_retry_adds_its_jitter_to_the_requested_pause() {
    run(async {
        let policy = crate::shared(1);
        let mut config = Config::default();
        config.max_retries = 12;
        config.overloaded = Some(Backoff { first: Delay::between(ms(100), ms(900)), max: ms(900) });
        let mut starts = Vec::new();
        let attempt = |_| {
            starts.push(Instant::now());
            ready(Ok::<_, ()>(()))
        };
        policy.call(config, |_| Class::Overloaded { retry_after: ms(1000) }, attempt).await.unwrap();
        let waits = Vec::from_iter(starts.windows(2).map(|pair| pair[1] - pair[0]));
        assert!(waits.iter().all(|wait| (ms(1100)..=ms(1900)).contains(wait)), "{waits:?}");
        assert!(waits.iter().any(|wait| *wait != waits[0]), "{waits:?}");
    });
}

async fn compare_calls(dice: &mut Dice) {
    let mut shared = Shared::new(dice);
    let observed = Arc::new(Mutex::new(Observed::default()));
    let log = Arc::clone(&observed);
    shared.policy.on_retry(move |it| log.lock().unwrap().retries.push((it.attempt, it.number, it.after)));
    let has_long_waits = dice.one_in(3);
    for step in (0..480).step_by(5) {
        shared.disturb(dice).await;
        let config = rules(dice, shared.tick);
        if has_long_waits {
            shared.set_max_pause(config.timeout);
            shared.pause(shared.tick * dice.roll(1..=6));
        }
        let is_crowded = dice.one_in(5);
        let is_layered = dice.one_in(2);
        let script = Vec::from_iter((0..=config.max_retries).map(|number| Reply {
            number,
            takes: shared.tick * dice.pick(&[0, 1, 1, 1, 2, 2, 3, 5, 8, 30]),
            class: class(dice, shared.tick, step, is_crowded),
            is_outage: is_layered && dice.one_in(2),
            outage_pause: (is_layered && dice.one_in(3)).then(|| shared.tick * dice.pick(&[0, 1, 2, 6])),
            is_local: is_layered && dice.one_in(2),
        }));
        let mut model = CallModel::new(&mut shared.model, &mut shared.twins, config, &script);
        let expected = model.run();

        let mut server =
            Server { config, script: script.clone(), origin: shared.origin, observed: Arc::clone(&observed) };
        let found = if is_layered {
            PolicyLayer::new(shared.policy.clone(), server.clone()).layer(server).call(Duration::ZERO).await
        } else {
            let mut has_fallen_back = false;
            let fallback = |failure| {
                has_fallen_back = true;
                ready(failure)
            };
            let found = shared.policy.call_or(config, classify, |left| server.call(left), fallback).await;
            let is_answer = matches!(found, Ok(Reply { class: Class::Succeeded | Class::Permanent, .. }));
            assert_eq!(has_fallen_back, !is_answer, "{found:?}");
            found
        };
        let mut seen = std::mem::take(&mut *observed.lock().unwrap());
        // A hedge that is cancelled before its first poll never reaches the service behind a layer.
        if is_layered && config.hedge_after.is_some() {
            for attempts in [&mut seen.attempts, &mut model.observed.attempts] {
                attempts.retain(|(began, _)| *began < shared.origin.elapsed());
            }
        }
        assert_eq!((found, seen), (expected, model.observed), "{config:?}, {script:?}");
        assert_eq!(shared.origin.elapsed(), shared.model.now, "{config:?}, {script:?}");
        shared.compare_status();
    }
}

fn rules(dice: &mut Dice, tick: Duration) -> Config {
    let mut config = Config::default();
    config.timeout = tick * dice.pick(&[2, 4, 7, 10, 16, 24]);
    config.attempt_timeout = dice.one_in(2).then(|| tick * dice.roll(1..=9));
    config.idempotent = !dice.one_in(3);
    config.max_retries = dice.roll(0..=4);
    config.hedge_after = dice.one_in(2).then(|| tick * dice.roll(0..=3));
    for backoff in [&mut config.not_sent, &mut config.failed, &mut config.overloaded] {
        let first = Delay::exactly(tick * dice.roll(0..=2));
        *backoff = (!dice.one_in(6)).then(|| Backoff { first, max: tick * dice.roll(1..=6) });
    }
    config
}

fn class(dice: &mut Dice, tick: Duration, step: u32, is_crowded: bool) -> Class {
    let overloaded = Class::Overloaded { retry_after: tick * dice.pick(&[0, 1, 1, 2, 6]) };
    match draws::outcome(dice, step) {
        _ if is_crowded => overloaded,
        Outcome::Succeeded => Class::Succeeded,
        Outcome::Failed => dice.pick(&[Class::Failed, Class::NotSent, overloaded]),
        Outcome::Ignored | Outcome::Cancelled => Class::Permanent,
    }
}

fn classify(result: &Result<Reply, ()>) -> Class {
    result.unwrap().class
}

/// Follows the script of one call. A request is the time that its attempt has.
#[derive(Clone)]
struct Server {
    config: Config,
    script: Vec<Reply>,
    origin: Instant,
    observed: Arc<Mutex<Observed>>,
}

impl Service<Duration> for Server {
    type Response = Reply;
    type Error = ();
    type Future = Pin<Box<dyn Future<Output = Result<Reply, ()>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, left: Duration) -> Self::Future {
        let attempts = &mut self.observed.lock().unwrap().attempts;
        let reply = self.script[attempts.len()];
        attempts.push((self.origin.elapsed(), left));
        Box::pin(async move {
            if !reply.takes.is_zero() {
                sleep(reply.takes).await;
            }
            Ok(reply)
        })
    }
}

impl CallRules<Duration, Reply, ()> for Server {
    const COPY: Option<fn(&Duration) -> Duration> = Some(Clone::clone);

    fn config(&self, _: &Duration) -> Config {
        self.config
    }

    fn set_time_left(&self, request: &mut Duration, left: Duration) {
        *request = left;
    }

    fn classify(&self, result: &Result<Reply, ()>) -> Class {
        classify(result)
    }

    fn is_answer(&self, result: &Result<Reply, ()>) -> bool {
        !result.unwrap().is_local
    }

    fn is_outage(&self, result: &Result<Reply, ()>) -> bool {
        result.unwrap().is_outage
    }

    fn outage_pause(&self, result: &Result<Reply, ()>) -> Option<Duration> {
        result.unwrap().outage_pause
    }
}
