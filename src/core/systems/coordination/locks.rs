//! Fair distributed locks, semaphores and leader election, as one client of the keyspace.
//!
//! Applications call `lock` or `campaign` of `driver::coordination::KeyspaceNode`. This module is for an event loop of your own.
//!
//! A [`Contender`] is granted a lease, and creates the key `NAME/LEASE` under it. The keys of one name form a queue, in the
//! order of the revisions that created them. A contender holds once fewer keys than permits are older than its own. This is
//! the layout of etcd's recipes, so `etcdctl lock NAME` waits in the same queue.
//!
//! - **Each acquisition has its own lease.** To release or cancel, the contender revokes it. So a delayed
//!   request cannot create a key that nobody owns, and a lost revocation delays the successor by at most one
//!   TTL.
//! - **All contenders must agree on the number of permits.** A contender never holds while an older key has
//!   another number. It fails if that key is the oldest, and otherwise waits for it to go away.
//! - **Reads are local.** A key that is older than ours cannot appear later. So if any replica, however
//!   stale, shows our key at the front of the queue, we held the lock at that moment. The [`Holder`] decides
//!   whether we still do.
//! - **With a [lease of the caller](Claim::lease), we do not know its deadline.** So we confirm through the
//!   log that our key still exists before we report that we hold.
//! - **Each transaction has only one condition**, so locks work with the lowest `max_txn_ops`. Only the
//!   deletion of a key that several calls share needs more.
//! - **A waiter watches only its own key and those just before it.** A hand-over is one write, and wakes one
//!   waiter of a lock.
//!
//! ```
//! use quorate::coordination::keyspace::Keyspace;
//! use quorate::coordination::locks::{Claim, Contender, Move, RecipeError, Standing};
//! use quorate::{raft::Index, replicated::StateMachine, time::Time};
//!
//! let (mut keyspace, now) = (Keyspace::default(), Time::ZERO);
//! let mut run = |contender: &mut Contender| loop {
//!     match contender.poll(now) {
//!         Move::Write(command) => contender.written(keyspace.apply(Index(1), command).map_err(RecipeError::Refused), now),
//!         Move::Read(get) => contender.read(keyspace.range(&get).map_err(RecipeError::Refused), now),
//!         _ => return contender.standing(now).clone(),
//!     }
//! };
//! let (mut first, mut second) = (Contender::new(Claim::lock("a"))?, Contender::new(Claim::lock("a"))?);
//! assert_eq!((run(&mut first), run(&mut second)), (Standing::Holding, Standing::Waiting));
//! first.release();
//! run(&mut first);
//! second.changed();
//! assert_eq!(run(&mut second), Standing::Holding);
//! # Ok::<(), quorate::config::ConfigError>(())
//! ```

// `shared.rs` and `challenge.rs` have the rules for several calls with one lease of the caller. `vigil.rs` decides which keys the
// waiter of a semaphore watches. `registration.rs` has the rules of an instance in the registry.

mod challenge;
mod claim;
mod error;
mod registration;
mod shared;
mod vigil;

use alloc::vec::Vec;

use super::holder::{Duty, Holder};
use super::keyspace::{
    Command, Compare, Delete, EventPage, Found, Get, KeyRange, KeyValue, KeyspaceError, LeaseId, Operand,
    Outcome, Put, Relation, Revision, Txn, TxnOutcome,
};
use crate::config::ConfigError;
use crate::replicated::Error;
use crate::time::Time;
use challenge::{replaced, rewrite_if};
use registration::Publication;
use shared::Sharing;
use vigil::Vigil;

pub use claim::Claim;
pub(super) use claim::{children, prefix_of};
pub use error::RecipeError;

/// One acquisition of a [`Claim`], from the grant of its lease to the revocation.
///
/// A driver calls [`poll`](Self::poll) until it returns [`Move::Wait`], and again after each other call. It answers each
/// write and each read once. When a [watched](Self::watched) key has an event, it calls [`notified`](Self::notified) or
/// [`changed`](Self::changed).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Contender {
    claim: Claim,
    standing: Standing,
    attempt: Attempt,
    pending: Option<Pending>,
    /// After a failure, we send no write or read before this time.
    not_before: Time,
    has_held: bool,
    is_released: bool,
}

