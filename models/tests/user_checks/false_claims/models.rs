//! False claims of a `Model`: about each part of its view, about an entry, and in a client.

use quorate::raft::Index;
use quorate::replicated::StateMachine;
use quorate::time::Time;
use quorate_check::check::Report;
use quorate_check::simulate::Rng;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{Client, Entry, Model, Property, Reply, Scope, View, check};

use super::{CLAIM, assert_unreached};

/// Each command seals a page.
#[derive(Clone, Debug, Default, Hash)]
struct Book {
    pages: u8,
    sealed: Option<Vec<u8>>,
}

impl StateMachine for Book {
    /// Whether the observer objects to the command.
    type Command = bool;
    type Response = ();
    type Query = ();
    type Answer = ();
    type Snapshot = [u8; 1];

    fn apply(&mut self, _: Index, _: bool) {
        self.pages += 1;
        self.sealed = Some(vec![self.pages]);
    }

    fn take_page(&mut self) -> Option<Vec<u8>> {
        self.sealed.take()
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> [u8; 1] {
        [self.pages]
    }

    fn restore(&mut self, pages: u8) {
        self.pages = pages;
    }
}

type Predicate = fn(&View<'_, Author>) -> bool;

#[derive(Clone, Copy, Debug, Hash)]
enum Claim {
    Always(Predicate),
    Sometimes(Predicate),
    NoEntry,
    ClientSeesNoPage,
}

/// It writes once, and then reads.
#[derive(Clone, Debug, Hash)]
struct Author {
    claim: Claim,
    has_written: bool,
}

impl Model for Author {
    type State = Book;
    type Action = ();
    type Tag = ();
    /// Whether the log has an entry.
    type Ghost = bool;

    fn actions(&self, _: usize, _: Time) -> Vec<()> {
        if self.has_written { Vec::new() } else { vec![()] }
    }

    fn act(&mut self, (): (), cx: &mut Client<'_, Self>) {
        self.has_written = true;
        cx.write((), matches!(self.claim, Claim::NoEntry));
    }

    fn reply(&mut self, (): (), reply: Reply<Book>, cx: &mut Client<'_, Self>) {
        match (reply, self.claim) {
            (Reply::Written(()), _) => cx.read((), ()),
            (Reply::Read(()), Claim::ClientSeesNoPage) => cx.ensure(cx.page(0).is_none(), CLAIM),
            _ => {}
        }
    }

    fn observe(has_entry: &mut bool, _: &Book, entry: Entry<'_, Book>, _: &Book) -> Result<(), &'static str> {
        *has_entry = true;
        ensure(!matches!(entry, Entry::Command { command: true, .. }), CLAIM)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![match self.claim {
            Claim::Always(holds) => Property::always(CLAIM, holds),
            Claim::Sometimes(holds) => Property::sometimes(CLAIM, holds),
            Claim::NoEntry | Claim::ClientSeesNoPage => Property::observed(CLAIM),
        }]
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        unreachable!("this model is only explored")
    }
}

fn report(claim: Claim) -> Report {
    check(Author { claim, has_written: false }, Scope::new(1).ticks(1))
}

#[test]
fn each_false_claim_of_a_model_fails() {
    let claims = [
        Claim::Always(|view| !view.model.has_written),
        Claim::Always(|view| view.state.pages == 0),
        Claim::Always(|view| !view.ghost),
        Claim::Always(|view| view.is_quiet),
        Claim::Always(|view| !view.is_quiet || view.state.pages == 0),
        Claim::Always(|view| view.clock(0) == Time::ZERO),
        Claim::Always(|view| view.page(0).is_none()),
        Claim::NoEntry,
        Claim::ClientSeesNoPage,
    ];
    let violated = claims.map(|claim| report(claim).violation.map(|violation| violation.property));
    assert_eq!(violated, [Some(CLAIM); 9]);
}

#[test]
fn an_unreachable_goal_of_a_model_fails() {
    report(Claim::Sometimes(|view| view.page(0).is_some())).assert_holds();
    assert_unreached(|| report(Claim::Sometimes(|view| view.page(1).is_some())).assert_holds());
}
