//! Appends are atomic and run at most once, reads are linearizable, and subscriptions have no gap. The final log is the witness.

use std::cell::{Cell, RefCell};

use quorate::driver::events::EventNode;
use quorate::events::{
    EventError, EventLimits, EventPosition, ExpectedVersion, NewEvent, StoredEvent, StreamVersion,
};
use quorate::replicated::{Cause, Error};
use quorate::testing::simulation::{Fault, Sim, SimNode, Simulation};

use super::fixture::{
    Cluster, MOMENT, NODES, SECOND, Verdict, assert_recovered, assert_stops, beside, cluster, cluster_with,
    eventually, late_at_times, limits, scripted,
};

const STREAMS: [&str; 3] = ["a", "b", "c"];
/// The stream of each subscriber. `None` is the whole log.
const SUBSCRIBED: [Option<&str>; 4] = [None, Some("a"), Some("b"), Some("c")];
const CLIENTS: usize = 4;
/// More requests than the tiny limits admit at once.
const BURST: usize = 8;

#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo simulate")]
fn workload_of_appends_and_subscriptions() {
    let rare = [
        "write: unknown",
        "write: not applied",
        "write: ran unacknowledged",
        "append: repeat",
        "append: conflict",
    ];
    Simulation::new(0..24).must_reach(rare).run(async |sim| {
        let run = Run { sim, nodes: cluster(sim).await, history: History::default() };
        let subscriber =
            async |number| _ = run.nodes.any().call(async |node| run.follow(node, number).await).await;
        let client = async |_| {
            while sim.faults_continue() {
                let node = run.nodes.any();
                let requests = if sim.one_in(12) { BURST } else { 1 };
                sim.concurrently(requests, async |_| run.request(&node).await).await;
                sim.delay(3 * SECOND).await;
            }
        };
        let work = async {
            sim.with_faults(sim.concurrently(CLIENTS, client)).await;
            assert_recovered(sim, &run.nodes).await;
            let log =
                run.nodes.retry(async |node| node.read_all(EventPosition::START, usize::MAX).await).await;
            run.history.check_appends(sim, &log);
            run.history.check_reads(&log);
            run.check_subscribers(&log).await;
        };
        beside(sim, SUBSCRIBED.len(), subscriber, work).await;
    });
}

struct Run {
    sim: Sim,
    nodes: Cluster,
    history: History,
}

#[derive(Default)]
struct History {
    /// The highest position that a call has returned.
    latest: Cell<EventPosition>,
    appends: RefCell<Vec<Append>>,
    reads: RefCell<Vec<Read>>,
    received: [RefCell<Vec<StoredEvent>>; SUBSCRIBED.len()],
}

#[derive(Clone, Debug)]
struct Append {
    stream: &'static str,
    expected: ExpectedVersion,
    events: Vec<NewEvent>,
    began_after: EventPosition,
    verdict: Verdict<(EventPosition, StreamVersion)>,
}

#[derive(Debug)]
struct Read {
    stream: &'static str,
    after: StreamVersion,
    began_after: EventPosition,
    events: Vec<StoredEvent>,
}

impl Run {
    async fn request(&self, node: &SimNode<EventNode>) {
        let stream = self.sim.pick(&STREAMS);
        if self.sim.one_in(2) {
            self.append(node, stream, ExpectedVersion::Any).await;
        } else if let Ok(Ok(version)) = node.call(async |node| self.read(node, stream).await).await {
            self.append(node, stream, version.into()).await;
        }
    }

    /// Continues the last read of the stream, and returns its version.
    async fn read(&self, node: &EventNode, stream: &'static str) -> Result<StreamVersion, Error> {
        let history = &self.history;
        let end = |read: &Read| read.events.last().map_or(read.after, |event| event.version);
        let after =
            history.reads.borrow().iter().rfind(|it| it.stream == stream).map_or(StreamVersion::EMPTY, end);
        let began_after = history.latest.get();
        let events = node.read_stream(stream, after, usize::MAX).await.map_err(|error| match error {
            EventError::Request(error) => error,
            error => panic!("a valid read is refused: {error}"),
        })?;
        events.iter().for_each(|event| history.observe(event.position));
        let read = Read { stream, after, began_after, events };
        let version = end(&read);
        history.reads.borrow_mut().push(read);
        Ok(version)
    }

