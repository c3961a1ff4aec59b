//! Checks causal consistency of registers whose values are each written once (Bouajjani, Enea, Guerraoui and Hamza
//! 2017).
//!
//! The causal order `co` is the transitive closure of two relations: a write is before the reads of its
//! value, and a call is before the next call of its client. We store the causal past of each call as a vector
//! clock, with one entry per client, so the cost is proportional to the number of calls times the number of
//! clients.

use super::accesses::{Accesses, Edges, Role, Source, accesses, cycle, strongly_connected_components};
use super::linearizable::HistoryOf;
use super::object::Sequential;
use super::verdict::{Undecided, UnsupportedHistory, Verdict, summarised};
use crate::hash::Map;
use crate::numbers::{count, count_noun};

/// The kind of causal consistency. The names, and the patterns that violate each kind, are from Bouajjani et al. 2017,
/// table 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Causality {
    /// Causal consistency, CC: a client that sees a write also sees the writes before it. Clients may disagree for ever on
    /// the order of unrelated writes. Violated by CyclicCO, ThinAirRead, WriteCOInitRead, WriteCORead.
    Weak,
    /// Causal convergence, CCv: additionally, all clients agree on one order of unrelated writes. Also violated by
    /// CyclicCF.
    Convergent,
}

const THIN_AIR: &str = "this read returned a value that no call wrote:";
const CYCLE: &str = "each of these is before the next, and the last before the first:";
const INITIAL: &str = "the read returns the initial value, although a write was before it:";
const STALE: &str = "the read returns an overwritten value: a later write was already before the read:";
const CONFLICT: &str = "these reads contradict each other on the order of the writes:";

/// The maximum total number of vector clock entries, of four bytes each. A larger history is `Undecided`.
const CELLS_MAX: usize = 1 << 28;

/// Checks causal consistency. A write of unknown outcome counts if its value was read; it is not before the next call
/// of its client.
///
/// # Errors
/// [`UnsupportedHistory`] if there are other operations than writes and reads, or a value is written twice.
pub fn causal<S: Sequential>(
    spec: &S,
    history: &HistoryOf<S>,
    causality: Causality,
) -> Result<Verdict, UnsupportedHistory> {
    let found = accesses(spec, history)?;
    let Some(past) = HappensBefore::of(&found) else {
        let (calls, clients) =
            (count_noun(found.all.len(), "call"), count_noun(found.sessions.len(), "client"));
        let limit = count(CELLS_MAX as u64);
        let reason = format!(
            "the history has {calls} by {clients}, but calls times clients must be at most {limit}: check a shorter \
             history, or let a client go on after a call of unknown outcome instead of starting a new one"
        );
        return Ok(Verdict::Undecided(Undecided::TooLarge { reason }));
    };
    let claim = match causality {
        Causality::Weak => "weak causal consistency",
        Causality::Convergent => "causal convergence",
    };
    Ok(summarised::<S>(claim, history, || {
        past.find_violation(causality).map_or(Verdict::Holds, |(because, shown)| {
            Verdict::Violated(found.violation(because, shown, |fewer| {
                Some(HappensBefore::of(fewer)?.find_violation(causality).is_some())
            }))
        })
    }))
}

/// The causal past of each access.
struct HappensBefore<'a> {
    found: &'a Accesses,
    clients: usize,
    /// One vector clock per access, stored row by row. `before[at * clients + client]` is the position
    /// (`Accessed::place`) of the last completed access of `client` that is causally before access `at`, or
    /// is `at` itself.
    before: Vec<u32>,
    /// Whether the vector clock of each access could be computed. It cannot for accesses that are in a causal
    /// cycle or after one.
    known: Vec<bool>,
    /// For each `(client, key)`, that client's completed writes to the key, in order.
    writes: Map<(usize, usize), Vec<usize>>,
    /// The writes of unknown outcome to a key.
    uncertain: Map<usize, Vec<usize>>,
    /// For each write of unknown outcome, the first read of its value by each client.
    readers: Map<usize, Vec<usize>>,
}

