//! Answers pending requests as entries are applied.
//!
//! Every replica computes every response, so the leader never sends one. A follower recognises its own
//! forwarded write in the log by its session and number. So a lost message, a change of leader and a snapshot
//! that skips the entry all have the same remedy: to send the same number again.
//!
//! No answer waits for an fsync. Each one depends only on committed entries, which a majority has on disk
//! already.

use alloc::vec::Vec;

use smallvec::SmallVec;

use super::dispatch::{Fence, OwnSession};
use super::pending::{Key, Pending, Task, Wait};
use super::window::Window;
use crate::id::RequestId;
use crate::machine::Context;
use crate::raft::{Index, Position, Term};
use crate::replicated::application::{Application, Sequel};
use crate::replicated::sessions::Outcome;
use crate::replicated::{Cause, CommandNumber, Error, Halt, Notice, Operation, Replica, SessionId, Timer};

const FIRST_ENTRY: Wait = Wait::Entry(Index(0), Term(0));

impl<S: Application> Replica<S> {
    /// An entry was applied. `term_before` is the term of the entry before it.
    pub(in crate::replicated) fn on_applied(
        &mut self,
        outcome: Option<Outcome<S::Response>>,
        term_before: Term,
        cx: &mut impl Context<Self>,
    ) {
        let Position { index, term } = self.applier.applied;
        self.is_unblocked |= self.fence == Fence::At(index);
        self.clock.on_applied(matches!(outcome, Some(Outcome::Advanced(_))));
        if matches!(
            outcome,
            Some(Outcome::Written(_) | Outcome::Attempted(_, Ok(_)) | Outcome::Advanced(true))
        ) {
            self.digests.is_stale = true;
            self.quota.on_state_changed();
        }
        self.retirement.has_history |= matches!(
            outcome,
            Some(Outcome::Written(_) | Outcome::Attempted(_, Ok(_)) | Outcome::Advanced(_))
        );
        let may_have_ids = matches!(outcome, Some(Outcome::Written(_) | Outcome::Opened(..)));
        if may_have_ids || self.level() > 0 {
            self.end_founding(cx);
        }
        match self.applier.state.application.take_sequel() {
            Some(Sequel::Halt(halt)) => return self.stop(halt, cx),
            Some(Sequel::Retire) => self.retire_entries(index),
            None => {}
        }
        let mut response = None;
        match outcome {
            Some(Outcome::Unreadable) => return self.stop(Halt::UnreadableCommand(index), cx),
            Some(Outcome::Retired) => return self.stop(Halt::RetiredVersion(self.version()), cx),
            Some(Outcome::Written(written)) => response = Some(written),
            Some(Outcome::Attempted(number, result)) => self.on_attempted(number, &result, cx),
            Some(Outcome::Opened(node, session)) if node == self.raft().id() => self.on_opened(session, cx),
            Some(Outcome::VersionSet) => {
                self.retire_earlier_entries();
                self.on_upgraded();
            }
            Some(Outcome::TakeDigest) => self.take_digest(cx),
            Some(Outcome::CompareDigest(peer, index, digest)) => self.compare_digest(peer, index, digest, cx),
            _ => {}
        }
        // Answer the requests whose entry was appended at this index. If the applied entry has another term,
        // a later leader has overwritten theirs, so they will never run.
        while let Some((wait, key)) = self.pending.first(FIRST_ENTRY, Wait::Entry(index, Term(u64::MAX))) {
            if wait != Wait::Entry(index, term) {
                self.fail_as_replaced(key, cx);
            } else if let Some(response) = response.take() {
                self.answer_write(key, response, cx);
            } else {
                self.answer(key, |id| Notice::Done { id }, cx);
            }
        }
        if !self.applier.state.new_pages.is_empty() {
            self.archive_pages(cx);
        }
        if term > term_before && self.halt.is_none() {
            if self.raft().is_leader() && term == self.raft().term() {
                self.check_levels(cx);
            }
            self.continue_catching_up(cx);
            // Terms never decrease along a log. Now that an entry of `term` is committed, our entries from
            // earlier terms at later indices can never commit, so fail their requests right away.
            let later = self.pending.waiting(FIRST_ENTRY, Wait::Entry(Index(u64::MAX), term));
            let lost: Vec<_> =
                later.filter(|(wait, _)| matches!(wait, Wait::Entry(_, own) if *own < term)).collect();
            for (_, key) in lost {
                self.fail_as_replaced(key, cx);
            }
        }
    }

    fn on_attempted(
        &mut self,
        number: CommandNumber,
        result: &Result<S::Response, Cause>,
        cx: &mut impl Context<Self>,
    ) {
        let wait = Wait::Number(number.session, number.number);
        for (_, key) in self.pending.waiting(wait, wait).collect::<SmallVec<_, 1>>() {
            let acknowledges_more = |request: &Pending<_>| matches!(request.task, Task::Write { number: Some(own), .. } if own.acknowledged > number.acknowledged);
            match result {
                Ok(response) => self.answer_write(key, response.clone(), cx),
                // The session was full for an earlier attempt, but the pending request acknowledges more
                // responses and may still succeed. Keep waiting for its own entry.
                Err(Cause::SessionFull) if self.pending.get(key).is_some_and(acknowledges_more) => {}
                Err(cause) => self.fail(key, *cause, cx),
            }
        }
        if let Some(probe) = self.own_probe(number) {
            self.on_probe_applied(probe, cx);
        }
    }

