//! Scheduled jobs: runners that claim and finish occurrences in a keyspace.
//!
//! The lock is one key that any runner may take over at any moment. That includes every expiry of a real lock, which the
//! protocol `locks` checks.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::coordination::UnixMillis;
use quorate::coordination::jobs::{Job, JobState, Schedule};
use quorate::coordination::keyspace::{
    Answer, Command, Compare, Delete, Found, Get, Keyspace, Outcome, Put, Query, Revision,
};
use quorate::internal::coordination::{ClaimedRun, JobClaim, JobStep};
use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate_check::check::{Protocol, by_level};
use quorate_check::fuzz::{self, Target};
use quorate_check::simulate::{Rng, to_u32};
use quorate_check::spec::ensure;
use quorate_check::state_machine::{self, Client, Entry, Model, Property, Reply, Scope, View};

const AT_LEAST_ONCE: &str = "a job moves past an occurrence only after its work";
const NEVER_AGAIN: &str = "a finished occurrence never becomes due again";
const FENCED: &str = "only the holder of the lock claims or finishes";
const ON_TIME: &str = "a run is not early, and misses only what the rule allows";
const REMOVED: &str = "a run does not revive a removed job";
const AWAKE: &str = "a runner that waits misses neither its time nor a change";
const REPEATED: &str = "an occurrence is attempted again";
const TWICE: &str = "two occurrences are finished";
const DEPOSED: &str = "a deposed runner fails to finish";
const UNDISTURBED: &str = "a new schedule does not fail the run in progress";

const LOCK: &str = "lock";
const SECOND: Duration = Duration::from_secs(1);
/// The wall clock at the beginning. The job was declared one interval earlier, so it is due.
const ORIGIN: UnixMillis = UnixMillis(60_000);

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("jobs", "a job as a key, with a fenced runner")
        .model_world("takeover", "a runner is deposed at any moment", |level| {
            let scope = Scope::new(2).ticks(1).failures(by_level(level, 0, 1, 2));
            (Runners::new(&[1, 1]), scope.goals(&[REPEATED, DEPOSED]))
        })
        .model_world("restarts", "a crash, lost replies, late and repeated requests", |level| {
            let scope = Scope::new(1).ticks(1).crashes(1).failures(1).duplicates(1);
            (Runners::new(&[by_level(level, 2, 3, 4)]), scope.goals(&[REPEATED, TWICE]))
        })
        .model_world("missed", "late runs, a window to catch up, and a clock that steps back", |level| {
            let model =
                Runners { catch_up: SECOND, steps_back: 1, ..Runners::new(&[by_level(level, 2, 3, 3)]) };
            (model, Scope::new(1).ticks(3).goals(&[TWICE]))
        })
        .model_world("declarations", "the job is declared again, or removed, during a run", |_| {
            let model = Runners { declarations: 1, removals: 1, ..Runners::new(&[1]) };
            (model, Scope::new(1).ticks(1).goals(&[]))
        })
        .model_world("new-schedule", "the schedule changes during a run", |_| {
            let model = Runners { declarations: 1, declares_cron: true, ..Runners::new(&[2]) };
            (model, Scope::new(1).ticks(1).goals(&[TWICE]))
        })
        .model_simulated::<Runners>()
}

#[derive(Clone, Debug, Hash)]
struct Runners {
    interval: Duration,
    catch_up: Duration,
    runners: Vec<Runner>,
    /// Whether a runner takes the lock only if the job is due, as a real one does.
    polls_first: bool,
    steps_back: u32,
    declarations: u32,
    /// Whether a declaration has another schedule: a cron expression for every second.
    declares_cron: bool,
    removals: u32,
    /// The occurrences whose work was done.
    worked: BTreeSet<UnixMillis>,
    /// The occurrences that follow those, as their runners were told.
    following: BTreeSet<UnixMillis>,
    /// The token and the revision of the latest successful claim or finish.
    accepted: Option<(Revision, Revision)>,
    was_repeated: bool,
    was_deposed: bool,
}

#[derive(Clone, Debug, Default, Hash)]
struct Runner {
    starts: u32,
    is_busy: bool,
    /// The claimed occurrence, and the token.
    run: Option<(ClaimedRun, Revision)>,
    behind: Duration,
}

