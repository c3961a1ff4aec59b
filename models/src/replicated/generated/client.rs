//! The client of a service: its retries, its pauses and its sessions, against a reference that retains each request.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::durable::Recover;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::replicated::Asked;
use quorate::internal::replicated::client::{
    Attempts, RetrySchedule, RetryTiming, SessionClient, SessionEnd, SessionWrite, WriteStep,
};
use quorate::raft::{self, ChangeError, Refusal};
use quorate::replicated::{Cause, CommandNumber, Config, Error, Member, SessionId};
use quorate::retryable::Retryable;
use quorate::time::Time;

use super::{Notice, Replica, Request, Store, Summary, ms};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

const BLOCKED: &str = "an old write blocks the session of a client";
const MAX_IDLE: Duration = ms(100);
const OPERATIONS: u64 = 300;
const TOO_LARGE: Cause = Cause::Refused(Refusal::TooLarge { limit: 1 });

const TRANSIENT: [Cause; 14] = [
    Cause::Unreachable,
    Cause::TimedOut,
    Cause::Full,
    Cause::Replaced,
    Cause::NeedsVersion(1),
    Cause::NeedsLevel(1),
    Cause::SessionFull,
    Cause::TooManySessions,
    Cause::Stopped,
    Cause::Refused(Refusal::NotLeader { leader: None }),
    Cause::Refused(Refusal::Full),
    Cause::Refused(Refusal::Transferring),
    Cause::Refused(Refusal::TimedOut),
    Cause::Refused(Refusal::MemberChange(ChangeError::InProgress)),
];
const LASTING: [Cause; 15] = [
    Cause::Rejected,
    Cause::Unreadable,
    Cause::AnswerTooLarge,
    Cause::NotEncodable,
    Cause::SessionExpired,
    Cause::Acknowledged,
    Cause::ResponseNotRetained,
    Cause::DiskFull(NodeId(1)),
    Cause::LeadershipEnded,
    Cause::NoSuchPage(1),
    Cause::DamagedPage(1),
    Cause::QueryPanicked,
    TOO_LARGE,
    Cause::Refused(Refusal::NotAVoter),
    Cause::Refused(Refusal::MemberChange(ChangeError::NotAMember(NodeId(1)))),
];

pub(super) const CLIENT: Generator = Generator {
    claim: "a client repeats only what is safe, and ends each of its sessions",
    must_reach: &[BLOCKED],
    run,
};

fn run(run: &mut Run) {
    let mut dice = run.dice();
    (0..60).for_each(|_| check_retries(&mut dice));
    check_verdicts(dice.pick(&TRANSIENT));
    let max_responses = dice.pick(&[2, 4, 5]);
    let client = SessionClient::new(MAX_IDLE).with_max_responses(max_responses);
    let mut process = Process {
        client,
        max_responses: max_responses.into(),
        writes: Vec::new(),
        reference: Reference::default(),
    };
    for _ in 0..OPERATIONS {
        process.operate(&mut dice, run);
    }
    run.count_events(OPERATIONS);

    while !process.writes.is_empty() {
        process.finish(0, Ok(()));
    }
    process.retire();
    assert!(process.reference.sessions.is_empty(), "each session is ended");
}

fn check_retries(dice: &mut Dice) {
    let kind = dice.index(3);
    let is_at_most_once = kind == 1;
    let is_numbered = kind == 2;
    let is_at_any_node = dice.one_in(2);
    let attempts = [Attempts::idempotent(), Attempts::at_most_once(), Attempts::numbered()][kind];
    let mut attempts = if is_at_any_node { attempts.at_any_node() } else { attempts };
    let first_pause = ms(dice.pick(&[1, 2, 30]));
    let max_pause = ms(dice.pick(&[8, 20]));
    let timeout = ms(60);
    let mut schedule =
        RetrySchedule::new(RetryTiming::new(timeout).with_pauses(first_pause, max_pause), Time::ZERO);
    let mut elapsed = Duration::ZERO;
    let mut may_have_run = false;
    for failures in 0.. {
        let cause = if dice.one_in(5) { dice.pick(&LASTING) } else { dice.pick(&TRANSIENT) };
        let is_unknown = dice.one_in(3);
        let error = if is_unknown { Error::Unknown(cause) } else { Error::NotApplied(cause) };
        assert_eq!(
            (error.may_have_run(), Retryable::is_transient(&error)),
            (is_unknown, TRANSIENT.contains(&cause))
        );
        // A node checks the size before it sends anything.
        may_have_run |= is_unknown && !(is_numbered && cause == TOO_LARGE);
        let may_succeed = TRANSIENT.contains(&cause) && (is_at_any_node || cause != Cause::Stopped);
        let is_unsafe = is_at_most_once && may_have_run;
        let expected = match timeout.saturating_sub(elapsed) {
            left if may_succeed && !is_unsafe && !left.is_zero() => {
                Ok((first_pause * (1 << failures)).min(max_pause).min(left))
            }
            _ if may_have_run => Err(Error::Unknown(cause)),
            _ => Err(Error::NotApplied(cause)),
        };
        let found = schedule.on_failure(&mut attempts, error, Time::ZERO.after(elapsed));
        assert_eq!((found, attempts.is_in_doubt()), (expected, may_have_run), "{error:?} after {elapsed:?}");
        let Ok(pause) = found else { return };
        elapsed += pause + ms(dice.pick(&[0, 0, 5]));
    }
}

