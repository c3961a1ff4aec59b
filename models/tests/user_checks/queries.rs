//! Queries find the mistakes in a field that `Hash` omits.

use std::hash::{Hash, Hasher};
use std::sync::OnceLock;
use std::time::Duration;

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{
    Client, Model, Property, Reply, SNAPSHOTS_PRESERVE_BEHAVIOUR, Scope, assert_commands_and_queries_hold,
    assert_commands_and_queries_hold_with_stateright, check,
};

use super::assert_explained;

const LIFETIME: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
enum Bug {
    #[default]
    None,
    RestoreOmitsTotal,
    /// Only the next command reads the omitted field.
    RestoreOmitsCount,
    ExpiryRetainsTotal,
    ApplyRetainsHighest,
}

/// Prices that expire together. The other fields follow from them.
#[derive(Clone, Debug, Default)]
struct Cart {
    bug: Bug,
    prices: Vec<u32>,
    total: u32,
    count: u32,
    mean: u32,
    /// The first query fills it.
    highest: OnceLock<u32>,
}

#[derive(Clone, Debug, Hash)]
enum Query {
    Total,
    Mean,
    Highest,
}

const QUERIES: [Query; 3] = [Query::Total, Query::Mean, Query::Highest];

fn cart(bug: Bug) -> Cart {
    Cart { bug, ..Cart::default() }
}

impl Hash for Cart {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.prices.hash(state);
    }
}

impl StateMachine for Cart {
    type Command = u32;
    type Response = ();
    type Query = Query;
    type Answer = u32;
    type Snapshot = [Vec<u32>; 1];

    fn apply(&mut self, _: Index, price: u32) {
        self.prices.push(price);
        self.total += price;
        self.count += 1;
        self.mean = self.total / self.count;
        if self.bug != Bug::ApplyRetainsHighest {
            self.highest.take();
        }
    }

    fn next_deadline(&self) -> Option<Duration> {
        (!self.prices.is_empty()).then_some(LIFETIME)
    }

    fn advance(&mut self, _: Index, elapsed: Duration) {
        if elapsed >= LIFETIME {
            let total = if self.bug == Bug::ExpiryRetainsTotal { self.total } else { 0 };
            *self = Self { total, ..self.empty() };
        }
    }

    fn query(&self, query: Query) -> u32 {
        match query {
            Query::Total => self.total,
            Query::Mean => self.mean,
            Query::Highest => *self.highest.get_or_init(|| self.prices.iter().copied().max().unwrap_or(0)),
        }
    }

    fn empty(&self) -> Self {
        cart(self.bug)
    }

    fn snapshot(&self) -> [Vec<u32>; 1] {
        [self.prices.clone()]
    }

    fn restore(&mut self, prices: Vec<u32>) {
        prices.into_iter().for_each(|price| self.apply(Index(0), price));
        match self.bug {
            Bug::RestoreOmitsTotal => self.total = 0,
            Bug::RestoreOmitsCount => self.count = 0,
            _ => {}
        }
    }
}

#[test]
fn caches_that_are_rebuilt_hold() {
    assert_commands_and_queries_hold(cart(Bug::None), [4, 6], QUERIES);
    assert_commands_and_queries_hold_with_stateright(cart(Bug::None), [4], QUERIES);
}

#[test]
fn each_wrong_cache_is_found_with_both_answers() {
    let cases = [
        (Bug::RestoreOmitsTotal, "after the last entry, the answer to Total is 4, but 0"),
        (Bug::RestoreOmitsCount, "after the last entry, the answer to Mean is 4, but 8"),
        (Bug::ExpiryRetainsTotal, "after a later deadline, the answer to Total is 4, but 0"),
        (Bug::ApplyRetainsHighest, "after the last entry, the answer to Highest is 0, but 4"),
    ];
    for (bug, difference) in cases {
        let words = [
            "VIOLATED: a restored snapshot answers like the original",
            "must rebuild each cache",
            difference,
        ];
        assert_explained(|| assert_commands_and_queries_hold(cart(bug), [4], QUERIES), &words);
        assert_explained(
            || assert_commands_and_queries_hold_with_stateright(cart(bug), [4], QUERIES),
            &words,
        );
    }
}

#[test]
#[should_panic(expected = "NEVER REACHED: a command changes the answer to a query")]
fn a_check_without_queries_fails() {
    assert_commands_and_queries_hold(cart(Bug::None), [4], []);
}

#[test]
#[should_panic(expected = "NEVER REACHED: a command changes the answer to a query")]
fn queries_with_constant_answers_fail() {
    assert_commands_and_queries_hold(cart(Bug::None), [0], QUERIES);
}

/// It adds one price, and reads the total.
#[derive(Clone, Debug, Hash)]
struct Shopper {
    bug: Bug,
    has_begun: bool,
}

impl Model for Shopper {
    type State = Cart;
    type Action = ();
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<()> {
        if self.has_begun { Vec::new() } else { vec![()] }
    }

    fn act(&mut self, (): (), cx: &mut Client<'_, Self>) {
        self.has_begun = true;
        cx.write((), 4);
        cx.read((), Query::Total);
    }

    fn reply(&mut self, (): (), _: Reply<Cart>, _: &mut Client<'_, Self>) {}

    fn empty(&self) -> Cart {
        cart(self.bug)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        unreachable!("this model is only explored")
    }
}

#[test]
fn the_reads_of_a_model_find_a_wrong_cache() {
    let report = |bug| check(Shopper { bug, has_begun: false }, Scope::new(2));
    report(Bug::None).assert_holds();
    assert_eq!(report(Bug::RestoreOmitsTotal).violation.unwrap().property, SNAPSHOTS_PRESERVE_BEHAVIOUR);
}
