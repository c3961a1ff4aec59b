//! The client's side of sharding. A `Router` caches the layout, numbers the commands of its session, and
//! decides where each attempt of a request goes.

use alloc::vec::Vec;

use super::key::Span;
use super::map::Update;
use super::{Key, Layout, LayoutUpdate, Refusal, Route};
use crate::id::GroupId;
use crate::replicated::client::numbers::CommandNumbers;
use crate::replicated::{CommandNumber, SessionId};

/// The maximum number of redirects that a router remembers until its layout catches up with them.
const MAX_REDIRECTS: usize = 64;

/// Routes requests to groups, and numbers commands so that each runs once. One router serves any number of concurrent requests.
///
/// Take a [`Ticket`] for a request, and do what [`next`](Self::next) returns until there is a response, an error, or your
/// deadline. Then [`finish`](Self::finish) the ticket.
///
/// A router must not outlive its process, and a clone must not send commands: both would reuse numbers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Router {
    layout: Layout,
    /// Redirects from groups that are newer than `layout`, sorted by ascending epoch.
    redirects: Vec<Route>,
    /// The latest session.
    session: SessionId,
    is_open: bool,
    /// The command numbers in use. We do not restart the numbering for a new session, so one set of pending
    /// numbers covers all of our sessions.
    numbers: CommandNumbers,
}

/// The state of one request across its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[must_use = "groups retain responses until the ticket is finished"]
pub struct Ticket {
    span: Result<Span, RouteError>,
    is_write: bool,
    number: Option<(SessionId, u64)>,
    /// How many attempts of this write may have run: those that were sent and not known to be rejected.
    unanswered: u32,
    /// The group of the last attempt.
    group: Option<GroupId>,
    needs_refresh: bool,
    is_refreshed: bool,
}

/// What a request needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "an adapter must make every call")]
pub enum Next {
    /// Send one attempt. **It must run at most once**: to send it again, ask the router again.
    ///
    /// Pass a refusal to [`Router::refused`]. If the attempt has failed and will never run, call [`Ticket::not_applied`]. After
    /// any other failure, just continue.
    Send {
        /// The group.
        group: GroupId,
        /// For [`GroupCommand::Write`](super::GroupCommand::Write). `None` for a read.
        number: Option<CommandNumber>,
    },
    /// Send [`MapCommand::OpenSession`](super::MapCommand::OpenSession), and pass the id to [`Router::opened`].
    OpenSession,
    /// Wait a few milliseconds, query the map with the router's epoch, and [`update`](Router::update) the router. Continue
    /// even if the query fails: groups serve without the map.
    Refresh,
}

/// Why a request cannot be routed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[non_exhaustive]
pub enum RouteError {
    /// The request declares no key. It has not run.
    #[error("the request has no key: declare at least one")]
    NoKey,
    /// The keys are in different shards. The request has not run.
    #[error("the keys {first:?} and {last:?} are in different shards: send one request for each")]
    SeveralShards {
        /// The lowest key.
        first: Key,
        /// The highest key.
        last: Key,
    },
    /// The router knows no shard yet. Only [`Router::route`] returns this.
    #[error("no shard is known yet: found the layout, and update the router")]
    NoLayout,
    /// The command may have run, and cannot be repeated: its session has expired, or a split has separated its keys.
    #[error("the command may have run: read its keys before you repeat it")]
    InDoubt,
    /// The command has run, but the group has not retained its response.
    #[error("the command has run, but its response is lost: do not repeat it")]
    ResponseLost,
}

impl Ticket {
    fn new(keys: &[Key], is_write: bool) -> Self {
        let span = Span::of(keys).ok_or(RouteError::NoKey);
        Self {
            span,
            is_write,
            number: None,
            unanswered: 0,
            group: None,
            needs_refresh: false,
            is_refreshed: false,
        }
    }

    /// Whether an attempt may have run, or may still run. If not, the request can be given up without effect.
    #[must_use]
    pub const fn is_in_doubt(&self) -> bool {
        self.unanswered > 0
    }

    /// The last attempt has not run, and never will. Call this at most once for an attempt.
    pub const fn not_applied(&mut self) {
        self.unanswered = self.unanswered.saturating_sub(1);
    }
}

impl Router {
    /// The newest layout that the router has seen.
    #[must_use]
    pub const fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Adopts what is new in an answer of the map. Answers may arrive in any order.
    pub fn update(&mut self, update: LayoutUpdate) {
        match update.0 {
            Update::Whole(layout) if layout.epoch() > self.layout.epoch() => self.layout = *layout,
            Update::Whole(_) => {}
            Update::Changes(changes) => {
                for (before, change) in changes {
                    if before == self.layout.epoch() {
                        // The map has successfully applied this change to the same layout, so it cannot fail
                        // here.
                        _ = self.layout.apply(&change);
                    }
                }
            }
        }
        self.redirects.retain(|redirect| redirect.epoch > self.layout.epoch());
    }