/// The result of a caller whose node refuses its request, stops, or answers.
fn check_verdicts(cause: Cause) {
    let id = RequestId(1);
    let applied = Notice::Applied { id, response: String::new() };
    let config = Config::new(raft::Config::new(ClusterId(1), [NodeId(1)]));
    let member = Member { me: NodeId(1), config: config.into() };
    let status = Replica::recover(member, &Store::default(), 0).unwrap().status();
    // Each kind has its answer, whether it changes what is stored, and whether it has any effect.
    let kinds = [
        (Asked::Write, applied.clone(), true, true),
        (Asked::Attempt, applied, true, true),
        (Asked::Members, Notice::Done { id }, true, true),
        (Asked::Transfer, Notice::Done { id }, false, true),
        (Asked::Read, Notice::Answered { id, answer: Summary::default() }, false, false),
        (Asked::Page, Notice::Page { id, data: Vec::new().into() }, false, false),
        (Asked::Session, Notice::SessionOpened { id, session: SessionId(1) }, false, false),
        (Asked::Status, Notice::Status { id, status }, false, false),
    ];
    let error = |is_unknown, cause| if is_unknown { Error::Unknown(cause) } else { Error::NotApplied(cause) };
    for (asked, answer, is_change, has_effect) in &kinds {
        record(asked);
        assert_eq!(asked.is_change(), *is_change, "{asked:?}");
        assert_eq!(asked.refused(cause), error(*asked == Asked::Attempt, cause), "{asked:?}");
        assert_eq!(asked.abandoned(), error(*has_effect, Cause::Stopped), "{asked:?}");
        assert_eq!(asked.check(&Notice::Failed { id, error: error(true, cause) }), Err(error(true, cause)));
        for (_, other, ..) in &kinds {
            assert_eq!(asked.check(other).is_ok(), other == answer, "{other:?} answers {asked:?}");
        }
    }
}

struct Process {
    client: SessionClient,
    max_responses: u64,
    writes: Vec<(SessionWrite, Write)>,
    reference: Reference,
}

#[derive(Default)]
struct Reference {
    now: Time,
    /// For each session that is not ended: whether each of its numbers is finished.
    sessions: BTreeMap<SessionId, Vec<bool>>,
    /// The session of new writes, and the time of its last use.
    current: Option<(SessionId, Time)>,
    last_session: u64,
    is_opening: bool,
    /// The cause of the last failure to open a session.
    cause: Option<Cause>,
}

#[derive(Default)]
struct Write {
    began: Time,
    number: Option<(SessionId, usize)>,
    is_waiting: bool,
    /// Whether a session has failed to open while it was waiting.
    has_failed: bool,
}

