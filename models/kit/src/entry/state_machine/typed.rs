//! The boundary between a model's types and the checker. Only this code is compiled for each model.

use std::any::Any;
use std::fmt;
use std::hash::Hash;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate::wire::Encoding;
use serde::{Deserialize, Serialize};

use super::determinism::{Computed, Determinism, Transition};
use super::erased::Erased;
use super::model::{CommandOf, QueryOf};
use super::{Client, DETERMINISTIC, Entry, Model, Reply, Scope, Value, View};
use crate::cache::Cache;
use crate::check::Kind;
use crate::hash::fingerprint;
use crate::per_thread::PerThread;
use crate::simulate::Rng;

/// A type-erased model with its scope and its initial values.
pub(super) struct Definition {
    pub(super) code: &'static dyn Code,
    pub(super) scope: Scope,
    pub(super) model: Erased,
    pub(super) empty: Erased,
    /// The empty state into which snapshots are restored.
    pub(super) blank: Erased,
    pub(super) ghost: Erased,
    pub(super) prepared: Vec<Erased>,
    pub(super) observed: Vec<&'static str>,
    pub(super) claims: Vec<Claim>,
    pub(super) determinism: Determinism,
    /// Whether a call of a client has reached the service in any state so far.
    pub(super) has_served: AtomicBool,
    results: PerThread<Cache<u64, Arc<dyn Any + Send + Sync>>>,
}

/// The number of results in each of the two generations of a worker's cache (see `cache.rs`).
const CACHED_RESULTS: usize = 1 << 13;

impl Definition {
    /// Memoises the pure function `call`. `key` must identify the function and all its arguments. This pays
    /// off because many worlds contain the same service state, and so repeat the same transitions.
    pub(super) fn cached<T: Any + Clone + Send + Sync>(&self, key: impl Hash, call: impl Fn() -> T) -> T {
        let key = fingerprint(&key);
        let result = self.results.local().get_or_insert_with(key, CACHED_RESULTS, || Arc::new(call()));
        result.downcast_ref().cloned().unwrap_or_else(call)
    }

    /// The result of `transition`. Fails with `DETERMINISTIC` if it has ever produced different results.
    pub(super) fn compute(&self, transition: &Transition) -> Result<Computed, &'static str> {
        let computed =
            self.cached(("compute", transition), || self.determinism.compute(self.code, transition));
        if self.determinism.is_divergent(transition) { Err(DETERMINISTIC) } else { Ok(computed) }
    }
}

/// An `always` or `sometimes` property.
pub(super) struct Claim {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    pub(super) holds: Box<dyn Fn(&Moment<'_>) -> bool + Send + Sync>,
}

/// An erased [`View`].
pub(super) struct Moment<'a> {
    pub(super) model: &'a Erased,
    pub(super) state: &'a Erased,
    pub(super) ghost: &'a Erased,
    pub(super) is_quiet: bool,
    pub(super) clock: &'a dyn Fn(usize) -> Time,
}

/// The payload of a call in flight: first the request to the service, then the reply.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Stage {
    Write(Erased),
    Read(Erased),
    ReadLocal(Erased),
    Written(Erased),
    Answered(Erased),
    Failed,
}

/// The input of a client's step.
#[derive(Clone, Copy, Hash)]
pub(super) enum Stimulus<'a> {
    Act(&'a Erased),
    Reply { tag: &'a Erased, stage: &'a Stage },
    Crash,
}

/// The context of one step of one client. It collects the calls that the client makes, with their tags, and
/// any violated property.
#[derive(Clone)]
pub(super) struct Turn {
    pub(super) client: usize,
    pub(super) now: Time,
    pub(super) calls: Vec<(Erased, Stage)>,
    pub(super) violated: Option<&'static str>,
}

impl Turn {
    pub(super) const fn new(client: usize, now: Time) -> Self {
        Self { client, now, calls: Vec::new(), violated: None }
    }

    pub(super) fn call(&mut self, tag: Erased, stage: Stage) {
        self.calls.push((tag, stage));
    }
}

/// An erased [`Entry`].
#[derive(Clone, Debug, Hash)]
pub(super) enum Change {
    Command { index: Index, command: Erased, response: Erased },
    Advance { index: Index, elapsed: Duration },
    Restored { from: Index, to: Index },
}

/// A snapshot: its encoded parts, and the archive pages that the state had produced by then.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Image {
    parts: Vec<Vec<u8>>,
    pages: Vec<Arc<[u8]>>,
}

