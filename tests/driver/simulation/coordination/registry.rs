//! A roster never goes back, and after the faults it lists exactly the live instances.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use quorate::coordination::{Instance, LeaseTerms, RecipeError, Roster};
use quorate::driver::coordination::KeyspaceNode;
use quorate::testing::simulation::{Sim, Simulation};

use super::fixture::{
    NODES, SECOND, assert_margins, assert_recovered, cluster_carrying, eventually, in_time,
};

const SERVICE: &str = "shop";
/// The weight of an instance counts its updates. It gets this one after the faults.
const LAST_WEIGHT: u16 = 1000;
/// No instance has this weight, so each is below it.
const DEREGISTERED: u16 = u16::MAX;
/// The load without any update. Each of three instances renews a lease of 1 s up to ten times in it, and the nodes append 20 entries of their own.
const ENTRIES_A_SECOND: u128 = 3 * 10 + 20;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_the_registry() {
    Simulation::new(0..16).must_reach(["instance: lost", "instance: deregistered"]).run(async |sim| {
        let nodes = cluster_carrying(sim, ENTRIES_A_SECOND).await;
        let shop = Shop { sim, confirmed: RefCell::default(), observers_left: Cell::new(NODES) };
        let client = async |role: usize| {
            let work = async |node: &KeyspaceNode| {
                if role < NODES { shop.serve(node).await } else { shop.observe(node).await }
            };
            while nodes.all()[role % NODES].call(&work).await != Ok(Ok(())) {
                sim.delay(SECOND).await;
            }
        };
        in_time(sim, "all rosters are current", sim.with_faults(sim.concurrently(2 * NODES, client))).await;
        assert_recovered(sim, &nodes).await;
        let roster = async || nodes.retry(async |node| node.discover(SERVICE).next().await).await;
        eventually(sim, "dropped instances are gone", async || roster().await.instances.is_empty()).await;
        assert_margins(sim, &nodes).await;
    });
}

struct Shop {
    sim: Sim,
    /// The last weight that a call has confirmed for each address.
    confirmed: RefCell<BTreeMap<String, u16>>,
    observers_left: Cell<usize>,
}

impl Shop {
    /// The life of one instance. It succeeds only if it lasts until the end.
    async fn serve(&self, node: &KeyspaceNode) -> Result<(), RecipeError> {
        let sim = self.sim;
        let address = format!("shop-{}:80", self.confirmed.borrow().len());
        let confirm = |weight| _ = self.confirmed.borrow_mut().insert(address.clone(), weight);
        confirm(1);
        let terms = LeaseTerms::new(sim.vary("ttl", 2 * SECOND, &[SECOND]));
        let registration = node.register_with(SERVICE, Instance::new(&address).weight(1), terms).await?;
        for weight in (2..LAST_WEIGHT).take_while(|_| sim.faults_continue()) {
            match registration.update(|instance| instance.weight = weight).await {
                Ok(()) => confirm(weight),
                Err(_) => sim.count("instance: lost"),
            }
            if sim.one_in(20) {
                registration.deregister().await?;
                sim.count("instance: deregistered");
                confirm(DEREGISTERED);
                return Err(RecipeError::Released);
            }
            sim.delay(4 * SECOND).await;
        }
        // After an error the node must publish the change by itself.
        _ = registration.update(|instance| instance.weight = LAST_WEIGHT).await;
        let is_settled = async || self.observers_left.get() == 0 && registration.check().is_ok();
        eventually(sim, "the instance is registered and observed", is_settled).await;
        Ok(())
    }

    /// Follows the roster until it has the last instance of each node, and no other.
    async fn observe(&self, node: &KeyspaceNode) -> Result<(), RecipeError> {
        loop {
            // The first roster is linearizable.
            let mut known = self.confirmed.borrow().clone();
            let mut observer = node.discover(SERVICE);
            while !self.sim.one_in(20) {
                let before = observer.revision();
                let Roster { revision, instances, .. } = observer.next().await?;
                assert!(revision > before, "the roster of {revision} follows that of {before}");
                for instance in &instances {
                    let earlier = known.insert(instance.address.clone(), instance.weight);
                    assert!(
                        earlier <= Some(instance.weight),
                        "{instance:?} is listed after weight {earlier:?}"
                    );
                }
                if instances.iter().map(|instance| instance.weight).eq([LAST_WEIGHT; NODES]) {
                    self.observers_left.set(self.observers_left.get() - 1);
                    return Ok(());
                }
            }
        }
    }
}
