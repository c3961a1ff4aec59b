//! Clients insert, update and remove a few records under random faults. The collecting node runs a release that lacks an enum variant.

use std::cell::Cell;
use std::time::Duration;

use quorate::crdt::{Crdt, ListOp, Plain, RecordMapOp, Refusal};
use quorate::driver::NodeError;
use quorate::driver::crdt::{Error, SyncedCrdt};
use quorate::id::NodeId;
use quorate::testing::simulation::{Boot, Daemon, Sim, SimNodes, Simulation};
use quorate::wire::SelfDescribing;

use super::setup_of;

const CLIENTS: usize = 3;
const KEYS: u64 = 3;
const CLIENT_PAUSE: Duration = Duration::from_secs(3);
const RECOVERY: Duration = Duration::from_secs(60);

macro_rules! release {
    ($name:ident: $($variant:ident),*) => {
        mod $name {
            use quorate::crdt::{Document, Fields, List, LwwRegister, RecordMap};
            use quorate::wire::SelfDescribing;

            #[derive(Debug, serde::Serialize, serde::Deserialize)]
            pub enum State {
                $($variant),*
            }

            #[derive(Clone, Debug, Default, PartialEq, Fields)]
            pub struct Card {
                /// Unique for each insertion.
                pub serial: LwwRegister<u64>,
                /// The insertion writes the serial, and each update appends 0.
                pub steps: List<u64>,
                pub state: LwwRegister<SelfDescribing<State>>,
            }

            pub type Cards = RecordMap<u64, Document<Card>>;
        }
    };
}

release!(old: Open);
release!(new: Open, Archived);

enum Release {
    Old(SyncedCrdt<old::Cards>),
    New(SyncedCrdt<new::Cards>),
}

impl Daemon for Release {
    fn stop(&self) {
        match self {
            Self::Old(replica) => replica.stop(),
            Self::New(replica) => replica.stop(),
        }
    }

    async fn ended(&self) -> Result<(), NodeError> {
        match self {
            Self::Old(replica) => replica.ended().await,
            Self::New(replica) => replica.ended().await,
        }
    }
}

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_records_are_whole_or_gone_in_both_releases() {
    let paths = ["changed", "update of a removed record", "unknown variant"];
    Simulation::new(0..8).must_reach(paths).run(async |sim| {
        let nodes = sim.nodes(3, start);
        let serial = Cell::new(0);
        let client = async |_| {
            while sim.faults_continue() {
                serial.set(serial.get() + 1);
                let serial = serial.get();
                _ = nodes.any().call(async |release| change(sim, release, serial).await).await;
                sim.delay(CLIENT_PAUSE).await;
            }
        };
        sim.with_faults(sim.concurrently(CLIENTS, client)).await;
        converge(sim, &nodes).await;
    });
}

fn start(boot: &Boot) -> Result<Release, Box<dyn std::error::Error>> {
    let sim = boot.sim();
    let mut setup = setup_of(boot);
    let config = &mut setup.config;
    config.set_max_recent_deltas(sim.vary("max_recent_deltas", config.max_recent_deltas(), &[0, 3]));
    config.set_max_log_entries(sim.vary("max_log_entries", config.max_log_entries(), &[3, 20]));
    config.set_collect_after_events(sim.vary("collect_after_events", 16, &[1]));
    config.prune_after_epochs = sim.vary("prune_after_epochs", 2, &[1]);
    Ok(match boot.me() {
        NodeId(1) => Release::Old(setup.open(boot.directory())?),
        _ => Release::New(setup.open(boot.directory())?),
    })
}

async fn change(sim: Sim, release: &Release, serial: u64) {
    let key = sim.random(0..KEYS);
    let enter = |state| new::CardOp::State(SelfDescribing::new(state).unwrap());
    let step = |step| new::CardOp::Steps(ListOp::Push(step));
    let reply = match release {
        Release::Old(replica) if sim.one_in(2) => replica.change(RecordMapOp::Remove(key)),
        Release::Old(replica) => {
            let open = SelfDescribing::new(old::State::Open).unwrap();
            replica.change(RecordMapOp::Update(key, old::CardOp::State(open)))
        }
        Release::New(replica) if sim.one_in(3) => {
            let fields = vec![new::CardOp::Serial(serial), step(serial), enter(new::State::Open)];
            replica.change(RecordMapOp::Insert(key, fields))
        }
        Release::New(replica) => {
            replica.change_all([step(0), enter(new::State::Archived)].map(|op| RecordMapOp::Update(key, op)))
        }
    };
    match reply.await {
        Ok(()) => sim.count("changed"),
        Err(Error::Refused(Refusal::UnknownKey)) => sim.count("update of a removed record"),
        Err(Error::Busy | Error::Stopped | Error::Interrupted) => {}
        Err(error) => panic!("the change is valid, but: {error}"),
    }
    read(sim, release);
}

/// The state as the new release reads it. Each card must be whole.
fn read(sim: Sim, release: &Release) -> Crdt<new::Cards> {
    let cards = match release {
        Release::New(replica) => replica.read(Crdt::clone),
        Release::Old(replica) => {
            let cards = replica.read(Crdt::clone);
            if cards.iter().any(|(_, card)| card.state.has_unknown_value()) {
                sim.count("unknown variant");
            }
            Crdt::from_saved(&cards.save().unwrap()).unwrap()
        }
    };
    for (key, card) in cards.iter() {
        let serials = card.steps.iter().filter(|step| **step != 0).map(Some);
        let is_whole = serials.eq([card.serial.value()]) && card.state.value().is_some();
        assert!(is_whole, "card {key} is not whole: {}", serde_json::json!(card.plain()));
    }
    cards
}

async fn converge(sim: Sim, nodes: &SimNodes<Release>) {
    let deadline = sim.now() + RECOVERY;
    loop {
        sim.sleep(Duration::from_secs(1)).await;
        let mut states = Vec::new();
        for node in nodes.all() {
            node.started().await;
            states.push(node.call(async |release| read(sim, release)).await.ok());
        }
        states.dedup();
        if let [Some(_)] = &states[..] {
            return;
        }
        assert!(sim.now() < deadline, "the releases do not converge: {states:?}");
    }
}
