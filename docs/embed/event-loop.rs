use quorate::durable::{Identity, Image, Recover};
use quorate::id::{ClusterId, NodeId};
use quorate::node::{WireAction, WireNode, WireOptions};
use quorate::time::Time;

type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

const CLUSTER: ClusterId = ClusterId(1);

struct Nodes<M: Recover> {
    nodes: Vec<WireNode<M>>,
    disks: Vec<Image<M::Cell, M::Entry>>,
    now: Time,
    seed: u64,
}

impl<M> Nodes<M>
where
    M: Recover<Message: serde::Serialize + serde::de::DeserializeOwned, Cell: Clone, Entry: Clone>,
{
    /// Starts the nodes `0..count` on empty disks.
    fn start(count: usize, config: impl Fn(NodeId) -> M::Config) -> Fallible<Self> {
        let disks = vec![Image::default(); count];
        let mut all = Self { nodes: Vec::new(), disks, now: Time::ZERO, seed: 0 };
        for at in 0..count {
            let node = all.recover(at, config(NodeId(at as u64)))?;
            all.nodes.push(node);
        }
        Ok(all)
    }

    /// Crashes a node, and starts it again from its disk.
    #[allow(dead_code, reason = "only some of the programs restart a node")]
    fn restart(&mut self, at: usize, config: M::Config) -> Fallible {
        self.nodes[at] = self.recover(at, config)?;
        Ok(())
    }

    fn recover(&mut self, at: usize, config: M::Config) -> Fallible<WireNode<M>> {
        self.seed += 1; // in production, a new random number at each start
        let options = WireOptions::new(Identity { cluster: CLUSTER, node: NodeId(at as u64) }, 1200, self.seed);
        Ok(WireNode::recover(options, config, &self.disks[at], 0)?)
    }

    fn request(&mut self, at: usize, request: M::Request) {
        self.nodes[at].request(request, self.now);
    }

    /// Runs for `millis`. `react` receives each notice with its node, and may return a request to that node.
    fn run(&mut self, millis: u32, mut react: impl FnMut(usize, M::Notice, Time) -> Option<M::Request>) -> Fallible {
        for _ in 0..millis {
            self.now = self.now.after(std::time::Duration::from_millis(1));
            let now = self.now;
            let mut network = Vec::new();
            for (at, (node, disk)) in self.nodes.iter_mut().zip(&mut self.disks).enumerate() {
                while let Some(action) = node.poll(now) {
                    match action {
                        WireAction::Send { to, packet, .. } => network.push((to, packet)),
                        WireAction::Write(records) => {
                            records.iter().try_for_each(|record| disk.apply(record.clone()))?;
                            node.written(records); // on a real disk, after the sync
                        }
                        WireAction::Load { log, from, upto } => {
                            node.loaded(log, from, disk.range(log, from..=upto).cloned().collect(), now);
                        }
                        WireAction::Notify(notice) => {
                            if let Some(request) = react(at, notice, now) {
                                node.request(request, now);
                            }
                        }
                        WireAction::Measure => {} // a disk in memory has no size to report
                        WireAction::Unsendable { error, .. } => return Err(error.into()),
                    }
                }
            }
            for (to, packet) in network {
                if let Err(error) = self.nodes[to.0 as usize].receive(None, &packet, now) {
                    eprintln!("{to} has rejected a packet: {error}");
                }
            }
        }
        Ok(())
    }
}
