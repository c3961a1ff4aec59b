//! Writes that are bound to one leadership.

use quorate::replicated::{Cause, Error};

use super::fixture::{Counter, SECOND, elected, scripted};

#[test]
fn a_write_as_leader_ends_with_its_leadership() {
    const ENDED: Result<u64, Error> = Err(Error::NotApplied(Cause::LeadershipEnded));
    scripted(async |sim| {
        let nodes = sim.service::<Counter>(3);
        let [old, new, _] = elected(sim, &nodes).await;
        let first = old.call(async |service| service.leadership().await).await.unwrap().unwrap();
        assert_eq!(old.call(async |service| service.write_as_leader(&first, 1).await).await, Ok(Ok(1)));

        // One transfer suffices, and both waits end with it.
        let began = sim.now();
        let next = new.call(async |service| service.leadership()).await.unwrap();
        let transfer = old.call(async |service| {
            let ended = first.ended();
            service.transfer_leadership(new.id()).await?;
            ended.await
        });
        assert_eq!(transfer.await, Ok(Ok(())));
        let second = new.call(async |_| next.await).await.unwrap().unwrap();
        assert_eq!(second.term().0, first.term().0 + 1);
        assert!(sim.now() - began < SECOND / 10);

        for node in [&old, &new] {
            assert_eq!(node.call(async |service| service.write_as_leader(&first, 10).await).await, Ok(ENDED));
        }
        assert_eq!(new.call(async |service| service.write_as_leader(&second, 1).await).await, Ok(Ok(2)));
    });
}