    async fn append(&self, node: &SimNode<EventNode>, stream: &'static str, expected: ExpectedVersion) {
        let sim = self.sim;
        // With the padding, a few appends fill a page that streams share.
        let padding = vec![0; sim.vary("metadata_bytes", 0, &[700])];
        let event = |part: u64| NewEvent::new("Part", part.to_string()).metadata(padding.clone());
        let events = (0..sim.random(1..4)).map(event).collect();
        let began_after = self.history.latest.get();
        let mut append = Append { stream, expected, events, began_after, verdict: Verdict::Unknown };
        append.verdict = self.attempt(node, &append).await;

        // Beyond the window of ids, only an expected version makes a second call safe.
        let is_safe =
            expected != ExpectedVersion::Any || limits(sim).id_window == EventLimits::default().id_window;
        if append.verdict == Verdict::Unknown
            && is_safe
            && let stored @ Verdict::Stored(_) = self.attempt(&self.nodes.any(), &append).await
        {
            append.verdict = stored;
        }
        self.history.appends.borrow_mut().push(append);
    }

    async fn attempt(
        &self,
        node: &SimNode<EventNode>,
        append: &Append,
    ) -> Verdict<(EventPosition, StreamVersion)> {
        let sim = self.sim;
        let call = async |node: &EventNode| {
            let reply = node.append(append.stream, append.expected, append.events.clone());
            // Without its reply, the append continues in the background.
            if sim.one_in(10) { None } else { Some(late_at_times(sim, reply).await) }
        };
        match node.call(call).await.ok().flatten() {
            Some(Ok(appended)) => {
                if appended.is_repeat {
                    sim.count("append: repeat");
                }
                self.history.observe(appended.position);
                Verdict::Stored((appended.position, appended.version))
            }
            Some(Err(EventError::Conflict { expected, actual })) if actual > expected => {
                sim.count("append: conflict");
                Verdict::NotStored
            }
            Some(Err(EventError::Request(error))) => Verdict::after(sim, error),
            Some(Err(error)) => panic!("a valid append is refused: {error}"),
            None => Verdict::Unknown,
        }
    }

    /// Resumes a subscription at this node for a while.
    async fn follow(&self, node: &EventNode, number: usize) {
        let received = &self.history.received[number];
        let cursor = received.borrow().last().map_or(EventPosition::START, |event| event.position);
        let mut subscription = match SUBSCRIBED[number] {
            Some(stream) => node.subscribe_stream(stream, cursor),
            None => node.subscribe(cursor),
        };
        while !self.sim.one_in(50) {
            match subscription.recv().await.expect("only an error ends a subscription") {
                Ok(event) => received.borrow_mut().push(event),
                Err(EventError::Request(
                    Error::NotApplied(Cause::Stopped) | Error::Unknown(Cause::Stopped),
                )) => return assert_stops(self.sim, node).await,
                Err(error) => panic!("a subscription ends at a running node: {error:?}"),
            }
        }
    }

    async fn check_subscribers(&self, log: &[StoredEvent]) {
        for (stream, received) in SUBSCRIBED.into_iter().zip(&self.history.received) {
            let is_subscribed = |event: &&StoredEvent| stream.is_none_or(|stream| *event.stream == *stream);
            let expected: Vec<_> = log.iter().filter(is_subscribed).cloned().collect();
            let end = |events: &[StoredEvent]| events.last().map(|event| event.position);
            eventually(self.sim, "each subscriber has the last event", async || {
                end(&received.borrow()) >= end(&expected)
            })
            .await;
            assert!(
                received.borrow().starts_with(&expected),
                "the subscription of {stream:?} has a gap or a repeat"
            );
        }
    }
}

