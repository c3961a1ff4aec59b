//! A store is created once, and a start never creates one.

use std::path::{Path, PathBuf};

use quorate::coordination::ids::IdConfig;
use quorate::driver::coordination::IdGenerator;
use quorate::driver::running::RunningNode;
use quorate::driver::service::{Service, Setup};
use quorate::driver::{StartError, StoreError};
use quorate::testing::simulation::{Fault, Sim, SimNode};

use super::fixture::{CLUSTER, Family, Numbers, SECOND, Site};

fn host(sim: Sim) -> SimNode<Site> {
    sim.nodes(1, |boot| Ok(Site::new(boot))).any()
}

fn stop(node: &dyn RunningNode) {
    node.shutdown();
    node.join().unwrap();
}

/// Whether the node starts. It may refuse only for lack of a store.
fn starts(family: Family, site: &Site) -> bool {
    match family.start(site) {
        Ok(program) => {
            stop(&*program.node);
            true
        }
        Err(
            StartError::Store(StoreError::Missing { .. })
            | StartError::NeedsRebuild(StoreError::Missing { .. }),
        ) => false,
        Err(error) => panic!("{error}"),
    }
}

/// Whether a store is created. Only an existing one may prevent that.
fn creates(family: Family, site: &Site) -> bool {
    match family.create(site) {
        Ok(()) => true,
        Err(StartError::Store(StoreError::Exists { .. })) => false,
        Err(error) => panic!("{error}"),
    }
}

fn content(host: &SimNode<Site>, directory: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    host.files(directory).unwrap().into_iter().map(|file| (host.read_file(&file).unwrap(), file)).collect()
}

#[test]
fn a_store_is_created_once_and_never_by_a_start() {
    Family::each(async |sim, family| {
        if !family.has_store() {
            return;
        }
        let host = host(sim);
        let test = host.call(async |site| {
            assert!(!starts(family, site));
            assert!(host.files(&site.directory).is_err());

            assert!(creates(family, site));
            let created = content(&host, &site.directory);
            assert!(!creates(family, site));
            assert!(content(&host, &site.directory) == created);
            assert!(starts(family, site));

            // This leaves an empty mount point.
            for file in host.files(&site.directory).unwrap() {
                host.remove_file(file).unwrap();
            }
            assert!(!starts(family, site));
            assert!(content(&host, &site.directory).is_empty());
        });
        test.await.unwrap();
    });
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn an_interrupted_creation_starts_or_can_be_repeated() {
    Family::each(async |sim, family| {
        if !family.has_store() {
            return;
        }
        let host = host(sim);
        for calls in 1.. {
            let fresh = |site: &Site| {
                let mut site = site.clone();
                site.directory.set_file_name(format!("store-{calls}"));
                site
            };
            let crashes =
                [Fault::KillInWrite(host.host(), calls), Fault::PowerCutInWrite(host.host(), calls)];
            sim.inject(sim.pick(&crashes));
            if host.call(async |site| creates(family, &fresh(site))).await.is_ok() {
                assert!(calls > 5, "the crashes have missed the creation");
                break;
            }
            sim.heal_all();
            host.started().await;
            let test = host.call(async |site| {
                let site = fresh(site);
                assert_ne!(starts(family, &site), creates(family, &site));
                assert!(starts(family, &site));
            });
            test.await.unwrap();
        }
    });
}

#[test]
fn shards_that_have_run_get_no_new_layout() {
    crate::scenario(0..1).run(async |sim| {
        let host = host(sim);
        let test = host.call(async |site| {
            assert!(creates(Family::Shards, site));
            let program = Family::Shards.start(site).unwrap();
            sim.sleep(SECOND).await;
            stop(&*program.node);
            host.remove_file(site.directory.join("layout")).unwrap();
            creates(Family::Shards, site)
        });
        assert_eq!(test.await, Ok(false));
    });
}

#[test]
fn a_generator_of_ids_starts_only_on_its_store() {
    crate::scenario(0..1).run(async |sim| {
        let host = host(sim);
        let test = host.call(async |site| {
            let create = || IdGenerator::create(&site.directory, IdConfig::default(), 7);
            let start = |worker| IdGenerator::start(&site.directory, IdConfig::default(), worker);
            assert!(start(7).is_err());
            create().unwrap();
            assert!(create().is_err());
            assert!(start(8).is_err());
            start(7).unwrap().generate().await.unwrap();
        });
        test.await.unwrap();
    });
}

#[test]
fn a_service_of_one_node_opens_in_one_call() {
    crate::scenario(0..1).run(async |sim| {
        let host = host(sim);
        let test = host.call(async |site| {
            let open = || Service::<Numbers>::open(&site.directory).unwrap();
            let first = open();
            first.write(5).await.unwrap();
            stop(&first);

            let second = open();
            assert_eq!(second.read(5).await, Ok(true));
            stop(&second);

            assert!(Setup::single(CLUSTER).start::<Numbers>(&site.directory).is_err());
            let third = Setup::single(first.health().cluster).start::<Numbers>(&site.directory).unwrap();
            assert_eq!(third.read(5).await, Ok(true));
        });
        test.await.unwrap();
    });
}

#[test]
fn open_refuses_the_store_of_a_member() {
    crate::scenario(0..1).run(async |sim| {
        let host = sim.nodes(3, |boot| Ok(Site::new(boot))).all().remove(0);
        let test = host.call(async |site| {
            assert!(creates(Family::Service, site));
            let refusal = Service::<Numbers>::open(&site.directory).unwrap_err();
            assert!(matches!(refusal, StartError::Options(_)), "{refusal}");
            assert!(starts(Family::Service, site));
        });
        test.await.unwrap();
    });
}

#[test]
fn open_names_a_foreign_file() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(".keep"), "").unwrap();
    let refusal = Service::<Numbers>::open(&directory).unwrap_err().to_string();
    assert!(refusal.contains(".keep"), "{refusal}");
}