/// The state of one attempt to acquire the claim. A contender that starts over gets a new `Attempt` with a
/// new lease, unless the lease is the caller's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Attempt {
    lease: Option<LeaseId>,
    /// Tracks our lease's renewals and deadline. `None` before the grant, or if the caller provides the
    /// lease.
    holder: Option<Holder>,
    /// Our position in the queue: the revision at which our key was created.
    place: Option<Revision>,
    /// Set if our key is under the caller's lease, so that other calls may share it (see `shared.rs`), and
    /// this attempt may have to delete it.
    sharing: Option<Sharing>,
    entrance: Entrance,
    /// A write that our last read of the queue has called for, and that we have not sent yet.
    write: Option<LeasedWrite>,
    confirmed_at: Option<Revision>,
    /// Whether this attempt re-enters the queue, because another call with the same lease has deleted our
    /// shared key.
    is_repeated: bool,
    /// Our key, from the latest read that showed us as holding.
    entry: Option<KeyValue>,
    /// The value that we last sent for our key. If `claim.value` differs, an update is due.
    value: Vec<u8>,
    publication: Publication,
    watch: Option<Vigil>,
    is_over: bool,
    /// The result of removing our key from the queue, once that has finished.
    left: Option<Result<(), RecipeError>>,
}

/// What we know about our key while we have no position in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Entrance {
    #[default]
    Absent,
    /// Creating the key has failed, because it already exists.
    Present,
    /// The write that should have created the key has an unknown outcome.
    Unknown,
}

/// An extra write that is needed only if the caller provides the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LeasedWrite {
    /// A replica has shown our key at the front of the queue, but may be stale. Read the key through the log
    /// to check that it still exists.
    Confirm,
    /// A cancelled call has rewritten our shared key at this revision, to ask whether anyone still waits for
    /// it. Rewrite the key to say that we do (see `challenge.rs`).
    Answer(Revision),
}

/// The write or read that is in flight. There is at most one, apart from renewals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pending {
    Grant { sent: Time },
    Enter,
    Look,
    Confirm,
    Answer,
    Update,
    Register,
    Leave,
    Probe,
    Challenge,
    Withdraw,
}

/// The progress of a [`Contender`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Standing {
    /// It has not held yet.
    Waiting,
    /// It holds the lock, a permit, or the leadership. An instance is registered.
    Holding,
    /// It has lost its place for this reason, and starts again under a new lease. A lock that was held never does.
    /// An instance also has this standing while a renewal is overdue or a write has failed. It then retains its lease and its key.
    Retrying(RecipeError),
    /// It has ended for this reason. This is final.
    Ended(RecipeError),
}

/// What the driver of a [`Contender`] must do next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a driver must handle every variant")]
pub enum Move {
    /// Apply this command at most once, and pass the result to [`Contender::written`].
    Write(Command),
    /// Read at any replica, and pass the result to [`Contender::read`].
    Read(Get),
    /// Renew this lease, and pass an answer to [`Contender::renewed`], with the time of this poll. Ignore a failure.
    Renew(LeaseId),
    /// Poll again after the next input, or at this time.
    Wait(Option<Time>),
    /// The release is complete. After an error, the key remains until its lease expires.
    Done(Result<(), RecipeError>),
}

/// The interface to the application.
impl Contender {
    /// A contender that has not sent anything yet.
    ///
    /// # Errors
    /// A field of `claim` is invalid.
    pub fn new(claim: Claim) -> Result<Self, ConfigError> {
        claim.validate()?;
        Ok(Self {
            attempt: Attempt { lease: claim.lease, ..Attempt::default() },
            claim,
            standing: Standing::Waiting,
            pending: None,
            not_before: Time::ZERO,
            has_held: false,
            is_released: false,
        })
    }

    /// The progress at `now`. This is the check of validity.
    pub fn standing(&mut self, now: Time) -> &Standing {
        if self.claim.is_registration() {
            self.review_registration(now);
        } else if self.attempt.holder.as_mut().is_some_and(|holder| !holder.is_valid(now)) {
            self.fail(RecipeError::LeaseLost);
        }
        &self.standing
    }

    /// The own key, once the contender has held. Its creation revision is the fencing token.
    #[must_use]
    pub const fn entry(&self) -> Option<&KeyValue> {
        self.attempt.entry.as_ref()
    }

    /// Under a [lease of the caller](Claim::lease), a revision at which the log has confirmed the hold.
    #[must_use]
    pub const fn confirmed_at(&self) -> Option<Revision> {
        self.attempt.confirmed_at
    }