/// A pattern that violates causality: the reason and the accesses.
type Pattern = (&'static str, Vec<usize>);

impl<'a> HappensBefore<'a> {
    /// Computes the past of each access; `None` if it would need too much memory.
    fn of(found: &'a Accesses) -> Option<Self> {
        let (count, clients) = (found.all.len(), found.sessions.len());
        let cells = count.checked_mul(clients).filter(|cells| *cells <= CELLS_MAX)?;
        let mut past = Self {
            found,
            clients,
            before: vec![0; cells],
            known: vec![false; count],
            writes: Map::default(),
            uncertain: Map::default(),
            readers: Map::default(),
        };
        for session in &found.sessions {
            for at in session {
                past.index_access(*at);
            }
        }
        past.propagate();
        Some(past)
    }

    /// Adds access `at` to `writes`, `uncertain` or `readers`, as appropriate.
    fn index_access(&mut self, at: usize) {
        let access = &self.found.all[at];
        match access.role {
            Role::Write if access.certain => {
                self.writes.entry((access.client, access.key)).or_default().push(at);
            }
            Role::Write => self.uncertain.entry(access.key).or_default().push(at),
            Role::Read(Source::Write(write)) if !self.found.all[write].certain => {
                let readers = self.readers.entry(write).or_default();
                if !readers.iter().any(|reader| self.found.all[*reader].client == access.client) {
                    readers.push(at);
                }
            }
            Role::Read(_) => {}
        }
    }

    /// Computes the vector clock of each access by merging those of its direct predecessors, in topological
    /// order.
    fn propagate(&mut self) {
        let edges = direct_order(self.found);
        let mut waiting = vec![0_usize; edges.len()];
        edges.iter().flatten().for_each(|(to, _)| waiting[*to] += 1);
        let mut ready: Vec<usize> = (0..edges.len()).filter(|at| waiting[*at] == 0).collect();
        while let Some(at) = ready.pop() {
            self.known[at] = true;
            let access = &self.found.all[at];
            if access.certain {
                self.before[at * self.clients + access.client] = access.place;
            }
            for (to, _) in &edges[at] {
                for client in 0..self.clients {
                    let (from, to) = (at * self.clients + client, to * self.clients + client);
                    self.before[to] = self.before[to].max(self.before[from]);
                }
                waiting[*to] -= 1;
                if waiting[*to] == 0 {
                    ready.push(*to);
                }
            }
        }
    }

    /// Whether `write` is causally before access `at`, or is the same access. A write of unknown outcome has
    /// no entry in the vector clocks, so it counts as before `at` if one of its reads is.
    fn is_before(&self, write: usize, at: usize) -> bool {
        let reaches = |one: usize| {
            let access = &self.found.all[one];
            self.before[at * self.clients + access.client] >= access.place
        };
        if self.found.all[write].certain {
            reaches(write)
        } else {
            write == at
                || self.readers.get(&write).is_some_and(|readers| readers.iter().any(|one| reaches(*one)))
        }
    }

    /// The writes to `key` that are causally before access `at` and that a read there must take into account:
    /// each client's last completed write, and every write of unknown outcome.
    fn last_writes(&self, key: usize, at: usize) -> impl Iterator<Item = usize> {
        let last = move |client| {
            let writes = self.writes.get(&(client, key))?;
            let until = self.before[at * self.clients + client];
            let count = writes.partition_point(|write| self.found.all[*write].place <= until);
            writes.get(count.checked_sub(1)?).copied()
        };
        let uncertain = self.uncertain.get(&key).into_iter().flatten().copied();
        (0..self.clients).filter_map(last).chain(uncertain.filter(move |write| self.is_before(*write, at)))
    }

    /// Looks for one of the patterns of Bouajjani et al. that violate `causality`, such as a read of a value
    /// that was already overwritten.
    fn find_violation(&self, causality: Causality) -> Option<Pattern> {
        let reads = || {
            self.found.all.iter().enumerate().filter_map(|(at, access)| match access.role {
                Role::Read(source) => Some((at, access.key, source)),
                Role::Write => None,
            })
        };
        if let Some((at, ..)) = reads().find(|(.., source)| *source == Source::ThinAir) {
            return Some((THIN_AIR, vec![at]));
        }
        let mut edges = direct_order(self.found);
        if self.known.contains(&false) {
            return find_cycle(&edges)
                .map(|round| (CYCLE, round.into_iter().map(|(from, ..)| from).collect()));
        }
        for (read, key, source) in reads() {
            for write in self.last_writes(key, read) {
                match source {
                    Source::Initial => return Some((INITIAL, self.chain(write, read))),
                    Source::Write(of) if of != write => {
                        if self.is_before(of, write) {
                            let mut pattern = self.chain(of, write);
                            pattern.extend(self.chain(write, read));
                            pattern.push(of);
                            return Some((STALE, pattern));
                        }
                        edges[write].push((of, Some(read)));
                    }
                    _ => {}
                }
            }
        }
        match causality {
            Causality::Weak => None,
            Causality::Convergent => find_cycle(&edges).map(|round| {
                let because = |(from, _, read): (usize, usize, Option<usize>)| {
                    read.map_or_else(|| vec![from], |read| self.chain(from, read))
                };
                (CONFLICT, round.into_iter().flat_map(because).collect())
            }),
        }
    }

    /// The accesses that prove that `write` is causally before `at`: these two, and the reads that carry the
    /// dependency from client to client, each with the write that it read.
    fn chain(&self, write: usize, at: usize) -> Vec<usize> {
        let (mut at, mut chain) = (at, vec![write, at]);
        loop {
            let access = &self.found.all[at];
            if at == write || (self.found.all[write].certain && access.client == self.found.all[write].client)
            {
                return chain;
            }
            // Find where this client first came to depend on `write`. That must be a read of another write,
            // so we continue backwards from that write. We stop if it is not a read.
            let session = &self.found.sessions[access.client];
            let earlier = session.iter().copied().find(|other| {
                let other_access = &self.found.all[*other];
                other_access.place <= access.place
                    && (other_access.certain || *other == at)
                    && self.is_before(write, *other)
            });
            let Some(first) = earlier else { return chain };
            let Role::Read(Source::Write(of)) = self.found.all[first].role else { return chain };
            chain.extend([first, of]);
            at = of;
        }
    }
}

/// The edges of the causal order: from each call to its client's next call, and from each write to its reads.
fn direct_order(found: &Accesses) -> Edges {
    let mut edges: Edges = vec![Vec::new(); found.all.len()];
    for session in &found.sessions {
        let mut last = None;
        for at in session {
            if let Some(last) = last {
                let edges: &mut Vec<_> = &mut edges[last];
                edges.push((*at, None));
            }
            if found.all[*at].certain {
                last = Some(*at);
            }
        }
    }
    for (at, access) in found.all.iter().enumerate() {
        if let Role::Read(Source::Write(write)) = access.role {
            edges[write].push((at, None));
        }
    }
    edges
}

/// A cycle, if there is one.
fn find_cycle(edges: &Edges) -> Option<Vec<(usize, usize, Option<usize>)>> {
    let knots = strongly_connected_components(edges);
    let knot = knots.iter().min_by_key(|knot| knot.len())?;
    Some(cycle(edges, knot, *knot.first()?, *knot.last()?))
}
