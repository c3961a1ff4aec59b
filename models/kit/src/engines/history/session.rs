//! Checks the four session guarantees of Terry, Demers, Petersen, Spreitzer, Theimer and Welch 1994, as far as clients
//! can observe them.
//!
//! Terry et al. define them by the state of servers, but a client only sees values. So a guarantee holds if *each key
//! has one order of its writes, which respects the order of each client, such that no read returns a value older than
//! the guarantee allows*. The initial value is older than all writes.
//!
//! | guarantee | a read of a key must not be older than |
//! |---|---|
//! | read your writes | its client's earlier writes of the key |
//! | monotonic reads | its client's earlier reads of the key |
//! | monotonic writes | writes of the key that some client made before a write (of any key) whose value this client has read |
//! | writes follow reads | reads of the key that some client made before a write (of any key) whose value this client has read; if that write is of the key itself, it is also later than what was read |
//!
//! For each guarantee we build a graph, in which an edge means that the target write is not older than the
//! source. A valid order of the writes exists unless two different writes lie on a cycle. The cost is
//! proportional to the number of calls times the number of clients. Longer chains across several clients are
//! covered by causal consistency.

use super::accesses::{Accesses, Edges, Role, Source, accesses, cycle, strongly_connected_components};
use super::linearizable::HistoryOf;
use super::object::Sequential;
use super::verdict::{UnsupportedHistory, Verdict, summarised};
use crate::hash::Map;

/// A session guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// A client reads its own writes, or later ones.
    ReadYourWrites,
    /// A client never reads an older value than before.
    MonotonicReads,
    /// A client that sees a write of another also sees the client's earlier writes.
    MonotonicWrites,
    /// A client that sees a write of another also sees what the client had read before it.
    WritesFollowReads,
}

impl Guarantee {
    /// All four.
    pub const ALL: [Self; 4] =
        [Self::ReadYourWrites, Self::MonotonicReads, Self::MonotonicWrites, Self::WritesFollowReads];

    /// The name of the guarantee.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ReadYourWrites => "read your writes",
            Self::MonotonicReads => "monotonic reads",
            Self::MonotonicWrites => "monotonic writes",
            Self::WritesFollowReads => "writes follow reads",
        }
    }

    const fn violation_text(self) -> &'static str {
        match self {
            Self::ReadYourWrites => "a client does not read its own writes:",
            Self::MonotonicReads => "a client reads an older value than before:",
            Self::MonotonicWrites => "a client sees a write, but not an earlier write of the same client:",
            Self::WritesFollowReads => "a client sees a write, but not what its writer had read before:",
        }
    }
}

const THIN_AIR: &str = "this read returned a value that no call wrote:";

/// Checks that `guarantee` holds for every client of a history.
///
/// # Errors
/// [`UnsupportedHistory`] if there are other operations than writes and reads, or a value is written twice.
pub fn session<S: Sequential>(
    spec: &S,
    history: &HistoryOf<S>,
    guarantee: Guarantee,
) -> Result<Verdict, UnsupportedHistory> {
    let found = accesses(spec, history)?;
    Ok(summarised::<S>(guarantee.name(), history, || match VersionOrder::new(&found, guarantee).check() {
        Ok(()) => Verdict::Holds,
        Err((because, shown)) => {
            Verdict::Violated(found.violation(because, shown, |fewer| {
                Some(VersionOrder::new(fewer, guarantee).check().is_err())
            }))
        }
    }))
}

