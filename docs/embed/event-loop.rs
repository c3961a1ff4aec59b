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
}

impl<M> Nodes<M>
where
    M: Recover<Message: serde::Serialize + serde::de::DeserializeOwned, Cell: Clone, Entry: Clone>,
{
    /// Starts the nodes `0..count` on empty disks.
    fn start(count: usize, config: impl Fn(NodeId) -> M::Config) -> Fallible<Self> {
        let disks = vec![Image::default(); count];
        let mut nodes = Vec::new();
        for (me, disk) in (0..).map(NodeId).zip(&disks) {
            let seed = 7; // in production, a new random number at each start
            let options = WireOptions::new(Identity { cluster: CLUSTER, node: me }, 1200, seed);
            nodes.push(WireNode::recover(options, config(me), disk, 0)?);
        }
        Ok(Self { nodes, disks, now: Time::ZERO })
    }

    fn request(&mut self, at: usize, request: M::Request) {
        self.nodes[at].request(request, self.now);
    }

    /// Runs for `millis`. `react` receives each notice, and may return a request to the same node.
    fn run(&mut self, millis: u32, mut react: impl FnMut(M::Notice, Time) -> Option<M::Request>) -> Fallible {
        for _ in 0..millis {
            self.now = self.now.after(std::time::Duration::from_millis(1));
            let now = self.now;
            let mut network = Vec::new();
            for (node, disk) in self.nodes.iter_mut().zip(&mut self.disks) {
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
                            if let Some(request) = react(notice, now) {
                                node.request(request, now);
                            }
                        }
                        WireAction::Measure => {}
                        WireAction::Unsendable { error, .. } => return Err(error.into()),
                    }
                }
            }
            for (to, packet) in network {
                self.nodes[to.0 as usize].receive(None, &packet, now)?;
            }
        }
        Ok(())
    }
}