    /// Handles a session that the log has opened for this node (`None` if too many are open). New sessions
    /// are interchangeable, so it goes to our own forwarding if that needs one, and otherwise to the oldest
    /// waiting request.
    fn on_opened(&mut self, session: Option<SessionId>, cx: &mut impl Context<Self>) {
        // An `Open` at or before the fence may date from before our restart, and its session may have been
        // used already. Taking it could answer a new command with an old response (see `Fence`).
        if !matches!(self.fence, Fence::At(fence) if self.applier.applied.index > fence) {
            return;
        }
        let client = self.pending.first(Wait::Session, Wait::Session).map(|(_, key)| key);
        match (session, client, self.own_session) {
            (Some(session), _, OwnSession::Opening) | (Some(session), None, OwnSession::None) => {
                (self.own_session, self.is_unblocked) = (OwnSession::Open { session, next: 0 }, true);
            }
            (Some(session), Some(key), _) => self.answer(key, |id| Notice::SessionOpened { id, session }, cx),
            (None, Some(key), _) => self.fail(key, Cause::TooManySessions, cx),
            (Some(unused), None, _) => self.send_to_leader(Operation::Close(unused), cx),
            (None, None, _) => {}
        }
    }

    /// Called after a snapshot has replaced the state.
    ///
    /// A snapshot does not show which entries it contains. So for a request that waited for an entry at one
    /// of its indices, we cannot tell whether it ran, and we let it time out as `Unknown`. A write in a
    /// session finds its response when it is retried.
    pub(in crate::replicated) fn on_restored(&mut self, cx: &mut impl Context<Self>) {
        self.applier.state.announce_level();
        self.end_founding(cx);
        self.applier.archive.covered = (self.applied(), self.applier.state.sealed.pages);
        self.archive_pages(cx);
        self.on_upgraded();
        self.retirement.on_restored(self.version());
        self.digests.is_stale = true;
        let last = Wait::Entry(self.applier.applied.index, Term(u64::MAX));
        while let Some((_, key)) = self.pending.first(FIRST_ENTRY, last) {
            self.pending.set_wait(key, Wait::Raft);
        }
    }

    /// The next read whose read index is applied.
    pub(in crate::replicated) fn ready_read(&self) -> Option<Key> {
        let applied = Wait::Applied(self.applier.applied.index);
        self.pending.first(Wait::Applied(Index(0)), applied).map(|(_, key)| key)
    }

    pub(in crate::replicated) fn answer_reads(&mut self, cx: &mut impl Context<Self>) {
        while self.may_call()
            && let Some(key) = self.ready_read()
        {
            self.budget.spend();
            let Some(Pending { id, task, .. }) = self.finish(key, cx) else { continue };
            // The read index is applied and the state has only committed entries, so the answer need not wait
            // for an fsync.
            match task {
                Task::Read(query) | Task::ReadLocal(query) | Task::ReadCaughtUp(query) => {
                    cx.notify_immediate(Notice::Answered { id, answer: self.state().query(query) });
                }
                Task::Backup(unix_time) => {
                    cx.notify_immediate(Notice::BackupReady { id, permit: self.permit_backup(unix_time) });
                }
                Task::Write { .. } | Task::Open | Task::Page | Task::Admin => {}
            }
        }
    }

    pub(in crate::replicated) fn answer(
        &mut self,
        key: Key,
        notice: impl FnOnce(RequestId) -> Notice<S::Response, S::Answer>,
        cx: &mut impl Context<Self>,
    ) {
        if let Some(request) = self.finish(key, cx) {
            // Answers depend only on committed entries, so they need not wait for an fsync.
            cx.notify_immediate(notice(request.id));
        }
    }

    pub(in crate::replicated) fn fail(&mut self, key: Key, cause: Cause, cx: &mut impl Context<Self>) {
        self.applier.raft.abandon_change(key);
        if let Some(request) = self.finish(key, cx) {
            // A failure promises nothing about our disk, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Failed { id: request.id, error: request.error(cause) });
        }
    }

    /// Answers a write whose entry was just applied.
    fn answer_write(&mut self, key: Key, response: S::Response, cx: &mut impl Context<Self>) {
        let Some(write) = self.finish(key, cx) else { return };
        if self.needs_retry_timer() {
            self.window.limit.on_success(write.load());
        }
        // The entry is committed, so a majority has it on disk. The answer need not wait for our own fsync.
        cx.notify_immediate(Notice::Applied { id: write.id, response });
    }

    fn fail_as_replaced(&mut self, key: Key, cx: &mut impl Context<Self>) {
        self.answer(key, |id| Notice::Failed { id, error: Error::NotApplied(Cause::Replaced) }, cx);
    }

    fn finish(&mut self, key: Key, cx: &mut impl Context<Self>) -> Option<Pending<S::Query>> {
        let request = self.pending.remove(key)?;
        if let Wait::Number(session, number) = request.wait() {
            self.is_unblocked |= self.blocks_own_session(session, number);
        }
        if !self.needs_retry_timer() {
            // The window ages its history on the retry timer. We are about to cancel that timer, so reset the
            // window instead of letting it go stale.
            self.window = Window::default();
            cx.cancel_timer(Timer::Retry);
        }
        Some(request)
    }
}