impl Process {
    fn operate(&mut self, dice: &mut Dice, run: &mut Run) {
        // The oldest write often stays, so that it blocks its session.
        let chosen = (!self.writes.is_empty())
            .then(|| dice.index(self.writes.len()).max(dice.index(self.writes.len())));
        match (dice.below(20), chosen) {
            (0..5, _) => {
                let began = self.reference.now;
                self.writes.push((SessionWrite::new(began), Write { began, ..Write::default() }));
                self.next(self.writes.len() - 1, run);
            }
            (5..9, Some(at)) => self.next(at, run),
            (9..14, Some(at)) => {
                let failure = dice.pick(&[Cause::SessionExpired, Cause::TimedOut, Cause::TimedOut]);
                self.finish(at, if dice.one_in(6) { Err(Error::Unknown(failure)) } else { Ok(()) });
            }
            (14..18, _) if self.reference.is_opening => {
                self.open(dice.one_in(4).then(|| dice.pick(&TRANSIENT)));
            }
            (18, _) if dice.one_in(4) => self.retire(),
            _ => {
                self.reference.now =
                    self.reference.now.after(dice.pick(&[ms(0), ms(0), ms(1), MAX_IDLE / 2]));
            }
        }
    }

    fn next(&mut self, at: usize, run: &mut Run) {
        let Self { client, writes, reference, max_responses } = self;
        let (subject, write) = &mut writes[at];
        if write.number.is_none()
            && let Some((session, used)) = reference.current
            && write.began.since(used) <= MAX_IDLE
            && let Some(numbers) = reference.sessions.get_mut(&session)
        {
            // The window begins at the oldest unfinished write. It is blocked if it is used up, and at most half of it is unfinished.
            let window = numbers.iter().skip_while(|is_finished| **is_finished).zip(0..*max_responses);
            let unfinished = window.clone().filter(|(is_finished, _)| !**is_finished).count() as u64;
            if window.count() as u64 == *max_responses && unfinished <= *max_responses / 2 {
                run.reach(BLOCKED);
            } else {
                write.number = Some((session, numbers.len()));
                numbers.push(false);
            }
        }
        let expected = if let Some((session, number)) = write.number {
            let acknowledged =
                reference.sessions[&session].iter().take_while(|is_finished| **is_finished).count();
            Ok(WriteStep::Send(CommandNumber {
                session,
                number: number as u64,
                acknowledged: acknowledged as u64,
            }))
        } else if let Some(cause) = reference.cause.filter(|_| std::mem::take(&mut write.has_failed)) {
            Err(Error::NotApplied(cause))
        } else if std::mem::replace(&mut reference.is_opening, true) {
            Ok(WriteStep::AwaitSession)
        } else {
            Ok(WriteStep::OpenSession)
        };
        write.is_waiting = expected.is_ok();
        assert_eq!(client.next(subject), expected);
    }

    fn open(&mut self, failure: Option<Cause>) {
        let reference = &mut self.reference;
        reference.is_opening = false;
        reference.last_session += 1;
        let session = SessionId(reference.last_session);
        self.client.on_opened(failure.map(Error::Unknown).map_or(Ok(session), Err), reference.now);
        if failure.is_some() {
            reference.cause = failure;
            self.writes.iter_mut().for_each(|(_, write)| write.has_failed |= write.is_waiting);
        } else {
            reference.current = Some((session, reference.now));
            reference.sessions.insert(session, Vec::new());
        }
        self.check_ended();
    }

    fn finish(&mut self, at: usize, result: Result<(), Error>) {
        let (subject, write) = self.writes.remove(at);
        self.client.finish(subject, result);
        if let Some((session, number)) = write.number {
            self.reference.sessions.entry(session).and_modify(|numbers| numbers[number] = true);
            if let Some((_, used)) = self.reference.current.filter(|(current, _)| *current == session) {
                let used = if result.is_ok() { used.max(write.began) } else { used };
                self.reference.current =
                    (result != Err(Error::Unknown(Cause::SessionExpired))).then_some((session, used));
            }
        }
        self.check_ended();
    }

    fn retire(&mut self) {
        self.client.retire_session();
        self.reference.current = None;
        self.check_ended();
    }

    /// A session without a command may have been given to another client too, so it is only released.
    fn check_ended(&mut self) {
        let current = self.reference.current.map(|(session, _)| session);
        let mut expected = Vec::new();
        self.reference.sessions.retain(|session, numbers| {
            let is_ended = Some(*session) != current && !numbers.contains(&false);
            let end = if numbers.is_empty() { Request::ReleaseSession } else { Request::CloseSession };
            expected.extend(is_ended.then(|| end(*session)));
            !is_ended
        });
        let ended: Vec<SessionEnd> = std::iter::from_fn(|| self.client.take_ended()).collect();
        assert_eq!(ended.into_iter().map(Request::from).collect::<Vec<_>>(), expected, "the ended sessions");
    }
}
