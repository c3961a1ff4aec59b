//! Performs the calls of a client machine in a world, as the driver does on a node.

use quorate::events::{EventCommand, EventLog, EventResponse};
use quorate::internal::events::{Call, Next, Outcome, Stepped, attempts_of};
use quorate::internal::replicated::client::Attempts;
use quorate::raft::Index;
use quorate::replicated::{Cause, Error};
use quorate_check::state_machine::{Client, Model, Reply};

/// The pending call of one machine, with its attempts.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Caller {
    pending: Option<(Call, Attempts)>,
    is_in_flight: bool,
    /// Whether its node has seen the version that adds [`EventCommand::AppendPaged`].
    has_paged_appends: bool,
}

impl Caller {
    pub(super) fn with_paged_appends() -> Self {
        Self { has_paged_appends: true, ..Self::default() }
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) const fn is_in_flight(&self) -> bool {
        self.is_in_flight
    }

    /// Whether it pauses after a failed attempt, or waits for a change.
    pub(super) const fn is_paused(&self) -> bool {
        !self.is_idle() && !self.is_in_flight
    }

    pub(super) fn call(&self) -> Option<&Call> {
        self.pending.as_ref().map(|(call, _)| call)
    }

    /// Steps a machine until it has a result, or a call is pending.
    pub(super) fn drive<M: Model<State = EventLog>, T, E>(
        &mut self,
        mut outcome: Outcome,
        tag: M::Tag,
        cx: &mut Client<'_, M>,
        mut step: impl FnMut(Outcome) -> Stepped<T, E>,
    ) -> Option<Result<T, E>> {
        loop {
            outcome = match step(outcome) {
                Err(error) => return Some(Err(error)),
                Ok(Next::Done(result)) => return Some(Ok(result)),
                // The clients of a world know no index of the log. They have only cursors that it has issued.
                Ok(Next::Call(Call::Watch)) => Outcome::Watching(Index(u64::MAX)),
                Ok(Next::Call(Call::Page(page))) => match cx.page(page) {
                    Some(bytes) => Outcome::Page(bytes.to_vec().into()),
                    None => Outcome::Failed(Error::NotApplied(Cause::Stopped)),
                },
                Ok(Next::Call(call)) => {
                    self.start(call, tag, cx);
                    return None;
                }
            };
        }
    }

    pub(super) fn start<M: Model<State = EventLog>>(
        &mut self,
        call: Call,
        tag: M::Tag,
        cx: &mut Client<'_, M>,
    ) {
        let attempts =
            if let Call::Write(command) = &call { attempts_of(command) } else { Attempts::idempotent() };
        self.pending = Some((call, attempts));
        self.send(tag, cx);
    }

    /// Begins an idle machine, ends a wait, or sends the next attempt. Returns the outcome for the machine, if there is one.
    pub(super) fn proceed<M: Model<State = EventLog>>(
        &mut self,
        tag: M::Tag,
        cx: &mut Client<'_, M>,
    ) -> Option<Outcome> {
        match self.call() {
            None => Some(Outcome::Begin),
            Some(Call::Wait) => Some(self.wake(Index(0))),
            Some(_) => {
                self.send(tag, cx);
                None
            }
        }
    }

    pub(super) fn wake(&mut self, quiet: Index) -> Outcome {
        self.pending = None;
        Outcome::Woken(quiet)
    }

    /// The deadline passes during a pause.
    pub(super) fn give_up(&mut self) -> Option<Outcome> {
        self.pending.take().map(|(_, attempts)| Outcome::Failed(attempts.give_up(Cause::TimedOut)))
    }

    /// The outcome of the call, unless another attempt follows.
    pub(super) fn receive(&mut self, reply: Reply<EventLog>) -> Option<Outcome> {
        self.is_in_flight = false;
        let (call, mut attempts) = self.pending.take()?;
        match (reply, call) {
            (Reply::Read(answer), _) => Some(Outcome::Answered(answer)),
            (Reply::Written(response), Call::Write(command)) => {
                Some(Outcome::Written { command, response, is_in_doubt: attempts.is_in_doubt() })
            }
            (Reply::Written(EventResponse::Refused(error)), _) => Some(Outcome::Appended(Err(error))),
            (Reply::Written(EventResponse::Appended(appended)), _) => Some(Outcome::Appended(Ok(appended))),
            (Reply::Written(_), _) => Some(Outcome::Failed(Error::Unknown(Cause::NotEncodable))),
            (Reply::Failed, call) => {
                let failure = if matches!(call, Call::Write(_)) { Error::Unknown } else { Error::NotApplied };
                let end = attempts.on_failure(failure(Cause::TimedOut)).err();
                self.pending = end.is_none().then_some((call, attempts));
                end.map(Outcome::Failed)
            }
        }
    }

    fn send<M: Model<State = EventLog>>(&mut self, tag: M::Tag, cx: &mut Client<'_, M>) {
        match self.call().cloned() {
            Some(Call::Write(EventCommand::Append(append))) if self.has_paged_appends => {
                cx.write(tag, EventCommand::AppendPaged(append));
            }
            Some(Call::Write(command)) => cx.write(tag, command),
            // Without `since`, the store does not protect an aggregate from a late attempt. So it must do that itself.
            Some(Call::Append(append)) => cx.write(tag, EventCommand::Append(append)),
            Some(Call::Read(query)) => cx.read(tag, query),
            Some(Call::ReadLocal(query)) => cx.read_local(tag, query),
            _ => return,
        }
        self.is_in_flight = true;
    }
}