#[derive(Clone, Copy, Debug, Hash)]
enum Action {
    Start,
    Work,
    StepBack,
    Declare,
    Remove,
}

#[derive(Clone, Debug, Hash)]
enum Call {
    Poll,
    Lock,
    Read(Revision),
    Claim(JobClaim, Revision),
    Finish(ClaimedRun, Revision),
    Declare,
    Other,
}

/// What the log has done.
#[derive(Clone, Debug, Default, Hash)]
struct Past {
    tokens: Vec<Revision>,
    /// The occurrences that the job has moved past.
    passed: BTreeSet<UnixMillis>,
    is_removed: bool,
}

fn job(schedule: Schedule, catch_up: Duration) -> Option<Job> {
    let mut job = Job::new("j", schedule).ok()?;
    job.catch_up = catch_up;
    Some(job)
}

/// The oldest unfinished occurrence in `state`.
fn next_due(state: &Keyspace) -> Option<UnixMillis> {
    let job = job(Schedule::once(ORIGIN), Duration::ZERO)?;
    let state = job.poll(state.get(job.key().as_bytes()), ORIGIN.after(SECOND * 86_400)).ok()?;
    if let JobState::Due(occurrence) = state { Some(occurrence.due) } else { None }
}

fn finish(run: ClaimedRun, token: Revision, cx: &mut Client<'_, Runners>) {
    let txn = run.finish();
    cx.write(Call::Finish(run, token), txn.into());
}

impl Runners {
    /// A job of every second. Each runner has its number of `starts`.
    fn new(starts: &[u32]) -> Self {
        Self {
            interval: SECOND,
            catch_up: Duration::ZERO,
            runners: starts.iter().map(|&starts| Runner { starts, ..Runner::default() }).collect(),
            polls_first: false,
            steps_back: 0,
            declarations: 0,
            declares_cron: false,
            removals: 0,
            worked: BTreeSet::new(),
            following: BTreeSet::new(),
            accepted: None,
            was_repeated: false,
            was_deposed: false,
        }
    }

    fn job(&self) -> Option<Job> {
        job(Schedule::every(self.interval).ok()?, self.catch_up)
    }

    fn wall(&self, client: usize, now: Time) -> UnixMillis {
        UnixMillis(0)
            .after(ORIGIN.after(now.since(Time::ZERO)).since(UnixMillis(0)) - self.runners[client].behind)
    }

    fn read(&self, call: Call, cx: &mut Client<'_, Self>) {
        let Some(job) = self.job() else { return };
        cx.read(call, Query::Get(Get::new(job.key())));
    }

    /// Continues after a read of the job. `None` if the runner is idle again.
    fn on_read(&self, call: &Call, found: &Found, cx: &mut Client<'_, Self>) -> Option<()> {
        let (job, wall) = (self.job()?, self.wall(cx.id(), cx.now()));
        if matches!(call, Call::Declare) {
            let job = if self.declares_cron {
                Job::new("j", Schedule::cron("* * * * * *").ok()?).ok()?
            } else {
                job
            };
            cx.write(Call::Other, job.declare(Some(found.entries.first()?), wall).ok()??.into());
            return Some(());
        }
        let token = if let Call::Read(token) = *call { Some(token) } else { None };
        let held = token.map(|token| Compare::modified_at(LOCK, token));
        let claim = match JobStep::after_read(&job, found, wall, held).ok()? {
            JobStep::Claim(claim) => claim,
            JobStep::Lock => {
                cx.write(Call::Lock, Put::new(LOCK, "").into());
                return Some(());
            }
            JobStep::Wait(from, pause) => {
                let is_due = |time| matches!(job.poll(found.entries.first(), time), Ok(JobState::Due(_)));
                let just_before = UnixMillis(wall.after(pause).0 - 1);
                cx.ensure(from == found.revision.next() && !is_due(just_before), AWAKE);
                return None;
            }
            JobStep::End => return None,
        };
        let run = claim.occurrence();
        // The oldest occurrence that must not be missed.
        let mut kept = run.due.after(self.interval);
        while kept.after(self.catch_up) <= wall {
            kept = kept.after(self.interval);
        }
        cx.ensure(run.due <= wall && run.following == Some(kept), ON_TIME);
        let txn = claim.txn();
        cx.write(Call::Claim(claim, token?), txn.into());
        Some(())
    }

