//! Which error the caller of a hosted coordinator gets if several resources fail to prepare.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::coordinator::Notice::{Begun, Decided};
use quorate::commit::{Config, Coordinator, Mode, Outcome, TxId};
use quorate::durable::Image;
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::retryable::Retryable;
use quorate::time::Time;
use quorate_core::internal::commit::{
    Action, BranchEnded, Call, CallFailure, CallLimits, Catalog, Dispatcher, Event, Host, Notice, Owner,
    Roster, Slot,
};

const ME: NodeId = NodeId(1);
const REMOTE: NodeId = NodeId(2);
const ID: RequestId = RequestId(1);
const TX: TxId = TxId { coordinator: ME, number: 1 };

/// Aborts a transaction whose resources fail in the order of `failures`. "a" and "b" are local, and "c" is
/// remote.
fn abort(failures: [(&str, String); 2]) -> Vec<Action<u32>> {
    let locals = [("a", Slot(1)), ("b", Slot(2))];
    let nodes = [("a", Slot(1).node()), ("b", Slot(2).node()), ("c", REMOTE)];
    let config = Config::new(ClusterId(7), nodes.map(|(_, node)| node).into_iter().chain([ME]));
    let catalog = Catalog { store: 7, names: vec!["a".into(), "b".into()] };
    let slots = locals.iter().map(|(_, slot)| *slot);
    let host =
        Host::<u32, Coordinator<u32>>::recover(ME, &Arc::new(config), catalog, slots, &Image::default());
    let roster = Roster {
        nodes: nodes.map(|(name, node)| (name.into(), node)).into(),
        mode: Mode::PresumedAbort,
        has_parallel_prepares: true,
    };
    let second = Duration::from_secs(1);
    let limits = CallLimits { max_calls: 4, scan_interval: second, vote_timeout: second };
    let owners = locals.map(|(name, slot)| (name.into(), Owner { store: 7, slot, is_shared: false }));
    let mut dispatcher = Dispatcher::new(&host.unwrap(), owners, Arc::new(roster), limits);

    let mut out = Vec::new();
    for (_, slot) in locals {
        dispatcher.listed(slot, Ok(Vec::new()), Time::ZERO, &mut out);
    }
    dispatcher.begin(ID, nodes.map(|(_, node)| (node, 0)).into(), Time::ZERO).unwrap();
    dispatcher.on_notice(Notice::Coordinator(Begun { id: ID, tx: TX }), Time::ZERO, &mut out);
    for (name, reason) in failures {
        if let Some(&(_, slot)) = locals.iter().find(|(local, _)| *local == name) {
            let failure = Err(CallFailure::from_reason(reason));
            dispatcher.returned(slot, TX, Call::Prepare(Arc::new(0)), failure, &mut out);
        } else {
            let declined = Notice::Declined { tx: TX, from: REMOTE, reason: Some(reason) };
            dispatcher.on_notice(declined, Time::ZERO, &mut out);
        }
    }
    let decided = Decided { tx: TX, outcome: Outcome::Abort };
    dispatcher.on_notice(Notice::Coordinator(decided), Time::ZERO, &mut out);
    out
}

#[test]
fn an_earlier_error_does_not_hide_an_ended_branch() {
    let deadlock = || ("a", "a deadlock".to_owned());
    for ended in ["b", "c"] {
        let ended = || (ended, BranchEnded.to_string());
        for failures in [[deadlock(), ended()], [ended(), deadlock()]] {
            let actions = abort(failures);
            let [Action::Report(Event::NotPrepared { resource, .. }), Action::Answer(ID, Err(error))] =
                &actions[..]
            else {
                panic!("one error is reported, and the caller gets the other: {actions:?}")
            };
            assert_eq!(resource, "a");
            assert!(error.may_have_run() && !error.is_transient(), "{error}");
        }
    }
}
