//! The pure client, without a cluster.

use std::time::Duration;

use quorate::internal::replicated::client::{
    Attempts, RetrySchedule, RetryTiming, SessionClient, SessionEnd, SessionWrite, WriteStep,
};
use quorate::raft::Refusal;
use quorate::replicated::{Cause, CommandNumber, Error, SessionId};
use quorate::testing::Random;
use quorate::time::Time;

const FULL: Error = Error::NotApplied(Cause::Full);
const SILENCE: Error = Error::Unknown(Cause::TimedOut);
const MAX_IDLE: Duration = Duration::from_millis(100);

fn at(millis: u64) -> Time {
    Time::ZERO.after(Duration::from_millis(millis))
}

fn send(session: u64, number: u64, acknowledged: u64) -> Result<WriteStep, Error> {
    Ok(WriteStep::Send(CommandNumber { session: SessionId(session), number, acknowledged }))
}

fn client_in_session(session: u64) -> SessionClient {
    let mut client = SessionClient::new(MAX_IDLE);
    client.on_opened(Ok(SessionId(session)), at(0));
    client
}

#[test]
fn an_unknown_outcome_outlasts_later_refusals() {
    for mut attempts in [Attempts::idempotent(), Attempts::numbered()] {
        assert_eq!(attempts.on_failure(FULL), Ok(()));
        assert_eq!(attempts.give_up(Cause::Full), FULL);
        assert_eq!(attempts.on_failure(SILENCE), Ok(()));
        let end = attempts.on_failure(Error::NotApplied(Cause::NotEncodable));
        assert_eq!(end, Err(Error::Unknown(Cause::NotEncodable)));
    }
}

#[test]
fn a_plain_command_is_repeated_only_if_it_has_not_run() {
    let mut attempts = Attempts::at_most_once();
    assert_eq!(attempts.on_failure(FULL), Ok(()));
    assert_eq!(attempts.on_failure(SILENCE), Err(SILENCE));
}

#[test]
fn a_stopped_node_ends_a_request_that_has_no_other() {
    let stopped = Error::NotApplied(Cause::Stopped);
    assert_eq!(Attempts::idempotent().on_failure(stopped), Err(stopped));
    assert_eq!(Attempts::idempotent().at_any_node().on_failure(stopped), Ok(()));
}

#[test]
fn a_numbered_command_that_is_too_large_has_not_run() {
    let cause = Cause::Refused(Refusal::TooLarge { limit: 1 });
    let mut attempts = Attempts::numbered();
    assert_eq!(attempts.clone().on_failure(Error::Unknown(cause)), Err(Error::NotApplied(cause)));
    // Another node, with a higher limit, may have accepted an earlier attempt.
    assert_eq!(attempts.on_failure(SILENCE), Ok(()));
    assert_eq!(attempts.on_failure(Error::Unknown(cause)), Err(Error::Unknown(cause)));
}

#[test]
fn pauses_double_up_to_their_limit_until_the_deadline() {
    let mut schedule = RetrySchedule::new(RetryTiming::new(Duration::from_secs(1)), at(0));
    let pauses: Vec<_> = (0..9).flat_map(|_| schedule.next_pause(at(0))).map(|it| it.as_millis()).collect();
    assert_eq!(pauses, [2, 4, 8, 16, 32, 64, 128, 250, 250]);
    assert_eq!(schedule.next_pause(at(999)), Some(Duration::from_millis(1)));
    assert_eq!(schedule.on_failure(&mut Attempts::idempotent(), FULL, at(1000)), Err(FULL));
}

