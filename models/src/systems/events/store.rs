//! The model of the event store: writers that retry, and subscribers that resume at replicas that lag.

// | file | concern |
// |---|---|
// | `store/clients.rs` | writers and subscribers, which run the machines of the driver |
// | `store/history.rs` | the list of appended events, and the properties |
// | `store/fuzz.rs` | arbitrary commands, pages and snapshots |

mod clients;
pub mod fuzz;
mod history;

use quorate_check::check::{Level, Protocol};
use quorate_check::state_machine::Scope;

use clients::{Clients, Plan};
use history::{CAUGHT_UP, CONFLICTED, FORGOTTEN, LOST, REPEATED};

/// The worlds and the simulation.
#[must_use]
pub fn protocol() -> Protocol {
    Protocol::new("event-store", "Young 2010, CQRS Documents: building an event storage")
        .model_world("writers", "two writers race for one version, and lose a reply", writers)
        .model_world("window", "a retry or a late request outlives the window of ids", window)
        .model_world("overlap", "appends share some of their ids; writers drop their replies", overlap)
        .model_world(
            "subscriber",
            "a subscriber resumes at stale replicas, while pages are sealed",
            subscriber,
        )
        .model_world("one-stream", "a subscriber of one stream seeks, and follows links", one_stream)
        .model_world("shared-page", "an append ends a page of several streams, and is repeated", shared_page)
        .model_world("restore", "a backup replaces events that a subscriber has seen", restore)
        .model_simulated::<Clients>()
}

fn more(level: Level) -> u32 {
    (level != Level::Quick).into()
}

fn writers(level: Level) -> (Clients, Scope) {
    let clients = Clients::new(8, 60).writer([Plan::exact("a", [1, 2]), Plan::exact("a", [3])]);
    let scope = Scope::new(2).failures(1 + more(level)).crashes(1);
    (clients.writer([Plan::exact("a", [4])]), scope.goals(&[CONFLICTED, REPEATED]))
}

fn window(level: Level) -> (Clients, Scope) {
    let clients = Clients::new(1, 60).writer([Plan::any("a", [1]), Plan::exact("a", [2])]);
    let scope = Scope::new(2).failures(1 + more(level));
    (clients.writer([Plan::any("b", [3]), Plan::any("b", [4])]), scope.goals(&[FORGOTTEN]))
}

fn overlap(_: Level) -> (Clients, Scope) {
    let clients = Clients::new(8, 60).writer([Plan::any("a", [1, 2]), Plan::any("a", [3, 3])]);
    let others = [Plan::any("a", [2, 4]), Plan::any("b", [1, 2]), Plan::any("a", [1, 2])];
    (clients.writer(others).dropping_replies(), Scope::new(2).goals(&[REPEATED]))
}

fn subscriber(level: Level) -> (Clients, Scope) {
    let plans = [Plan::any("a", [1, 2]), Plan::any("b", [3]), Plan::any("a", [4]), Plan::any("b", [5])];
    let scope = Scope::new(2).lag(2).crashes(1).failures(more(level));
    (Clients::new(8, 55).writer(plans).subscriber(None), scope.goals(&[CAUGHT_UP]))
}

fn one_stream(level: Level) -> (Clients, Scope) {
    let plans = [Plan::any("a", [1]), Plan::any("b", [2, 3]), Plan::any("a", [4, 5]), Plan::any("a", [6])];
    let scope = Scope::new(2).lag(1 + more(level)).crashes(1);
    (Clients::new(8, 50).writer(plans).subscriber(Some("a")), scope.goals(&[CAUGHT_UP]))
}

fn shared_page(level: Level) -> (Clients, Scope) {
    let plans = [Plan::large("a", 1), Plan::large("b", 2), Plan::large("a", 3)];
    let clients = Clients::new(8, 32 << 10).upgraded_writer(plans).writer([Plan::any("a", [4])]);
    (clients.subscriber(Some("a")), Scope::new(3).failures(1).lag(more(level)).goals(&[CAUGHT_UP, REPEATED]))
}

fn restore(level: Level) -> (Clients, Scope) {
    let plans = [Plan::any("a", [1]), Plan::any("a", [2]), Plan::any("a", [3, 4])];
    let scope = Scope::new(2).restores(1 + more(level)).failures(more(level));
    (Clients::new(8, 55).writer(plans).subscriber(None), scope.goals(&[LOST, CAUGHT_UP]))
}
