//! The router's conclusions, and the limits of sessions.

use quorate::replicated::SessionId;
use quorate::sharding::{Change, Epoch, Next, Refusal, RouteError, Router};

use crate::pure::{A, B, Shards, founded, key, number};

fn router(shards: &Shards) -> Router {
    let mut router = Router::default();
    router.update(shards.layout().clone().into());
    router.opened(SessionId(1));
    router
}

#[test]
fn a_stale_router_needs_one_redirect_and_no_map() {
    let mut shards = founded();
    let mut router = router(&shards);
    shards.move_shard("a", B);
    let mut ticket = router.read(&[key("a")]);
    assert_eq!(router.next(&mut ticket), Ok(Next::Send { group: A, number: None }));
    router.refused(&mut ticket, shards.read(A, &["a"]).unwrap_err());
    assert_eq!(router.next(&mut ticket), Ok(Next::Send { group: B, number: None }));
    assert!(!ticket.is_in_doubt() && router.route(&[key("z")]).unwrap().epoch > Epoch(0));
    // A group that does not reply may be retired.
    assert_eq!(router.next(&mut ticket), Ok(Next::Refresh));
}

#[test]
fn only_finished_commands_are_acknowledged() {
    let mut router = router(&founded());
    let [mut first, mut second, mut third] = [(); 3].map(|()| router.write(&[key("a")]));
    assert_eq!(router.next(&mut first), Ok(Next::Send { group: A, number: number(1, 0, 0) }));
    assert_eq!(router.next(&mut second), Ok(Next::Send { group: A, number: number(1, 1, 0) }));
    router.finish(first);
    assert_eq!(router.next(&mut third), Ok(Next::Send { group: A, number: number(1, 2, 1) }));
}

#[test]
fn keys_of_several_shards_are_refused() {
    let mut shards = founded();
    shards.change(Change::Split { at: key("m") }).unwrap();
    let mut router = router(&shards);
    let mut ticket = router.write(&[key("z"), key("a")]);
    assert_eq!(router.next(&mut ticket), Ok(Next::Refresh));
    assert_eq!(router.next(&mut ticket), Err(RouteError::SeveralShards { first: key("a"), last: key("z") }));
    assert_eq!(router.next(&mut router.write(&[])), Err(RouteError::NoKey));
}

#[test]
fn large_responses_evict_no_session() {
    let (mut shards, large) = (founded(), "x".repeat(1500));
    shards.limit(A, |limits| limits.max_retained_bytes = 4000);
    shards.write(A, "a", "x", number(1, 0, 0)).unwrap();
    for n in 0..5 {
        shards.write(A, &n.to_string(), &large, number(2, n, 0)).unwrap();
    }
    shards.move_shard("a", B);
    assert_eq!(shards.write(B, "a", "x", number(1, 0, 0)), Ok("x".into()));
    assert_eq!(shards.write(B, "0", &large, number(2, 0, 0)), Ok(large.clone()));
    assert_eq!(shards.write(B, "4", &large, number(2, 4, 0)), Err(Refusal::ResponseNotRetained));
}

#[test]
fn a_session_that_never_acknowledges_expires() {
    let mut shards = founded();
    shards.limit(A, |limits| limits.max_retained_bytes = 4000);
    let refusal = (0..100).find_map(|n| shards.write(A, "a", "", number(1, n, 0)).err());
    assert_eq!(refusal, Some(Refusal::SessionExpired));
    assert!((0..1000).all(|n| shards.write(A, "a", "", number(2, n, n)).is_ok()));
}