    /// The map has issued a session. The router ignores it if it has one.
    pub fn opened(&mut self, session: SessionId) {
        if !self.is_open && session > self.session {
            (self.session, self.is_open) = (session, true);
        }
    }

    /// The newest known owner of `keys`.
    ///
    /// # Errors
    /// [`RouteError::NoKey`], [`RouteError::SeveralShards`] or [`RouteError::NoLayout`].
    pub fn route(&self, keys: &[Key]) -> Result<Route, RouteError> {
        self.route_span(&Span::of(keys).ok_or(RouteError::NoKey)?)
    }

    fn route_span(&self, Span { first, last }: &Span) -> Result<Route, RouteError> {
        let route = match self.redirects.iter().rfind(|redirect| redirect.range.contains(first)) {
            Some(redirect) => redirect.clone(),
            None => {
                let shard = self.layout.shard(first).ok_or(RouteError::NoLayout)?;
                Route { range: shard.range.clone(), group: shard.group, epoch: shard.epoch }
            }
        };
        if !route.range.ends_after(last) {
            return Err(RouteError::SeveralShards { first: first.clone(), last: last.clone() });
        }
        Ok(route)
    }

    /// The ticket for a command with these [keys](super::Keyed::command_keys).
    pub fn write(&self, keys: &[Key]) -> Ticket {
        Ticket::new(keys, true)
    }

    /// The ticket for a query with these [keys](super::Keyed::query_keys).
    pub fn read(&self, keys: &[Key]) -> Ticket {
        Ticket::new(keys, false)
    }

    /// What the request needs next.
    ///
    /// # Errors
    /// [`RouteError`]: the request has ended.
    pub fn next(&mut self, ticket: &mut Ticket) -> Result<Next, RouteError> {
        let route = self.route_span(ticket.span.as_ref().map_err(Clone::clone)?);
        let group = match route {
            Ok(route) if !ticket.needs_refresh => route.group,
            // The keys span several shards. We report that only after one refresh, because our layout may be
            // stale and the shards may have merged since.
            Err(error @ RouteError::SeveralShards { .. }) if ticket.is_refreshed => {
                return Err(if ticket.is_in_doubt() { RouteError::InDoubt } else { error });
            }
            _ => {
                (ticket.needs_refresh, ticket.is_refreshed) = (false, true);
                return Ok(Next::Refresh);
            }
        };
        if ticket.is_write && ticket.number.is_none() {
            if !self.is_open {
                return Ok(Next::OpenSession);
            }
            ticket.number = Some((self.session, self.numbers.begin()));
        }
        ticket.unanswered = ticket.unanswered.saturating_add(ticket.is_write.into());
        (ticket.group, ticket.needs_refresh) = (Some(group), true);
        let number = ticket.number.map(|(session, number)| self.numbers.attempt(session, number));
        Ok(Next::Send { group, number })
    }

    /// A group has refused the last attempt.
    pub fn refused(&mut self, ticket: &mut Ticket, refusal: Refusal) {
        match refusal {
            Refusal::Paused | Refusal::Moved(None) => ticket.not_applied(),
            Refusal::Moved(Some(redirect)) => {
                ticket.not_applied();
                self.redirect(redirect);
                let route = ticket.span.as_ref().ok().and_then(|span| self.route_span(span).ok());
                ticket.needs_refresh = route.is_none_or(|route| Some(route.group) == ticket.group);
            }
            Refusal::SessionExpired => {
                ticket.not_applied();
                self.is_open &= ticket.number.is_none_or(|(session, _)| session != self.session);
                // A retry in a new session would not be recognised as a duplicate. So we may start over only
                // if no earlier attempt can have run.
                if ticket.is_in_doubt() {
                    ticket.span = Err(RouteError::InDoubt);
                } else {
                    self.release(ticket);
                    ticket.needs_refresh = false;
                }
            }
            Refusal::NoKey => {
                ticket.not_applied();
                ticket.span = Err(RouteError::NoKey);
            }
            Refusal::Acknowledged => ticket.span = Err(RouteError::InDoubt),
            Refusal::ResponseNotRetained => ticket.span = Err(RouteError::ResponseLost),
        }
    }

    /// Ends a request, whatever its outcome. Later commands acknowledge its number, so that groups release its response.
    pub fn finish(&mut self, mut ticket: Ticket) {
        self.release(&mut ticket);
    }

    pub(super) fn release(&mut self, ticket: &mut Ticket) {
        if let Some((_, number)) = ticket.number.take() {
            self.numbers.finish(number);
        }
    }

    fn redirect(&mut self, redirect: Route) {
        if redirect.epoch > self.layout.epoch()
            && let Err(at) = self.redirects.binary_search_by_key(&redirect.epoch, |known| known.epoch)
        {
            self.redirects.insert(at, redirect);
            if self.redirects.len() > MAX_REDIRECTS {
                self.redirects.remove(0);
            }
        }
    }
}
