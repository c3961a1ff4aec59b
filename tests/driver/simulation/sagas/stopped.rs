//! The sagas in the store of a stopped node.

use quorate::driver::sagas::{Filter, Report, Saga, Sagas, Setup, Status};
use quorate::testing::simulation::simulate;

use super::cluster::open_all;
use super::fixture::{HOUR, ok};
use super::replicated::DIRECTORIES;
use super::{DIRECTORY, SECOND, crash};

/// Starts eight sagas, and ends every second one.
fn fill(sagas: &Sagas, saga: &Saga<u32>) -> Vec<Report> {
    for number in 0..8 {
        ok(sagas.start(saga, &number.to_string(), &number));
        if number % 2 == 0 {
            ok(sagas.cancel(&number.to_string()));
        }
    }
    ok(sagas.list(Filter::All, None, 100))
}

fn assert_stored(directory: &str, all: &[Report]) {
    let list = |filter| Setup::new().list_stored(directory, filter).unwrap();
    assert!(list(Filter::All).iter().map(Report::state).eq(all.iter().map(Report::state)));
    let open = Vec::from_iter(list(Filter::Open).iter().map(|it| (it.input::<u32>().unwrap(), it.status())));
    assert_eq!(open, [1, 3, 5, 7].map(|number| (number, Status::Running)));
    assert!(list(Filter::NeedsOperator).is_empty());
}

/// The seeds draw small limits, so some stores have snapshots and an archive.
#[test]
fn a_stopped_store_lists_its_sagas() {
    simulate(0..6, async |sim| {
        let saga = Saga::new("s").sleep("later", HOUR);
        let alone = Setup::new().with(&saga).open(DIRECTORY).unwrap();
        let all = fill(&alone, &saga);
        Setup::new().list_stored(DIRECTORY, Filter::Open).expect_err("the node runs");
        crash(alone);
        assert_stored(DIRECTORY, &all);

        let nodes = open_all(&saga, |_, _| {});
        let all = fill(&nodes[0], &saga);
        sim.sleep(SECOND).await;
        nodes.into_iter().for_each(crash);
        for directory in DIRECTORIES {
            assert_stored(directory, &all);
        }
    });
}