impl History {
    fn observe(&self, position: EventPosition) {
        self.latest.set(self.latest.get().max(position));
    }

    fn check_appends(&self, sim: Sim, log: &[StoredEvent]) {
        assert!(
            log.iter().zip(1..).all(|(event, position)| event.position.0 == position),
            "positions have a gap"
        );
        let mut explained = 0;
        for (number, append) in self.appends.take().into_iter().enumerate() {
            let mut places = Vec::new();
            for stored in
                log.windows(append.events.len()).filter(|stored| stored[0].id == append.events[0].id)
            {
                let first = &stored[0];
                assert!(first.position > append.began_after, "{append:?} has run before its call");
                let allowed = [ExpectedVersion::Any, StreamVersion(first.version.0 - 1).into()];
                assert!(allowed.contains(&append.expected), "{append:?} has ignored its expected version");
                for (stored, sent) in stored.iter().zip(append.events.clone()) {
                    assert_eq!(
                        *stored,
                        StoredEvent::new(stored.position, append.stream, stored.version, sent)
                    );
                }
                places.extend(stored.last().map(|last| (last.position, last.version)));
                explained += stored.len();
            }
            append.verdict.check(sim, number, &places);
        }
        assert_eq!(explained, log.len(), "the log has events outside of whole appends");
    }

    fn check_reads(&self, log: &[StoredEvent]) {
        for read in self.reads.take() {
            let mut rest =
                log.iter().filter(|event| *event.stream == *read.stream && event.version > read.after);
            assert!(rest.by_ref().take(read.events.len()).eq(&read.events), "the log contradicts {read:?}");
            assert!(rest.next().is_none_or(|missed| missed.position > read.began_after), "stale: {read:?}");
        }
    }
}

#[test]
fn an_append_that_times_out_is_repeated_and_stored_once() {
    scripted().run(async |sim| {
        // A leader without its followers logs attempts that it cannot commit.
        let nodes = cluster_with(sim, NODES, |setup| {
            setup.config.request_timeout = setup.config.retry_interval;
            setup.config.raft.check_quorum = false;
        });
        assert_recovered(sim, &nodes).await;
        let leader =
            nodes.get(nodes.retry(async |node| node.health().status.leader.ok_or("no leader")).await);
        let followers: Vec<_> = nodes.all().into_iter().filter(|node| node.id() != leader.id()).collect();
        followers.iter().for_each(|node| sim.inject(Fault::Kill(node.host())));

        let events = [NewEvent::new("Opened", "")];
        let append = |node: &EventNode| node.append("once", ExpectedVersion::Any, events.clone());
        let outlast = async |node: &EventNode| {
            let mut pending = append(node);
            assert_eq!(sim.timeout(SECOND + MOMENT, &mut pending).await, None);
            sim.heal(Fault::Kill(followers[0].host()));
            pending.await.unwrap()
        };
        let appended = leader.call(outlast).await.unwrap();
        assert_eq!((appended.version, appended.is_repeat), (StreamVersion(1), true));
        assert_eq!(followers[0].call(async |node| append(node).await).await, Ok(Ok(appended)));
        assert_eq!(nodes.retry(async |node| node.stream_version("once").await).await, StreamVersion(1));
    });
}

#[test]
fn shared_pages_are_small_unless_the_upgrade_is_postponed() {
    for max_version in [0, 1] {
        scripted().run(async move |sim| {
            let script = async |node: &EventNode| {
                sim.sleep(3 * SECOND).await;
                for (stream, bytes) in [("rare", 100), ("busy", 64_000)] {
                    let events = [NewEvent::new("Added", vec![0; bytes])];
                    node.append(stream, StreamVersion::EMPTY, events).await.unwrap();
                    sim.sleep(SECOND).await;
                }
                node.service().read_page(0).await.unwrap().len()
            };
            let nodes = cluster_with(sim, 1, move |setup| setup.config.max_version = max_version);
            let bytes = nodes.any().call(script).await.unwrap();
            assert_eq!(bytes < 200, max_version == 1, "the first page has {bytes} bytes");
        });
    }
}