    /// The time before which the own lease does not expire.
    #[must_use]
    pub fn deadline(&self) -> Option<Time> {
        self.attempt.holder.as_ref().map(Holder::deadline)
    }

    /// Replaces the value of the own key. A delayed write never replaces a later one. If the write fails, a lock ends, and an instance
    /// repeats it.
    pub fn set_value(&mut self, value: Vec<u8>) {
        self.claim.value = value;
        self.attempt.publication.failure = None;
    }

    /// Whether the keyspace has confirmed the latest value.
    #[must_use]
    pub fn is_published(&self) -> bool {
        self.standing == Standing::Holding
            && self.attempt.value == self.claim.value
            && self.pending != Some(Pending::Update)
            && !self.attempt.publication.is_unconfirmed
    }

    /// Releases or cancels. Validity and renewals end at once. Continue to poll until [`Move::Done`].
    pub fn release(&mut self) {
        self.is_released = true;
        self.attempt.is_over = true;
        if !matches!(self.standing, Standing::Ended(_)) {
            self.standing = Standing::Ended(RecipeError::Released);
        }
    }

    /// As [`release`](Self::release), but a key under the caller's lease remains.
    pub fn detach(&mut self) {
        self.attempt.sharing = None;
        self.attempt.entrance = Entrance::Absent;
        self.release();
    }
}

/// The interface to the driver.
impl Contender {
    /// The next move.
    pub fn poll(&mut self, now: Time) -> Move {
        let is_registration = self.claim.is_registration();
        if is_registration {
            self.review_registration(now);
        }
        let mut wake_at = None;
        if let Attempt { lease: Some(lease), holder: Some(holder), is_over: false, .. } = &mut self.attempt {
            let duty = if is_registration { holder.poll_without_deadline(now) } else { holder.poll(now) };
            match duty {
                Duty::Renew => return Move::Renew(*lease),
                Duty::Sleep(until) => wake_at = Some(until),
                Duty::Lost => self.fail(RecipeError::LeaseLost),
            }
        }
        if self.pending.is_some() {
            return Move::Wait(wake_at);
        }
        if now < self.not_before {
            return Move::Wait(Some(wake_at.map_or(self.not_before, |at| at.min(self.not_before))));
        }
        if self.attempt.is_over { self.leave(now) } else { self.proceed(now).unwrap_or(Move::Wait(wake_at)) }
    }

    /// The keys to watch, and the first revision of interest.
    #[must_use]
    pub fn watched(&self) -> Option<(&[KeyRange], Revision)> {
        let Vigil { keys, from, .. } = self.attempt.watch.as_ref().filter(|_| !self.attempt.is_over)?;
        Some((keys, *from))
    }

    /// Reports an event of a watched key, or that the watch has failed. A needless call costs one read.
    pub fn changed(&mut self) {
        self.attempt.watch = None;
    }

    /// Reports the `page` of a watch of `keys` that began at `from`. Unlike [`changed`](Self::changed), it saves the waiter of a
    /// semaphore its read while no permit can be free. [`watched`](Self::watched) then continues after the page.
    pub fn notified(&mut self, keys: &KeyRange, from: Revision, page: &EventPage) {
        self.attempt.watch.take_if(|vigil| !vigil.absorb(keys, from, page));
    }

