//! The simulation itself.
use quorate::testing::simulate;
use std::time::Duration;
#[cfg(feature = "coordination")]
#[test]
fn idle() {
    simulate(0..3, async |sim| {
        let _n = sim.keyspace(3);
        sim.sleep(Duration::from_secs(60)).await;
    });
}
#[cfg(feature = "coordination")]
#[test]
fn loaded() {
    simulate(0..20, async |sim| {
        let n = sim.keyspace(3);
        sim.with_faults(sim.concurrently(3, async |_| {
            let mut last = None;
            while sim.faults_continue() {
                let r = Some(n.retry(async |k| k.put("a", "b").await).await);
                assert!(r > last);
                last = r;
                sim.delay(Duration::from_millis(300)).await;
            }
        }))
        .await;
    });
}