#[test]
fn writes_share_one_opening_and_its_failure() {
    let mut client = SessionClient::new(MAX_IDLE);
    let mut first = SessionWrite::new(at(0));
    let mut second = SessionWrite::new(at(0));
    assert_eq!(client.next(&mut first), Ok(WriteStep::OpenSession));
    assert_eq!(client.next(&mut second), Ok(WriteStep::AwaitSession));

    client.on_opened(Err(SILENCE), at(1));
    assert_eq!(client.next(&mut first), Err(Error::NotApplied(Cause::TimedOut)));
    assert_eq!(client.next(&mut first), Ok(WriteStep::OpenSession));

    client.on_opened(Ok(SessionId(7)), at(2));
    assert_eq!(client.next(&mut second), send(7, 0, 0));
    assert_eq!(client.next(&mut first), send(7, 1, 0));
    client.finish(second, Ok(()));
    assert_eq!(client.next(&mut first), send(7, 1, 1));
}

#[test]
fn an_idle_session_ends_after_its_last_write() {
    let mut client = client_in_session(7);
    let mut slow = SessionWrite::new(at(100));
    assert_eq!(client.next(&mut slow), send(7, 0, 0));

    let mut late = SessionWrite::new(at(101));
    assert_eq!(client.next(&mut late), Ok(WriteStep::OpenSession));
    client.on_opened(Ok(SessionId(8)), at(102));
    assert_eq!(client.next(&mut late), send(8, 0, 0));
    assert_eq!(client.next(&mut slow), send(7, 0, 0));
    assert_eq!(client.take_ended(), None);

    client.finish(slow, Err(Error::Unknown(Cause::SessionExpired)));
    assert_eq!(client.take_ended(), Some(SessionEnd::Close(SessionId(7))));
    assert_eq!(client.next(&mut SessionWrite::new(at(103))), send(8, 1, 0));
}

#[test]
fn only_a_successful_write_keeps_its_session_in_use() {
    let expired = Error::Unknown(Cause::SessionExpired);
    for (result, now, is_kept) in [(Ok(()), 190, true), (Err(SILENCE), 190, false), (Err(expired), 91, false)]
    {
        let mut client = client_in_session(7);
        let mut write = SessionWrite::new(at(90));
        assert_eq!(client.next(&mut write), send(7, 0, 0));
        client.finish(write, result);
        let expected = if is_kept { send(7, 1, 1) } else { Ok(WriteStep::OpenSession) };
        assert_eq!(client.next(&mut SessionWrite::new(at(now))), expected, "{result:?}");
    }
}

#[test]
fn a_write_that_stays_unfinished_blocks_only_its_own_session() {
    let mut client = client_in_session(7).with_max_responses(4);
    let mut stuck = SessionWrite::new(at(0));
    assert_eq!(client.next(&mut stuck), send(7, 0, 0));
    for number in 1..4 {
        let mut write = SessionWrite::new(at(0));
        assert_eq!(client.next(&mut write), send(7, number, 0));
        client.finish(write, Ok(()));
    }
    let mut late = SessionWrite::new(at(0));
    assert_eq!(client.next(&mut late), Ok(WriteStep::OpenSession));
    client.on_opened(Ok(SessionId(8)), at(0));
    assert_eq!(client.next(&mut late), send(8, 0, 0));
    assert_eq!(client.next(&mut stuck), send(7, 0, 0));
    client.finish(stuck, Ok(()));
    assert_eq!(client.take_ended(), Some(SessionEnd::Close(SessionId(7))));
}

#[test]
fn a_burst_stays_in_its_session_until_only_old_writes_hold_it_up() {
    let mut client = client_in_session(7).with_max_responses(4);
    let mut writes = vec![SessionWrite::new(at(0)); 10];
    for (write, number) in writes.iter_mut().zip(0..) {
        assert_eq!(client.next(write), send(7, number, 0));
    }
    writes.drain(1..4).for_each(|write| client.finish(write, Ok(())));
    assert_eq!(client.next(&mut SessionWrite::new(at(0))), Ok(WriteStep::OpenSession));
}