    /// Reports the result of [`Move::Write`].
    pub fn written(&mut self, result: Result<Outcome, RecipeError>, now: Time) {
        let attempt = &mut self.attempt;
        let Some(pending) = self.pending.take_if(|pending| *pending != Pending::Look) else { return };
        match (pending, result) {
            (Pending::Leave | Pending::Probe | Pending::Challenge | Pending::Withdraw, result) => {
                self.cleaned_up(pending, result, now);
            }
            (Pending::Register, result) => self.registered(result, now),
            (Pending::Confirm, Ok(Outcome::Txn(outcome))) => self.confirmed(&outcome),
            (Pending::Answer, Ok(Outcome::Txn(outcome))) => {
                attempt.sharing.iter_mut().for_each(|sharing| sharing.rewrote(&outcome));
            }
            (Pending::Answer, Err(_)) => {
                self.changed();
                self.pause(now);
            }
            (Pending::Grant { sent }, Ok(Outcome::Granted(granted))) => {
                (attempt.lease, attempt.holder) =
                    (Some(granted.id), Some(Holder::new(self.claim.terms, sent)));
            }
            (Pending::Enter, Ok(Outcome::Txn(outcome))) => self.entered(&outcome),
            (Pending::Enter, Err(error @ RecipeError::Unavailable(Error::Unknown(_)))) => {
                attempt.entrance = Entrance::Unknown;
                self.fail(error);
            }
            (_, Err(RecipeError::Refused(KeyspaceError::LeaseNotFound(_)))) if attempt.is_repeated => {
                self.fail(RecipeError::KeyLost);
            }
            (Pending::Update, Ok(Outcome::Txn(outcome)))
                if replaced(&outcome).map(KeyValue::create_revision) == attempt.place => {}
            (_, Err(RecipeError::Refused(KeyspaceError::LeaseNotFound(_)))) if attempt.holder.is_some() => {
                self.fail(RecipeError::LeaseLost);
            }
            (_, result) => self.fail(result.err().unwrap_or(RecipeError::KeyLost)),
        }
    }

    fn entered(&mut self, outcome: &TxnOutcome) {
        let attempt = &mut self.attempt;
        if outcome.succeeded {
            attempt.place = Some(replaced(outcome).map_or(outcome.revision, KeyValue::create_revision));
            attempt.sharing = self.claim.lease.map(|_| Sharing::new(outcome.revision));
        }
        let is_present = !outcome.succeeded && attempt.entrance == Entrance::Absent;
        attempt.entrance = if is_present { Entrance::Present } else { Entrance::Absent };
    }

    /// Handles the result of a write that removes our key, or prepares its removal, after the attempt has
    /// failed or was released.
    fn cleaned_up(&mut self, pending: Pending, result: Result<Outcome, RecipeError>, now: Time) {
        let attempt = &mut self.attempt;
        match (pending, result) {
            (Pending::Leave, Ok(Outcome::Txn(outcome)))
                if !outcome.succeeded && self.claim.has_challenges() =>
            {
                self.found_other_call(&outcome);
            }
            (Pending::Probe, Ok(Outcome::Txn(outcome))) if outcome.succeeded => {
                self.entered(&outcome);
                self.found_other_call(&outcome);
            }
            (Pending::Challenge, Ok(Outcome::Txn(outcome))) => self.challenged(&outcome, now),
            (Pending::Withdraw, Ok(Outcome::Txn(outcome))) => self.withdrawn(&outcome),
            (_, Ok(_) | Err(RecipeError::Refused(KeyspaceError::LeaseNotFound(_)))) => {
                attempt.left = Some(Ok(()));
            }
            // The conditional deletion exceeds `max_txn_ops`. Without it we cannot rule out that another call
            // with this lease has acquired the lock, so we must leave the key.
            (Pending::Withdraw, Err(RecipeError::Refused(KeyspaceError::TooManyOps { .. }))) => {
                attempt.left = Some(Ok(()));
            }
            // Retry the removal in two cases. If the lease is the caller's, it may be renewed for ever, so
            // only deleting the key frees the lock. And if we are about to start over, the new attempt would
            // forget this key, and a later release would leave it behind.
            (_, Err(RecipeError::Unavailable(_))) if attempt.holder.is_none() || !self.is_released => {
                self.pause(now);
            }
            (_, Err(error)) => attempt.left = Some(Err(error)),
        }
    }

    /// Reports the result of [`Move::Read`].
    pub fn read(&mut self, result: Result<Found, RecipeError>, now: Time) {
        if self.pending.take_if(|pending| *pending == Pending::Look).is_none() {
            return;
        }
        match (result, &self.attempt) {
            (Ok(found), &Attempt { lease: Some(lease), place: Some(place), is_over: false, .. }) => {
                self.look(&found, lease, place).unwrap_or_else(|reason| self.fail(reason));
            }
            (Ok(found), &Attempt { lease: Some(lease), place: Some(place), .. }) => {
                self.plan_withdrawal(&found, lease, place, now);
            }
            (Ok(_), _) => {}
            (Err(_), _) => self.pause(now),
        }
    }

