//! A state on disk under scripted faults.

use quorate::driver::link::MemoryNetwork;
use quorate::driver::service::Setup;
use quorate::id::{ClusterId, NodeId};
use quorate::testing::simulation::{DatabaseFiles, Sim};

use super::table::{Options, Table};

#[track_caller]
fn scripted(test: impl AsyncFn(Sim, Options) + Send + Sync + 'static) {
    crate::scenario(0..2).run(async move |sim| test(sim, Options::new(DatabaseFiles::admit(sim))).await);
}

/// The only node of a cluster, to run in the process of the test.
fn alone(cluster: u64) -> Setup {
    let link = MemoryNetwork::new().link(NodeId(1));
    Setup::new(ClusterId(cluster), NodeId(1), [(NodeId(1), "n1:1")]).with_link(link)
}

#[test]
fn a_simulation_refuses_a_database_on_real_files() {
    let admitted = std::sync::Arc::new(std::sync::OnceLock::new());
    let sender = std::sync::Arc::clone(&admitted);
    scripted(async move |_, options| _ = sender.set(options));

    // Nothing admits a database to this run.
    crate::scenario(0..1).run(async move |_| {
        alone(1).create("/data").unwrap();
        let refusal = alone(1).start_on_disk::<Table>("/data", admitted.get().unwrap().clone()).unwrap_err();
        assert!(refusal.to_string().contains("a database needs real files"), "{refusal}");
    });
}