#[test]
fn each_sequence_of_failures_has_the_right_verdict() {
    let transient =
        [Cause::TimedOut, Cause::Full, Cause::Replaced, Cause::SessionFull, Cause::Refused(Refusal::Full)];
    let lasting =
        [Cause::SessionExpired, Cause::Acknowledged, Cause::ResponseNotRetained, Cause::LeadershipEnded];
    let causes = transient.into_iter().chain(lasting).chain([Cause::Stopped]);
    let failures: Vec<_> = causes.flat_map(|cause| [(cause, false), (cause, true)]).collect();
    let error = |cause, is_unknown| if is_unknown { Error::Unknown(cause) } else { Error::NotApplied(cause) };
    let kinds =
        [(Attempts::idempotent(), true), (Attempts::numbered(), true), (Attempts::at_most_once(), false)];
    let mut random = Random::Seeded(0);
    for (mut attempts, is_repeatable) in kinds.into_iter().cycle().take(3000) {
        let mut is_in_doubt = false;
        let mut is_at_any_node = false;
        for _ in 0..4 {
            if random.draw().is_multiple_of(4) {
                attempts = attempts.at_any_node();
                is_at_any_node = true;
            }
            let (cause, is_unknown) = failures[random.draw() as usize % failures.len()];
            is_in_doubt |= is_unknown;
            let is_useful = transient.contains(&cause) || (cause == Cause::Stopped && is_at_any_node);
            let is_safe = is_repeatable || !is_in_doubt;
            let verdict = error(cause, is_in_doubt);

            let mut overdue = RetrySchedule::new(RetryTiming::new(MAX_IDLE), at(0));
            assert_eq!(
                overdue.on_failure(&mut attempts.clone(), error(cause, is_unknown), at(100)),
                Err(verdict)
            );
            let expected = if is_useful && is_safe { Ok(()) } else { Err(verdict) };
            assert_eq!(attempts.on_failure(error(cause, is_unknown)), expected, "{attempts:?}");
        }
    }
}

/// Writes overlap and end in any order, while sessions expire, become idle, fill up and are retired.
#[test]
fn a_write_retains_its_number_until_it_is_finished() {
    let mut random = Random::Seeded(0);
    let mut client = SessionClient::new(MAX_IDLE).with_max_responses(4);
    let mut writes = vec![SessionWrite::new(at(0)); 6];
    let mut unfinished = [None; 6];
    let mut next_numbers = std::collections::BTreeMap::new();
    for now in (0..30_000).step_by(3) {
        let slot = random.draw() as usize % writes.len();
        let results = [Ok(()), Ok(()), Ok(()), Err(SILENCE), Err(Error::Unknown(Cause::SessionExpired))];
        match random.draw() as usize % 32 {
            0 => client.retire_session(),
            choice @ 1..9 => {
                let write = std::mem::replace(&mut writes[slot], SessionWrite::new(at(now)));
                client.finish(write, results[choice % results.len()]);
                unfinished[slot] = None;
            }
            _ => match client.next(&mut writes[slot]) {
                Ok(WriteStep::Send(sent)) => {
                    let next = next_numbers.get_mut(&sent.session).expect("the session is open");
                    if unfinished[slot].is_none() {
                        unfinished[slot] = Some((sent.session, *next));
                        *next += 1;
                    }
                    assert_eq!(Some((sent.session, sent.number)), unfinished[slot]);
                    let oldest = unfinished.iter().flatten().filter(|(of, _)| *of == sent.session).min();
                    assert_eq!(Some(&(sent.session, sent.acknowledged)), oldest);
                }
                step => {
                    assert_eq!((step, unfinished[slot]), (Ok(WriteStep::OpenSession), None));
                    client.on_opened(Ok(SessionId(now)), at(now));
                    next_numbers.insert(SessionId(now), 0);
                }
            },
        }
        while let Some(end @ (SessionEnd::Close(session) | SessionEnd::Release(session))) =
            client.take_ended()
        {
            assert!(unfinished.iter().flatten().all(|(of, _)| *of != session), "{session} is in use");
            assert_eq!(next_numbers.remove(&session).unwrap() > 0, end == SessionEnd::Close(session));
        }
        assert!(next_numbers.len() <= unfinished.iter().flatten().count() + 1, "a session is not ended");
    }
}