/// Type-erased versions of the methods of `Model` and `StateMachine`. Values are immutable, so each method
/// returns the new value instead of changing the old one.
pub(super) trait Code: Send + Sync {
    fn actions(&self, model: &Erased, client: usize, now: Time) -> Vec<Erased>;
    fn step(&self, model: &Erased, stimulus: Stimulus<'_>, turn: &mut Turn) -> Erased;
    fn observe(&self, ghost: &Erased, states: [&Erased; 2], change: &Change) -> Result<Erased, &'static str>;
    fn is_settled(&self, moment: &Moment<'_>) -> bool;

    /// The new state, and the response.
    fn apply(&self, state: &Erased, index: Index, command: &Erased) -> (Erased, Erased);
    fn advance(&self, state: &Erased, index: Index, elapsed: Duration) -> Erased;
    fn jump(&self, state: &Erased, from: Index, to: Index) -> Erased;
    fn query(&self, state: &Erased, query: &Erased) -> Erased;
    fn next_deadline(&self, state: &Erased) -> Option<Duration>;
    /// A hash of what the replica code reads from the state, and on which all replicas must therefore agree:
    /// the next deadline, the digest and the archive pages.
    fn surface(&self, state: &Erased) -> u64;
    fn snapshot(&self, state: &Erased) -> Option<Image>;
    fn restore(&self, empty: &Erased, image: &Image) -> Option<Erased>;

    /// Encodes the command of a `Stage::Write`, or the response of a `Stage::Written`.
    fn encode(&self, stage: &Stage) -> Option<Vec<u8>>;
    fn decode_command(&self, bytes: &[u8]) -> Option<Erased>;
    fn decode_response(&self, bytes: &[u8]) -> Option<Erased>;
}

pub(super) fn define<M: Model>(model: M, scope: Scope) -> Definition {
    let (mut observed, mut claims) = (Vec::new(), Vec::new());
    for property in model.properties() {
        match property.holds {
            Some(holds) => claims.push(Claim {
                name: property.name,
                kind: property.kind,
                holds: Box::new(move |moment| holds(&view(moment))),
            }),
            None => observed.push(property.name),
        }
    }
    let mut empty = model.empty();
    empty.set_version(M::State::VERSION);
    let mut blank = empty.clone();
    if scope.restores_exactly {
        // Restore snapshots into `StateMachine::empty`, as a real replica does. That catches a state that
        // relies on the default `empty`, which loses the arguments of its constructor.
        blank = empty.empty();
        blank.set_version(M::State::VERSION);
    }
    Definition {
        code: &Typed::<M>(PhantomData),
        scope,
        empty: Erased::new(WithPages { value: empty, pages: Vec::new() }),
        blank: Erased::new(WithPages { value: blank, pages: Vec::new() }),
        ghost: Erased::new(M::Ghost::default()),
        prepared: model.prepared().into_iter().map(Erased::new).collect(),
        model: Erased::new(model),
        observed,
        claims,
        determinism: Determinism::default(),
        has_served: AtomicBool::new(false),
        results: PerThread::default(),
    }
}

pub(super) fn sample<M: Model>(seed: u64) -> Definition {
    let (model, scope) = M::sampled(&mut Rng::new(seed, "model"));
    define(model, scope)
}

/// A state or an answer, together with the archive pages of its replica (see `StateMachine::take_page`).
#[derive(Clone, Hash)]
struct WithPages<T> {
    value: T,
    pages: Vec<Arc<[u8]>>,
}

impl<T: fmt::Debug> fmt::Debug for WithPages<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

type ResponseOf<M> = <<M as Model>::State as StateMachine>::Response;
type AnswerOf<M> = <<M as Model>::State as StateMachine>::Answer;

fn stored<M: Model>(state: &Erased) -> &WithPages<M::State> {
    state.get()
}

/// Moves the archive pages that `state` has completed into its `pages`, and erases its type.
fn archived<S: StateMachine + Value>(mut state: WithPages<S>) -> Erased {
    while let Some(page) = state.value.take_page() {
        state.pages.push(page.into());
    }
    Erased::new(state)
}

fn view<'a, M: Model>(moment: &Moment<'a>) -> View<'a, M> {
    let (WithPages { value: state, pages }, is_quiet) = (stored::<M>(moment.state), moment.is_quiet);
    View { model: moment.model.get(), state, ghost: moment.ghost.get(), is_quiet, pages, clock: moment.clock }
}

struct Typed<M>(PhantomData<fn() -> M>);

impl<M: Model> Code for Typed<M> {
    fn actions(&self, model: &Erased, client: usize, now: Time) -> Vec<Erased> {
        model.get::<M>().actions(client, now).into_iter().map(Erased::new).collect()
    }