/// Why a guarantee is violated, and the accesses that show it.
type GuaranteeViolation = (&'static str, Vec<usize>);

/// The graph that constrains the order of the writes under one guarantee (see the module header). The first
/// nodes are the accesses. For `WritesFollowReads`, extra nodes each stand for everything that a client has
/// read from a key so far.
struct VersionOrder<'a> {
    found: &'a Accesses,
    guarantee: Guarantee,
    /// Edges from the older to the newer node. Each may have an index into `because`, which lists the
    /// accesses that justify the edge.
    edges: Edges,
    because: Vec<Vec<usize>>,
    /// For each `(client, key)`, that client's completed writes to the key, in order.
    writes: Map<(usize, usize), Vec<usize>>,
    /// For each `(client, key)`, that client's reads of the key, in order. Each is paired with an extra graph
    /// node that is at least as new as all values that the client has read from the key up to then.
    reads: Map<(usize, usize), Vec<(usize, usize)>>,
}

impl<'a> VersionOrder<'a> {
    fn new(found: &'a Accesses, guarantee: Guarantee) -> Self {
        let edges = vec![Vec::new(); found.all.len()];
        let mut sessions = Self {
            found,
            guarantee,
            edges,
            because: Vec::new(),
            writes: Map::default(),
            reads: Map::default(),
        };
        for session in &found.sessions {
            for at in session {
                sessions.index_access(*at);
            }
        }
        sessions
    }

    /// Adds access `at` to `writes` or `reads`, along with the edges that follow from its own client's order.
    /// Under every guarantee, a client's writes to one key stay in order.
    fn index_access(&mut self, at: usize) {
        let access = &self.found.all[at];
        let own = (access.client, access.key);
        match access.role {
            Role::Write => {
                let writes = self.writes.entry(own).or_default();
                if let Some(last) = writes.last() {
                    self.edges[*last].push((at, None));
                }
                if access.certain {
                    writes.push(at);
                }
                if self.guarantee == Guarantee::WritesFollowReads
                    && let Some((read, node)) = self.reads.get(&own).and_then(|reads| reads.last().copied())
                {
                    self.add_edge(node, at, vec![read]);
                }
            }
            Role::Read(Source::Write(write)) if self.guarantee == Guarantee::WritesFollowReads => {
                let reads = self.reads.entry(own).or_default();
                let node = self.edges.len();
                self.edges.push(Vec::new());
                if let Some((_, before)) = reads.last() {
                    self.edges[*before].push((node, None));
                }
                reads.push((at, node));
                self.add_edge(write, node, vec![at]);
            }
            Role::Read(_) => {}
        }
    }

    /// Checks that an order of the writes exists.
    fn check(mut self) -> Result<(), GuaranteeViolation> {
        for session in &self.found.sessions {
            self.check_session(session)?;
        }
        let count = self.found.all.len();
        // An edge means that its target is at least as new as its source. The graph nodes below `count` are
        // accesses, of which only writes have edges. The others are the helper nodes of `self.reads`. A cycle
        // through one write is harmless: it only says that the write is at least as new as itself. A cycle
        // through two writes is a violation, because each would have to follow the other.
        let is_knot = |knot: &&Vec<usize>| knot.iter().filter(|node| **node < count).count() > 1;
        let knots = strongly_connected_components(&self.edges);
        let Some(knot) = knots.iter().filter(is_knot).min_by_key(|knot| knot.len()) else { return Ok(()) };
        let mut writes = knot.iter().copied().filter(|node| *node < count);
        let (Some(one), Some(other)) = (writes.next(), writes.next()) else { return Ok(()) };
        let round = cycle(&self.edges, knot, one, other);
        let because = round.iter().filter_map(|(.., because)| self.because.get((*because)?)).flatten();
        let nodes = round.iter().map(|(from, ..)| *from).filter(|node| *node < count);
        Err((self.guarantee.violation_text(), because.copied().chain(nodes).collect()))
    }