    /// Reports the answer to the [`Move::Renew`] that was polled at `sent`.
    pub fn renewed(&mut self, lease: LeaseId, sent: Time, is_alive: bool, now: Time) {
        match &mut self.attempt.holder {
            _ if self.attempt.lease != Some(lease) => {}
            Some(holder) if is_alive && self.claim.is_registration() => holder.extend(sent),
            Some(holder) if is_alive => holder.renewed(sent, now),
            _ => self.fail(RecipeError::LeaseLost),
        }
    }

    fn proceed(&mut self, now: Time) -> Option<Move> {
        let Self { claim, attempt, .. } = self;
        let put = |lease| Put::new(claim.key(lease), claim.value.clone()).lease(lease);
        let is_outdated = attempt.value != claim.value || attempt.publication.is_unconfirmed;
        let (pending, next) = match (attempt.lease, attempt.place) {
            (None, _) => {
                (Pending::Grant { sent: now }, Move::Write(Command::Grant { id: None, ttl: claim.terms.ttl }))
            }
            (Some(lease), place) if claim.is_registration() && (place.is_none() || is_outdated) => {
                (Pending::Register, attempt.publication.write(put(lease)))
            }
            (Some(lease), None) => (Pending::Enter, Move::Write(enter(put(lease), attempt.entrance))),
            (Some(lease), Some(place)) if attempt.write.is_some() => {
                let (pending, next) = attempt.write.take()?.write(&claim.key(lease), place);
                self.pending = Some(pending);
                return Some(next);
            }
            (Some(lease), Some(_)) if is_outdated => {
                let update = Txn::new().when(has_lease(&claim.key(lease), Some(lease)));
                (Pending::Update, Move::Write(update.then(put(lease).with_previous()).into()))
            }
            _ if attempt.watch.is_some() => return None,
            (Some(lease), Some(place)) => {
                let is_queued = claim.permits.is_some() && attempt.entry.is_none();
                let get =
                    if is_queued { Get::prefix(claim.prefix.clone()) } else { Get::new(claim.key(lease)) };
                (Pending::Look, Move::Read(get.max_create(place)))
            }
        };
        attempt.value.clone_from(&claim.value);
        self.pending = Some(pending);
        Some(next)
    }

    /// Handles a read of the queue up to our own key. Decides whether we hold, and which keys to watch next.
    /// An error ends the attempt.
    fn look(&mut self, found: &Found, lease: LeaseId, place: Revision) -> Result<(), RecipeError> {
        let Self { claim, attempt, .. } = self;
        let key = claim.key(lease);
        if found.revision < place {
            // This replica has not applied the creation of our key yet. Watch for that event, and then read
            // again.
            attempt.watch = Some(Vigil::of_key(key, place));
            return Ok(());
        }
        // Ignore keys without a lease. They are ordinary data that happens to share the prefix, and would
        // block the queue for ever, because they never expire.
        let queue = || children(&claim.prefix, &found.entries).filter(|entry| entry.lease().is_some());
        let own = queue().find(|entry| {
            (entry.key(), entry.create_revision(), entry.lease()) == (&key, place, Some(lease))
        });
        if own.is_none() && attempt.sharing.as_ref().is_some_and(|it| it.was_withdrawn(claim, found, place)) {
            *attempt = Attempt { lease: Some(lease), is_repeated: true, ..Attempt::default() };
            return Ok(());
        }
        let own = own.ok_or(RecipeError::KeyLost)?;
        if let Some(sharing) = &mut attempt.sharing {
            sharing.observe(own);
        }
        let older: Vec<_> = queue().filter(|entry| entry.create_revision() < place).collect();
        let conflict = claim.conflict_among(&older)?;
        let permits = claim.permits.map_or(usize::MAX, |permits| permits as usize);
        let from = found.revision.next();
        let vigil = if older.len() < permits && conflict.is_none() {
            if claim.lease.is_some() && attempt.confirmed_at.is_none() {
                attempt.write = Some(LeasedWrite::Confirm);
                return Ok(());
            }
            attempt.entry = Some(own.clone());
            (self.standing, self.has_held) = (Standing::Holding, true);
            Vigil::of_key(key, from)
        } else if !claim.waits {
            return Err(RecipeError::Busy);
        } else if let Some(conflict) = conflict {
            Vigil::behind(conflict, own, from)
        } else {
            Vigil::of_waiter(own, older, permits, from)
        };
        let must_answer = attempt.sharing.as_ref().is_some_and(|sharing| sharing.must_answer(own));
        if must_answer && claim.has_challenges() && attempt.entry.is_none() {
            attempt.write = Some(LeasedWrite::Answer(own.mod_revision()));
        }
        attempt.watch = Some(vigil);
        Ok(())
    }