    fn step(&self, model: &Erased, stimulus: Stimulus<'_>, turn: &mut Turn) -> Erased {
        let mut model = model.get::<M>().clone();
        let mut cx = Client { turn, pages: &[], model: PhantomData };
        match stimulus {
            Stimulus::Act(action) => model.act(action.get::<M::Action>().clone(), &mut cx),
            Stimulus::Crash => model.crash(&mut cx),
            Stimulus::Reply { tag, stage } => {
                let reply = match stage {
                    Stage::Written(response) => Reply::Written(response.get::<ResponseOf<M>>().clone()),
                    Stage::Answered(answer) => {
                        let answer = answer.get::<WithPages<AnswerOf<M>>>();
                        cx.pages = &answer.pages;
                        Reply::Read(answer.value.clone())
                    }
                    _ => Reply::Failed,
                };
                model.reply(tag.get::<M::Tag>().clone(), reply, &mut cx);
            }
        }
        Erased::new(model)
    }

    fn observe(&self, ghost: &Erased, states: [&Erased; 2], change: &Change) -> Result<Erased, &'static str> {
        let entry = match *change {
            Change::Command { index, ref command, ref response } => {
                Entry::Command { index, command: command.get(), response: response.get() }
            }
            Change::Advance { index, elapsed } => Entry::Advance { index, elapsed },
            Change::Restored { from, to } => Entry::Restored { from, to },
        };
        let (mut ghost, [before, after]) = (ghost.get::<M::Ghost>().clone(), states);
        M::observe(&mut ghost, &stored::<M>(before).value, entry, &stored::<M>(after).value)?;
        Ok(Erased::new(ghost))
    }

    fn is_settled(&self, moment: &Moment<'_>) -> bool {
        M::is_settled(&view(moment))
    }

    fn apply(&self, state: &Erased, index: Index, command: &Erased) -> (Erased, Erased) {
        let mut state = stored::<M>(state).clone();
        let response = state.value.apply(index, command.get::<CommandOf<M>>().clone());
        (archived(state), Erased::new(response))
    }

    fn advance(&self, state: &Erased, index: Index, elapsed: Duration) -> Erased {
        let mut state = stored::<M>(state).clone();
        state.value.advance(index, elapsed);
        archived(state)
    }

    fn jump(&self, state: &Erased, from: Index, to: Index) -> Erased {
        let mut state = stored::<M>(state).clone();
        state.value.index_jumped(from, to);
        Erased::new(state)
    }

    fn query(&self, state: &Erased, query: &Erased) -> Erased {
        let WithPages { value, pages } = stored::<M>(state);
        Erased::new(WithPages { value: value.query(query.get::<QueryOf<M>>().clone()), pages: pages.clone() })
    }

    fn next_deadline(&self, state: &Erased) -> Option<Duration> {
        stored::<M>(state).value.next_deadline()
    }

    fn surface(&self, state: &Erased) -> u64 {
        let WithPages { value, pages } = stored::<M>(state);
        fingerprint(&(value.next_deadline(), value.digest(), pages))
    }

    fn snapshot(&self, state: &Erased) -> Option<Image> {
        let WithPages { value, pages } = stored::<M>(state);
        let mut image = Image { parts: Vec::new(), pages: pages.clone() };
        for part in value.snapshot() {
            image.parts.push(M::State::ENCODING.encode(&part).ok()?);
        }
        Some(image)
    }

    fn restore(&self, empty: &Erased, image: &Image) -> Option<Erased> {
        let mut value = stored::<M>(empty).value.clone();
        for part in &image.parts {
            value.restore(Encoding::decode(part).ok()?);
        }
        Some(Erased::new(WithPages { value, pages: image.pages.clone() }))
    }

    fn encode(&self, stage: &Stage) -> Option<Vec<u8>> {
        match stage {
            Stage::Write(command) => M::State::ENCODING.encode(command.get::<CommandOf<M>>()).ok(),
            Stage::Written(response) => M::State::ENCODING.encode(response.get::<ResponseOf<M>>()).ok(),
            _ => None,
        }
    }

    fn decode_command(&self, bytes: &[u8]) -> Option<Erased> {
        Encoding::decode::<CommandOf<M>>(bytes).ok().map(Erased::new)
    }

    fn decode_response(&self, bytes: &[u8]) -> Option<Erased> {
        Encoding::decode::<ResponseOf<M>>(bytes).ok().map(Erased::new)
    }
}
