//! A second release whose types have changed meets the values of the first, with default settings.

use quorate::driver::service::{Service, Setup};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::Index;
use quorate::replicated::{Data, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Transfer {
    from: String,
    to: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Swapped {
    to: String,
    from: String,
}

fn from_ada() -> Transfer {
    Transfer { from: "ada".into(), to: "bob".into() }
}

fn assert_explained(error: &impl std::error::Error, type_name: &str) {
    let text = error.to_string();
    assert!(text.contains(type_name) && text.contains("#[serde(rename)]"), "{text}");
}

struct Journal<C>(Vec<C>);

impl<C> Default for Journal<C> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<C: Data + Clone> StateMachine for Journal<C> {
    type Command = C;
    type Response = ();
    type Query = ();
    type Answer = usize;
    type Snapshot = Vec<C>;

    fn apply(&mut self, _: Index, command: C) {
        self.0.push(command);
    }
    fn query(&self, (): ()) -> usize {
        self.0.len()
    }
    fn snapshot(&self) -> Vec<C> {
        self.0.clone()
    }
    fn restore(&mut self, command: C) {
        self.0.push(command);
    }
}

#[test]
fn a_service_halts_and_names_the_type() {
    for has_snapshot in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let setup = || {
            let mut setup = Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:0")]);
            setup.config.request_timeout = std::time::Duration::from_secs(120);
            if has_snapshot {
                setup.config.compact_after_bytes = 1;
                setup.config.raft.trailing_entries = 0;
            }
            setup
        };
        setup().create(&directory).unwrap();
        let old: Service<Journal<Transfer>> = setup().start(&directory).unwrap();
        (0..10).for_each(|_| old.write(from_ada()).wait().unwrap());
        old.shutdown();
        old.join().unwrap();

        let new: Service<Journal<Swapped>> = setup().start(&directory).unwrap();
        assert!(new.read(()).wait().is_err());
        assert_explained(&new.join().unwrap_err(), "changed_types::Swapped");
    }
}

#[cfg(feature = "leaderless")]
#[test]
fn a_register_is_not_read_as_another_value() {
    let directory = tempfile::tempdir().unwrap();
    let setup = || {
        let mut setup =
            quorate::driver::leaderless::Setup::new(ClusterId(1), NodeId(1), [(NodeId(1), "127.0.0.1:0")]);
        setup.config.timeout = std::time::Duration::from_secs(120);
        setup
    };
    setup().create(&directory).unwrap();
    let old = setup().start::<u8, Transfer>(&directory).unwrap();
    old.put(&1, &from_ada()).wait().unwrap();
    old.shutdown();
    old.join().unwrap();
    let new = setup().start::<u8, Swapped>(&directory).unwrap();
    assert_explained(&new.get(&1).wait().err().unwrap(), "changed_types::Swapped");
}

#[cfg(feature = "rpc")]
#[test]
fn a_call_is_not_read_as_another_value() {
    use quorate::driver::rpc::{Method, Setup};

    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let setup = |at: usize| {
        let nodes = (0..).map(NodeId).zip(listeners.iter().map(|it| it.local_addr().unwrap()));
        let mut setup = Setup::among(ClusterId(1), NodeId(at as u64), nodes);
        setup.options.listener = Some(listeners[at].try_clone().unwrap());
        setup
    };
    let echo = Method::<Transfer, Transfer>::new("echo");
    let _server = setup(0).serve(echo, |transfer, _| async move { transfer }).start().unwrap();
    let client = setup(1).start().unwrap();
    let patience = std::time::Duration::from_secs(120);

    let swapped = Swapped { to: "bob".into(), from: "ada".into() };
    let request = client.call(NodeId(0), Method::<Swapped, Transfer>::new("echo"), &swapped, patience).wait();
    let answer =
        client.call(NodeId(0), Method::<Transfer, Swapped>::new("echo"), &from_ada(), patience).wait();
    for (error, may_have_run) in [(request.err().unwrap(), false), (answer.err().unwrap(), true)] {
        assert_eq!(error.may_have_run(), may_have_run);
        assert_explained(&error, "changed_types::Swapped");
    }
}