    fn on_written(&mut self, call: Call, outcome: &Outcome, cx: &mut Client<'_, Self>) -> Option<()> {
        match (call, outcome) {
            (Call::Lock, _) => self.read(Call::Read(outcome.revision()), cx),
            (Call::Claim(claim, token), Outcome::Txn(outcome)) => {
                // A runner that was deposed may not have noticed it.
                let run = claim.on_outcome(outcome, true)?;
                self.accepted = Some((token, outcome.revision));
                self.was_repeated |= run.occurrence().attempt > 1;
                self.runners[cx.id()].run = Some((run, token));
            }
            (Call::Finish(run, token), Outcome::Txn(outcome)) => {
                if let Some(run) = run.rescheduled(outcome) {
                    finish(run, token, cx);
                    return Some(());
                }
                let is_finished = ClaimedRun::on_finished(outcome).is_ok();
                self.accepted = is_finished.then_some((token, outcome.revision));
                self.was_deposed |= !is_finished;
                return None;
            }
            _ => return None,
        }
        Some(())
    }
}

impl Model for Runners {
    type State = Keyspace;
    type Action = Action;
    type Tag = Call;
    type Ghost = Past;

    fn actions(&self, client: usize, _now: Time) -> Vec<Action> {
        let runner = &self.runners[client];
        let possible = [
            (Action::Start, runner.starts > 0 && !runner.is_busy),
            (Action::Work, runner.run.is_some()),
            (Action::StepBack, self.steps_back > 0 && !self.worked.is_empty()),
            (Action::Declare, self.declarations > 0 && client == 0),
            (Action::Remove, self.removals > 0 && runner.run.is_some()),
        ];
        possible.into_iter().filter_map(|(action, is_possible)| is_possible.then_some(action)).collect()
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        let (job, runner) = (self.job(), &mut self.runners[cx.id()]);
        match action {
            Action::Start => {
                (runner.starts, runner.is_busy) = (runner.starts - 1, true);
                if self.polls_first {
                    self.read(Call::Poll, cx);
                } else {
                    cx.write(Call::Lock, Put::new(LOCK, "").into());
                }
            }
            Action::Work => {
                let Some((run, token)) = runner.run.take() else { return };
                self.worked.insert(run.occurrence().due);
                self.following.extend(run.occurrence().following);
                finish(run, token, cx);
            }
            Action::StepBack => {
                (self.steps_back, runner.behind) = (self.steps_back - 1, runner.behind + self.interval * 2);
            }
            Action::Declare => {
                self.declarations -= 1;
                self.read(Call::Declare, cx);
            }
            Action::Remove => {
                self.removals -= 1;
                job.into_iter().for_each(|job| cx.write(Call::Other, Delete::new(job.key()).into()));
            }
        }
    }

    fn reply(&mut self, call: Call, reply: Reply<Keyspace>, cx: &mut Client<'_, Self>) {
        let is_of_run = !matches!(call, Call::Declare | Call::Other);
        let continues = match reply {
            Reply::Read(Ok(Answer::Found(found))) => self.on_read(&call, &found, cx),
            Reply::Written(Ok(outcome)) => self.on_written(call, &outcome, cx),
            _ => None,
        };
        if is_of_run {
            self.runners[cx.id()].is_busy = continues.is_some();
        }
    }

    fn crash(&mut self, cx: &mut Client<'_, Self>) {
        let runner = &mut self.runners[cx.id()];
        (runner.is_busy, runner.run) = (false, None);
    }

    fn prepared(&self) -> Vec<Command> {
        let declaration = self.job().and_then(|job| job.declare(None, UnixMillis(ORIGIN.0 - 1)).ok()?);
        declaration.into_iter().map(Command::from).collect()
    }