    /// Goes through one client's accesses. The guarantee requires each read to be at least as new as some
    /// writes, so we add an edge from each of those to the write whose value the read returned.
    fn check_session(&mut self, session: &[usize]) -> Result<(), GuaranteeViolation> {
        let mut own_writes: Map<usize, usize> = Map::default();
        let mut own_reads: Map<usize, (usize, usize)> = Map::default();
        // Indexed by writing client: the latest of that client's writes that this session has read so far,
        // and the read that saw it.
        let mut seen: Vec<Option<(usize, usize)>> = vec![None; self.found.sessions.len()];
        for at in session {
            let access = &self.found.all[*at];
            let source = match access.role {
                Role::Write => {
                    if access.certain {
                        own_writes.insert(access.key, *at);
                    }
                    continue;
                }
                Role::Read(source) => source,
            };
            match (self.guarantee, source) {
                (_, Source::ThinAir) => return Err((THIN_AIR, vec![*at])),
                (Guarantee::ReadYourWrites, _) => {
                    if let Some(write) = own_writes.get(&access.key) {
                        self.require_not_older(*at, source, *write, &[])?;
                    }
                }
                (Guarantee::MonotonicReads, _) => {
                    if let Some((write, read)) = own_reads.get(&access.key) {
                        self.require_not_older(*at, source, *write, &[*read])?;
                    }
                    if let Source::Write(write) = source {
                        own_reads.insert(access.key, (write, *at));
                    }
                }
                (Guarantee::MonotonicWrites | Guarantee::WritesFollowReads, _) => {
                    if let Source::Write(write) = source {
                        let by = self.found.all[write].client;
                        let place = |write: usize| self.found.all[write].place;
                        if seen[by].is_none_or(|(before, _)| place(before) < place(write)) {
                            seen[by] = Some((write, *at));
                        }
                    }
                    self.require_not_older_than_seen(*at, source, &seen)?;
                }
            }
        }
        Ok(())
    }

    /// Requires `read` to be at least as new as whatever preceded each write in `seen`, on the same key. For
    /// monotonic writes, that is the writer's previous write. For writes follow reads, it is what the writer
    /// had read.
    fn require_not_older_than_seen(
        &mut self,
        read: usize,
        source: Source,
        seen: &[Option<(usize, usize)>],
    ) -> Result<(), GuaranteeViolation> {
        let key = self.found.all[read].key;
        for (client, seen) in seen.iter().enumerate() {
            let Some((write, by)) = *seen else { continue };
            let place = self.found.all[write].place;
            let is_earlier = |at: usize| self.found.all[at].place < place;
            let (older, because) = if self.guarantee == Guarantee::MonotonicWrites {
                let Some(writes) = self.writes.get(&(client, key)) else { continue };
                let count = writes.partition_point(|at| is_earlier(*at));
                let Some(older) = count.checked_sub(1).and_then(|last| writes.get(last)) else { continue };
                (*older, *older)
            } else {
                let Some(reads) = self.reads.get(&(client, key)) else { continue };
                let count = reads.partition_point(|(at, _)| is_earlier(*at));
                let Some((at, node)) = count.checked_sub(1).and_then(|last| reads.get(last)) else {
                    continue;
                };
                (*node, *at)
            };
            self.require_not_older(read, source, older, &[write, by, because])?;
        }
        Ok(())
    }

    /// Requires the value of `read`, which came from `source`, to be at least as new as the node `older`.
    /// Fails immediately if `read` returned the initial value. `because` lists the accesses that justify the
    /// requirement.
    fn require_not_older(
        &mut self,
        read: usize,
        source: Source,
        older: usize,
        because: &[usize],
    ) -> Result<(), GuaranteeViolation> {
        let because: Vec<usize> = because.iter().copied().chain([read]).collect();
        match source {
            Source::Write(write) if write != older => self.add_edge(older, write, because),
            Source::Initial => {
                let write = Some(older).filter(|older| *older < self.found.all.len());
                return Err((self.guarantee.violation_text(), because.into_iter().chain(write).collect()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Adds an edge: `older` is not newer than `newer`. `because` are the accesses that require it.
    fn add_edge(&mut self, older: usize, newer: usize, because: Vec<usize>) {
        self.edges[older].push((newer, Some(self.because.len())));
        self.because.push(because);
    }
}
