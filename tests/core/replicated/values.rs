//! Types of the application that do not read back, or that change; and replicas that diverge.

use std::fmt::Debug;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::raft::{self, Index};
use quorate::replicated::{
    Cause, CommandNumber, Config, Data, Error, Member, Notice, Replica, Request, StateMachine,
};
use quorate::testing::Cluster;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::bench::ID;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const ME: NodeId = NODES[0];

/// Lists its commands, and responds in JSON. Its snapshot lacks `count`, on purpose.
#[derive(Clone, Debug)]
struct Journal<C, const SELF_DESCRIBING: bool = false> {
    commands: Vec<C>,
    count: u64,
}

impl<C, const D: bool> Default for Journal<C, D> {
    fn default() -> Self {
        Self { commands: Vec::new(), count: 0 }
    }
}

impl<C: Data + Clone, const D: bool> StateMachine for Journal<C, D> {
    type Command = C;
    type Response = Value;
    type Query = ();
    type Answer = ();
    type Snapshot = Vec<C>;

    #[cfg(feature = "cbor")]
    const ENCODING: quorate::wire::Encoding =
        if D { quorate::wire::Encoding::SelfDescribing } else { quorate::wire::Encoding::Postcard };

    fn apply(&mut self, _: Index, command: C) -> Value {
        self.commands.push(command);
        self.count += 1;
        self.commands.len().into()
    }
    fn query(&self, (): ()) {}
    fn snapshot(&self) -> Vec<C> {
        self.commands.clone()
    }
    fn restore(&mut self, command: C) {
        self.commands.push(command);
    }
    fn digest(&self) -> Option<u64> {
        Some(self.count)
    }
}

struct Fixture<C: Data + Clone + Debug, const D: bool>(Cluster<Replica<Journal<C, D>>>);

impl<C: Data + Clone + Debug, const D: bool> Fixture<C, D> {
    fn new(compact_after_bytes: u64) -> Self {
        let mut config = Config::new(raft::Config::new(ClusterId(1), NODES));
        (config.compact_after_bytes, config.raft.trailing_entries) = (compact_after_bytes, 0);
        let mut cluster = Cluster::new(1);
        for me in NODES {
            cluster.add(me, Member { me, config: config.clone().into() });
        }
        Self(cluster)
    }

    fn ask(&mut self, request: Request<C, ()>) -> Notice<Value, ()> {
        self.0.request(ME, request);
        self.0.advance(Duration::from_secs(2));
        self.0.expect_notice(ME, |notice| notice.request().is_some())
    }

    fn write(&mut self, command: C, number: Option<CommandNumber>) -> Result<Value, Error> {
        match self.ask(Request::Write { id: ID, command, number }) {
            Notice::Applied { response, .. } => Ok(response),
            Notice::Failed { error, .. } => Err(error),
            other => panic!("{other:?}"),
        }
    }

    /// The result of a retry whose first attempt is in a snapshot.
    fn retry_after_restore(command: C) -> Result<Value, Error> {
        let mut this = Self::new(100);
        let Notice::SessionOpened { session, .. } = this.ask(Request::OpenSession { id: ID }) else {
            panic!("no session")
        };
        let number = Some(CommandNumber { session, number: 0, acknowledged: 0 });
        assert_eq!(this.write(command.clone(), number), Ok(1.into()));
        let written = this.0.machine(ME).status().applied.index;
        this.0.advance(Duration::from_secs(15));
        assert!(this.0.machine(ME).status().snapshot > written);
        this.0.restart(ME);
        let result = this.write(command, number);
        assert_eq!(NODES.map(|node| this.0.machine(node).state().commands.len()), [1; 3]);
        result
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Booking {
    #[serde(skip)]
    _Draft,
    Credit(u64),
    Debit(u64),
}

#[test]
fn a_command_that_reads_back_as_another_is_refused() {
    let result = Fixture::<_, false>::new(100).write(Booking::Credit(5), None);
    assert_eq!(result, Err(Error::NotApplied(Cause::NotEncodable)));
}

#[test]
fn an_unreadable_response_stops_no_snapshot() {
    assert_eq!(Fixture::<u8, false>::retry_after_restore(1), Err(Error::Unknown(Cause::ResponseNotRetained)));
}

#[test]
fn only_replicas_that_diverge_are_reported() {
    let mut fixture = Fixture::<u8, false>::new(100);
    let reports = |fixture: &mut Fixture<u8, false>| {
        (0..3).for_each(|_| assert!(fixture.write(1, None).is_ok()));
        NODES.map(|node| {
            let is_notified =
                fixture.0.take_notices(node).iter().any(|it| matches!(it, Notice::Diverged { .. }));
            assert_eq!(is_notified, fixture.0.machine(node).status().diverged.is_some());
            is_notified
        })
    };
    assert_eq!(reports(&mut fixture), [false; 3]);
    let follower = fixture.0.find(|replica| !replica.raft().is_leader()).unwrap();
    fixture.0.restart(follower);
    assert_eq!(reports(&mut fixture), NODES.map(|node| node == follower));
}

#[cfg(feature = "cbor")]
#[test]
fn self_describing_snapshots_retain_json() {
    assert_eq!(Fixture::<_, true>::retry_after_restore(Booking::Credit(5)), Ok(1.into()));
}

#[cfg(feature = "cbor")]
#[test]
fn self_describing_commands_survive_a_changed_type() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Changed {
        Debit(i64),
        Cancel,
        Credit(i64),
    }
    // The command is in the log, or in a snapshot.
    for compact_after_bytes in [u64::MAX, 0] {
        let mut old = Fixture::<_, true>::new(compact_after_bytes);
        (0..4).for_each(|_| assert!(old.write(Booking::Credit(101), None).is_ok()));
        let mut new = Cluster::<Replica<Journal<Changed, true>>>::new(1);
        for (id, node) in old.0.nodes {
            new.add_node(quorate::testing::Node::with_disk(id, node.config, node.disk, 0));
        }
        new.advance(Duration::from_secs(2));
        assert_eq!(new.machine(ME).state().commands, vec![Changed::Credit(101); 4]);
    }
}
