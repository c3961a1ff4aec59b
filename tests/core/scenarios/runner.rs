//! Runs scripts: nodes with their disks, and a network that delivers messages only on a command of the script.

use std::collections::BTreeMap;

use datadriven::TestCase;
use quorate::durable::Image;
use quorate::id::NodeId;
use quorate::ledger::{Output, PendingEffect};
use quorate::machine::{Input, InputOf, Machine, RecordOf};
use quorate::testing::{DiskOf, Network, Node, Testable};

/// A protocol, and the words that scripts use for it.
pub trait ScriptedProtocol {
    type Machine: Testable;

    /// The nodes of every script.
    fn nodes(&self) -> Vec<(NodeId, <Self::Machine as Machine>::Config)>;
    /// What a node's disk contains at the beginning.
    fn disk(&self, _node: NodeId) -> DiskOf<Self::Machine> {
        Image::default()
    }
    /// Commands that come before the script. Their results are not shown.
    fn prologue(&self) -> &'static [&'static str] {
        &[]
    }
    /// Parses a request of an application.
    fn request(&self, node: NodeId, words: &[&str]) -> <Self::Machine as Machine>::Request;
    /// Parses the name of a timer.
    fn timer(&self, node: NodeId, words: &[&str]) -> <Self::Machine as Machine>::Timer;
    fn message(&self, message: &<Self::Machine as Machine>::Message) -> String;
    fn notice(&self, notice: &<Self::Machine as Machine>::Notice) -> String;
    /// Describes a record. `None`: scripts do not show it.
    fn record(&self, record: &RecordOf<Self::Machine>) -> Option<String>;
}

type MessageOf<P> = <<P as ScriptedProtocol>::Machine as Machine>::Message;

struct ScriptRunner<P: ScriptedProtocol> {
    protocol: P,
    nodes: BTreeMap<NodeId, Node<P::Machine>>,
    network: Network<MessageOf<P>>,
    output: Vec<String>,
}

/// Runs every script in a folder. `play` makes the protocol from the options of a file's first block.
pub fn run_scripts<P: ScriptedProtocol>(folder: &str, play: fn(&TestCase) -> P) {
    let mut scripts = 0;
    datadriven::walk(folder, |file| {
        scripts += 1;
        let mut stage: Option<ScriptRunner<P>> = None;
        file.run(|case| {
            let stage = stage.get_or_insert_with(|| ScriptRunner::new(play(case)));
            stage.output.clear();
            for command in case.input.lines().filter(|line| !line.trim().is_empty()) {
                stage.execute(command);
            }
            let mut told = stage.output.join("\n");
            if told.is_empty() {
                told.push_str("nothing happens");
            }
            told.push('\n');
            told
        });
    });
    assert!(scripts > 0, "there are scripts in {folder}");
}

pub fn parse_node(word: &str) -> NodeId {
    let number = word.strip_prefix('n').and_then(|number| number.parse().ok());
    NodeId(number.unwrap_or_else(|| panic!("{word} is no node: n1, n2 and so on are")))
}

impl<P: ScriptedProtocol> ScriptRunner<P> {
    fn new(protocol: P) -> Self {
        let mut stage =
            Self { nodes: BTreeMap::new(), network: Network::new(), output: Vec::new(), protocol };
        for (id, config) in stage.protocol.nodes() {
            let disk = stage.protocol.disk(id);
            stage.nodes.insert(id, Node::with_disk(id, config, disk, 0));
            stage.step(id, Input::Start);
        }
        for command in stage.protocol.prologue() {
            stage.execute(command);
        }
        stage
    }

    fn execute(&mut self, command: &str) {
        let words: Vec<&str> = command.split_whitespace().collect();
        match words[..] {
            ["deliver"] => self.deliver_all(),
            ["deliver", from, to] => self.deliver(parse_node(from), parse_node(to), false),
            ["deliver", "last", from, to] => self.deliver_last(parse_node(from), parse_node(to)),
            ["repeat", from, to] => self.deliver(parse_node(from), parse_node(to), true),
            ["lose"] => self.network.clear(),
            ["lose", from, to] => drop(self.remove_messages(parse_node(from), parse_node(to))),
            [who, "crashes"] => self.crash(parse_node(who)),
            [who, "is", "slow"] => self.node_mut(parse_node(who)).disk_works = false,
            [who, "writes"] => {
                self.node_mut(parse_node(who)).disk_works = true;
                self.settle(parse_node(who));
            }
            [who, "expires", ref timer @ ..] => {
                let timer = self.protocol.timer(parse_node(who), timer);
                self.step(parse_node(who), Input::Timer(timer));
            }
            [who, ref words @ ..] if who.starts_with('n') => {
                let request = self.protocol.request(parse_node(who), words);
                self.step(parse_node(who), Input::Request(request));
            }
            _ => panic!("`{command}` is no command: tests/core/scenarios/main.rs has the list"),
        }
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node<P::Machine> {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("the script has no node {id}"))
    }

    fn remove_messages(&mut self, from: NodeId, to: NodeId) -> Vec<MessageOf<P>> {
        let taken = self.network.intercept(|sender, receiver, _| (sender, receiver) == (from, to));
        taken.into_iter().map(|(.., message)| message).collect()
    }

    fn deliver(&mut self, from: NodeId, to: NodeId, and_keep: bool) {
        let taken = self.remove_messages(from, to);
        if and_keep {
            self.network.extend(taken.iter().map(|message| (from, to, message.clone())));
        }
        for message in taken {
            self.step(to, Input::Message { from, message });
        }
    }

    fn deliver_last(&mut self, from: NodeId, to: NodeId) {
        let at = self.network.iter().rposition(|(sender, receiver, _)| (*sender, *receiver) == (from, to));
        let at = at.unwrap_or_else(|| panic!("no message is in flight from {from} to {to}"));
        if let Some((.., message)) = self.network.remove(at) {
            self.step(to, Input::Message { from, message });
        }
    }

    fn deliver_all(&mut self) {
        for _ in 0..1000 {
            let Some((from, to, message)) = self.network.next_arrival() else { return };
            self.step(to, Input::Message { from, message });
        }
        panic!("the nodes do not become idle");
    }

    fn step(&mut self, id: NodeId, input: InputOf<P::Machine>) {
        self.node_mut(id).feed(input);
        self.settle(id);
    }

    /// Carries out effects one by one, so that the output shows each effect right after the record that it waits for.
    fn settle(&mut self, id: NodeId) {
        while let Some(effect) = self.node_mut(id).carry_out_next() {
            let protocol = &self.protocol;
            self.output.extend(match &effect {
                PendingEffect::Record(record) => {
                    protocol.record(record).map(|record| format!("{id} writes: {record}"))
                }
                PendingEffect::Output(Output::Send { to, message }) => {
                    Some(format!("{id} -> {to}: {}", protocol.message(message)))
                }
                PendingEffect::Output(Output::Notify(notice)) => {
                    Some(format!("{id} is told: {}", protocol.notice(notice)))
                }
                PendingEffect::Output(_) => None,
            });
            if let PendingEffect::Output(Output::Send { to, message }) = effect {
                self.network.push_back((id, to, message));
            }
        }
    }

    fn crash(&mut self, id: NodeId) {
        self.node_mut(id).restart();
        self.step(id, Input::Start);
    }
}