    /// Removes our key after the attempt has failed or was released. Then either finishes, or starts a new
    /// attempt.
    fn leave(&mut self, now: Time) -> Move {
        // If we have lost the lock, don't revoke the lease until the application releases it. The application
        // may keep working until the lease's deadline, and revoking would let the successor in before that.
        if !self.is_released && matches!(self.standing, Standing::Ended(_)) {
            return Move::Wait(None);
        }
        let command = match self.attempt {
            Attempt { left: None, lease: Some(lease), holder: Some(_), .. } => Command::Revoke(lease),
            Attempt {
                left: None,
                lease: Some(lease),
                place: Some(place),
                sharing: Some(ref sharing),
                ..
            } => {
                if sharing.is_shared(&self.claim, place) {
                    let (pending, next) = sharing.withdraw(&self.claim, lease, place);
                    self.pending = Some(pending);
                    return next;
                }
                // Delete the key only if it is unchanged since we created it. Otherwise a later call with the
                // same lease has written it, and relies on it.
                let key = self.claim.key(lease);
                Command::Txn(Txn::new().when(Compare::modified_at(key.clone(), place)).then(Delete::new(key)))
            }
            // We do not know whether our write has created the key. Rewrite it if it exists under our lease.
            // That tells us its position, and we can then withdraw like any other call that shares it.
            Attempt { left: None, lease: Some(lease), entrance: Entrance::Unknown, .. }
                if self.claim.has_challenges() =>
            {
                let key = self.claim.key(lease);
                self.pending = Some(Pending::Probe);
                return rewrite_if(has_lease(&key, Some(lease)), &key);
            }
            _ if self.is_released => return Move::Done(self.attempt.left.clone().unwrap_or(Ok(()))),
            _ => {
                self.attempt = Attempt::default();
                self.pause(now);
                return Move::Wait(Some(self.not_before));
            }
        };
        self.pending = Some(Pending::Leave);
        Move::Write(command)
    }

    /// Ends the current attempt. We start over if we were still waiting and have lost our lease or key, or if
    /// we are a service instance that had been registered. In all other cases, and always with a lease of the
    /// caller, the contender ends.
    fn fail(&mut self, reason: RecipeError) {
        if core::mem::replace(&mut self.attempt.is_over, true) {
            return;
        }
        let is_loss = matches!(reason, RecipeError::LeaseLost | RecipeError::KeyLost);
        let retries = if self.has_held { self.claim.permits.is_none() } else { is_loss };
        self.standing = if retries && self.claim.lease.is_none() {
            Standing::Retrying(reason)
        } else {
            Standing::Ended(reason)
        };
    }

    fn pause(&mut self, now: Time) {
        self.not_before = now.after((self.claim.terms.ttl / 10).min(core::time::Duration::from_millis(250)));
    }
}

impl LeasedWrite {
    fn write(self, key: &[u8], place: Revision) -> (Pending, Move) {
        match self {
            Self::Confirm => {
                let if_in_place = Txn::new().when(Compare::created_at(key, place));
                (Pending::Confirm, Move::Write(if_in_place.then(Get::new(key)).into()))
            }
            Self::Answer(challenge) => {
                (Pending::Answer, rewrite_if(Compare::modified_at(key, challenge), key))
            }
        }
    }
}

/// The transaction that puts our key into the queue. Normally it creates the key if that is absent.
///
/// If the key already exists with a lease, we overwrite it and keep its position. If it exists without one,
/// we delete it, and create it anew on the next try. Other contenders have ignored that key, so at its old
/// position we would overtake the current holder.
fn enter(put: Put, entrance: Entrance) -> Command {
    let key = put.key.clone();
    if entrance == Entrance::Absent {
        return Txn::new().when(Compare::absent(key)).then(put).into();
    }
    let is_queued = Compare::new(&key, Relation::NotEqual, Operand::Lease(None));
    Txn::new().when(is_queued).then(put.with_previous()).otherwise(Delete::new(key)).into()
}

fn has_lease(key: &[u8], lease: Option<LeaseId>) -> Compare {
    Compare::new(key, Relation::Equal, Operand::Lease(lease))
}