    fn observe(
        past: &mut Past,
        before: &Keyspace,
        entry: Entry<'_, Keyspace>,
        after: &Keyspace,
    ) -> Result<(), &'static str> {
        match entry {
            Entry::Command { command: Command::Put(_), .. } => past.tokens.push(after.revision()),
            Entry::Command { command: Command::Delete(_), .. } => past.is_removed = true,
            _ => {}
        }
        match (next_due(before), next_due(after)) {
            (_, Some(_)) if past.is_removed => Err(REMOVED),
            (Some(old), Some(new)) if old != new => {
                past.passed.insert(old);
                ensure(new > old, NEVER_AGAIN)
            }
            _ => Ok(()),
        }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::observed(NEVER_AGAIN),
            Property::observed(ON_TIME),
            Property::observed(REMOVED),
            Property::observed(AWAKE),
            Property::always(AT_LEAST_ONCE, |view: &View<'_, Self>| {
                let skips_none = next_due(view.state).is_none_or(|due| view.model.following.contains(&due));
                view.ghost.passed.is_subset(&view.model.worked)
                    && (view.ghost.passed.is_empty() || skips_none)
            }),
            Property::always(FENCED, |view: &View<'_, Self>| {
                let is_latest =
                    |(token, at)| view.ghost.tokens.iter().all(|other| *other <= token || *other > at);
                view.model.accepted.is_none_or(is_latest)
            }),
            Property::sometimes(REPEATED, |view: &View<'_, Self>| view.model.was_repeated),
            Property::sometimes(TWICE, |view: &View<'_, Self>| view.ghost.passed.len() > 1),
            Property::sometimes(DEPOSED, |view: &View<'_, Self>| view.model.was_deposed),
        ];
        if self.declares_cron {
            // That world has one runner, and no fault.
            properties.push(Property::always(UNDISTURBED, |view: &View<'_, Self>| !view.model.was_deposed));
        }
        properties
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        let clients = if rng.per_mille(500) { 2 } else { 3 };
        let model = Self {
            interval: SECOND * to_u32(rng.between(3, 5)),
            catch_up: SECOND * 6 * to_u32(rng.below(2)),
            polls_first: true,
            steps_back: to_u32(rng.below(2)),
            declarations: to_u32(rng.below(8)),
            removals: rng.per_mille(300).into(),
            ..Self::new(&vec![u32::MAX; clients])
        };
        (model, Scope::new(clients).drift(1).crashes(1).duplicates(1))
    }

    /// Nothing is overdue by the slowest clock, and every run has ended.
    fn is_settled(view: &View<'_, Self>) -> bool {
        let slowest =
            (0..view.model.runners.len()).map(|client| view.model.wall(client, view.clock(client))).min();
        next_due(view.state).is_none_or(|due| Some(due) > slowest)
            && view.model.runners.iter().all(|runner| !runner.is_busy)
    }
}

/// The fuzz targets.
#[must_use]
#[inline]
pub fn targets() -> &'static [Target] {
    &[("jobs_data", data), ("jobs_world", world)]
}

/// Fuzzes the world.
///
/// # Errors
/// The violated property.
pub fn world(bytes: &[u8]) -> fuzz::Outcome {
    state_machine::fuzz::<Runners>(bytes)
}

/// Reads the bytes as a stored job, which any client can write, and as the words of a cron expression.
///
/// # Errors
/// The violated property.
pub fn data(bytes: &[u8]) -> fuzz::Outcome {
    const WORDS: [&str; 16] =
        ["*", "*", "*", "*", "*", "1", "2", "31", "*/7", "1-5", "5#2", "L", "15W", "FEB", "0,9", "?"];
    let words: Vec<_> = bytes.iter().take(5).map(|byte| WORDS[usize::from(byte % 16)]).collect();
    let mut values = vec![Put::new("quorate/jobs/j", bytes).into()];
    for text in [words.join(" ").as_str(), &String::from_utf8_lossy(bytes)] {
        let declared =
            Schedule::cron(text).ok().and_then(|cron| job(cron, SECOND)?.declare(None, ORIGIN).ok()?);
        values.extend(declared.map(Command::from));
    }
    let (Some(mut job), mut accepted) = (job(Schedule::once(ORIGIN), SECOND), 0) else { return Ok(0) };
    job.max_overdue = Duration::MAX;
    for value in values {
        let mut keyspace = Keyspace::default();
        let _ = keyspace.apply(Index(1), value);
        for now in [0, 1 << 41, u64::MAX].map(UnixMillis) {
            if let Ok(JobState::Due(run)) = job.poll(keyspace.get(job.key().as_bytes()), now) {
                ensure(run.due <= now && run.following.is_none_or(|next| next > run.due), ON_TIME)?;
                accepted += 1;
            }
        }
    }
    Ok(accepted)
}
