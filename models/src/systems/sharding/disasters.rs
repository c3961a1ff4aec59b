//! A shard moves away and back while it is written to. Meanwhile a backup is taken, the map is lost, a group is lost, or a move ends
//! without its source.
//!
//! Each call takes effect at once, or fails: other worlds delay the steps of a move. So the whole cluster lives in the only client.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{
    Claims, Cut, MoveRun, OfferWatch, Remedy, Rescue, RescueStep, Steward, Timing,
};
use quorate::raft::{Index, Position, Status};
use quorate::replicated::StateMachine;
use quorate::replicated::backup::RecoverySource;
use quorate::sharding::{
    Change, Goals, Group, GroupAnswer, GroupCommand, GroupQuery, GroupResponse, Key, KeyRange, Keyed, Layout,
    Measure, MovePhase, Mover, MoverCall, NodeInfo, Partitioning, ShardMap, ShardMove, Step, StepReply,
    Table,
};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::spec::ensure;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

const COMPLETE: &str = "a backup has every write that was acknowledged before it began";
const NEWEST: &str = "a salvage takes each key from its newest owner";
const UNMIXED: &str = "one group at most serves a shard, and all its keys come from one copy";
const RETAINED: &str = "a recovery loses no shard that the survivor or a live group has";
const RESUMED: &str = "a source that has missed the end of its move serves again";
const ENDED: &str = "the backup, the salvage or the recovery ends";

const HOME: GroupId = GroupId(1);
/// The group that may be lost. Each group is on the node with its number.
const AWAY: GroupId = GroupId(2);
/// In the plot `LostGroup`, the second member of that group. It is off when the group is lost.
const SURVIVOR: NodeId = NodeId(3);

type Checked = Result<(), &'static str>;

/// Two counters, which each command increments together.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Pair(Table<u8>);

fn keys() -> [Key; 2] {
    ["a", "b"].map(Key::ordered)
}

#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(super) enum Plot {
    Backup,
    LostMap,
    /// The operator first tries to restore a backup from before all moves. After a refusal, the survivor is started. If it has
    /// later writes, the operator tries once more.
    LostGroup,
    /// The group has no survivor, and is restored from a backup from before all moves.
    OldBackup,
    SilentSource,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Write,
    Move,
    BackUp,
    /// A replica of the group receives nothing from now on.
    Lag(GroupId),
    Lose,
    Rescue,
    /// A call of the rescue is lost.
    Fail,
    /// The recovery crashes, and an operator gives the group up.
    GiveUp,
    /// The recovery crashes, and an operator repeats it.
    Repeat,
    /// The leader of the live group has called the lost one in vain, and the leader of the map ends stuck moves.
    Tidy,
    Undo,
    /// Another mover ends the undone move without its source.
    Skip,
    /// The leaders look for a move that they have missed. They may still have the layout from before all moves.
    Watch {
        is_stale: bool,
    },
    /// The leaders have the last layout, and nothing else happens.
    Settle,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Site {
    plot: Plot,
    layout: Layout,
    first_layout: Layout,
    groups: BTreeMap<GroupId, Group<Pair>>,
    written: u8,
    /// The destinations of the moves to come. The next one is the last.
    moves: Vec<GroupId>,
    /// With its task, and the layout at its start.
    mover: Option<(Mover, ShardMove, Layout)>,
    /// The cut of a backup, and the writes before it.
    cut: Option<(Cut, u8)>,
    /// The snapshots of that backup, or the replicas that lag.
    copies: BTreeMap<GroupId, Group<Pair>>,
    /// The backup that an operator tries first.
    nightly: Option<Group<Pair>>,
    rescue: Option<Rescue<Pair>>,
    /// The writes in the newest whole copy of the shard that has survived the loss, and was not given up.
    survived: Option<u8>,
    has_failed: bool,
    has_ended: bool,
}

pub(super) fn world(plot: Plot) -> (Site, Scope) {
    let mut layout = Layout::default();
    let mut founding = Vec::new();
    for id in [HOME, AWAY] {
        let node = NodeId(id.0.into());
        founding.push(Change::AddNode { id: node, node: NodeInfo::new("") });
        let mut members = vec![node];
        if id == AWAY && plot == Plot::LostGroup {
            founding.push(Change::AddNode { id: SURVIVOR, node: NodeInfo::new("") });
            members.push(SURVIVOR);
        }
        founding.push(Change::CreateGroup { id, members });
    }
    founding.push(Change::Found { partitioning: Partitioning::Order, groups: vec![HOME] });
    for change in &founding {
        let _refusal_leaves_the_goal_unreached = layout.apply(change);
    }
    let mut site = Site {
        plot,
        layout,
        first_layout: Layout::default(),
        groups: [HOME, AWAY].map(|id| (id, Group::default())).into(),
        written: 0,
        moves: vec![HOME, AWAY],
        mover: None,
        cut: None,
        copies: BTreeMap::new(),
        nightly: None,
        rescue: None,
        survived: None,
        has_failed: false,
        has_ended: false,
    };
    while site.layout.moves().next().is_some() {
        site.move_shard();
    }
    if plot == Plot::LostGroup {
        site.nightly = Some(site.groups[&HOME].clone());
    }
    site.write();
    if plot == Plot::OldBackup {
        site.copies.insert(HOME, site.groups[&HOME].clone());
        site.write();
    }
    if plot == Plot::SilentSource {
        site.first_layout = site.layout.clone();
        // The second attempt may meet a source that has not resumed yet.
        site.moves.push(AWAY);
    }
    (site, Scope::new(1).goals(&[ENDED]))
}

impl Site {
    fn step(&mut self, action: Action) -> Checked {
        match action {
            Action::Write => self.write(),
            Action::Move => self.move_shard(),
            Action::BackUp => self.back_up()?,
            Action::Lag(group) => self.lag(group)?,
            Action::Lose => self.lose(),
            Action::Rescue => self.continue_rescue()?,
            Action::Fail => {
                self.has_failed = true;
                self.mover.iter_mut().for_each(|(mover, ..)| mover.on_failure(&self.layout));
            }
            Action::GiveUp => {
                self.has_failed = true;
                self.survived = None;
                self.mover = None;
                self.rescue = Some(Rescue::giving_up(AWAY, Pair::default(), Duration::ZERO));
            }
            Action::Repeat => {
                self.has_failed = true;
                self.begin_rescue();
            }
            Action::Tidy => self.tidy(),
            Action::Undo => self.undo(),
            Action::Skip => self.skip_source(),
            Action::Watch { is_stale } => self.watch(is_stale),
            Action::Settle => {
                self.has_ended = true;
                self.watch(false);
                ensure(self.served() == [[self.written; 2]], RESUMED)?;
            }
        }
        let served = self.served();
        ensure(served.len() <= 1 && served.iter().all(|[one, other]| one == other), UNMIXED)
    }

    fn served(&self) -> Vec<[u8; 2]> {
        self.groups.values().filter(|it| it.serves(&keys()).is_ok()).map(|it| it.state().query(())).collect()
    }

    fn write(&mut self) {
        for group in self.groups.values_mut() {
            let response = group.apply(Index(1), GroupCommand::Write { command: (), number: None });
            self.written += u8::from(response == GroupResponse::Written(()));
        }
    }

    fn move_shard(&mut self) {
        let task = self.layout.moves().next().cloned();
        if self.mover.is_some() {
            self.make_call();
        } else if let Some(task) = task {
            self.start_mover(task);
        } else if let Some(to) = self.moves.pop() {
            let from = if to == HOME { AWAY } else { HOME };
            let _refused = self.layout.apply(&Change::Move { range: KeyRange::all(), from, to });
        }
    }

    /// Each key is a chunk of its own.
    fn start_mover(&mut self, task: ShardMove) {
        let mover =
            self.rescue.as_ref().map_or_else(|| Mover::new(task.clone()), |rescue| rescue.mover(&task));
        self.mover = Some((mover.chunk_bytes(1), task, self.layout.clone()));
    }

    /// A mover that ends or waits is dropped.
    fn make_call(&mut self) {
        let Some((mut mover, task, layout)) = self.mover.take() else { return };
        let Some(call) = mover.call() else { return };
        match (self.rescue.as_mut().and_then(|rescue| rescue.answer(&task, &call, &layout)), call) {
            (Some(reply), _) => mover.on_group(reply),
            (None, MoverCall::Map(change)) => mover.on_map(self.layout.apply(&change)),
            (None, MoverCall::Write(id, step)) => {
                if let Some(reply) = self.submit(id, step) {
                    mover.on_group(reply);
                }
            }
            (None, MoverCall::Read(id, export)) => {
                if let GroupAnswer::Step(reply) = self.groups[&id].query(GroupQuery::Export(export)) {
                    mover.on_group(reply);
                }
            }
        }
        let has_ended = mover.call().is_none();
        if !has_ended && !mover.is_waiting() {
            self.mover = Some((mover, task, layout));
        } else if let Some(rescue) = &mut self.rescue {
            rescue.on_run(has_ended, mover.obstacle());
        }
    }

    fn submit(&mut self, group: GroupId, step: Step) -> Option<StepReply> {
        let response = self.groups.entry(group).or_default().apply(Index(1), GroupCommand::Step(step));
        if let GroupResponse::Step(reply) = response { Some(reply) } else { None }
    }

    fn undo(&mut self) {
        self.has_failed = true;
        let Some(id) = self.layout.moves().next().map(|task| task.id) else { return };
        let _refused = self.layout.apply(&Change::Undo(id));
    }

    /// The first mover goes on, so its steps reach the source after the end of the move.
    fn skip_source(&mut self) {
        const COMMAND_BYTES: usize = 1 << 10;
        let Some(task) = self.layout.moves().next().cloned() else { return };
        let timing = Timing::default();
        let mut run = MoveRun::new(&task, &timing, COMMAND_BYTES, Time::ZERO);
        run.skip_silent_source(&self.layout, &timing, Time::ZERO.after(timing.stuck_after));
        if let Some(MoverCall::Write(id, step)) = run.call() {
            let reply = self.submit(id, step);
            run.on_group(reply, &self.layout);
        }
        if let Some(MoverCall::Map(change)) = run.call() {
            let _refused = self.layout.apply(&change);
        }
    }

    fn watch(&mut self, is_stale: bool) {
        for id in [HOME, AWAY] {
            let GroupAnswer::Offer(offer) = self.groups[&id].query(GroupQuery::Offer) else { continue };
            let layout = if is_stale { &self.first_layout } else { &self.layout };
            if let Some(step) = OfferWatch::new(id).on_offer(Index(1), offer, layout) {
                self.submit(id, step);
            }
        }
    }

    fn actions_around_a_silent_source(&self) -> Vec<Action> {
        let mut actions = Vec::from([true, false].map(|is_stale| Action::Watch { is_stale }));
        actions.extend(match self.layout.moves().next().map(|task| task.phase) {
            Some(MovePhase::Copying) => (!self.has_failed).then_some(Action::Undo),
            Some(MovePhase::Undone) => Some(Action::Skip),
            Some(MovePhase::Complete(_)) => None,
            None => self.mover.is_none().then_some(Action::Settle),
        });
        actions
    }

    fn back_up(&mut self) -> Checked {
        let Some((cut, before)) = &self.cut else {
            self.cut = Cut::new(&self.layout).ok().map(|cut| (cut, self.written));
            return Ok(());
        };
        if self.copies.is_empty() {
            self.copies = cut.sections().into_keys().map(|id| (id, self.groups[&id].clone())).collect();
            return Ok(());
        }
        self.has_ended = true;
        let is_whole = |copy: &Group<Pair>| owned_count(copy) >= Some(*before);
        ensure(!cut.holds(&self.layout) || self.copies.values().all(is_whole), COMPLETE)
    }

    /// Once each group has a lagging replica, those are all that is left.
    fn lag(&mut self, group: GroupId) -> Checked {
        self.copies.insert(group, self.groups[&group].clone());
        if self.copies.len() < self.groups.len() {
            return Ok(());
        }
        self.has_ended = true;
        let mut claims = Claims::of_all_keys(Layout::default(), Vec::new());
        let mut counts = BTreeMap::new();
        for (id, copy) in &self.copies {
            let mut source = RecoverySource::default();
            source.group = Some(*id);
            source.last = Some(Position::default());
            let place = claims.list(source);
            claims.add_replica(place, *id, copy).map_err(|_| NEWEST)?;
            counts.insert(place, copy.state().query(()));
        }
        let chosen = claims.settle(Remedy::Salvage).keys().flat_map(|place| counts[place]).min();
        ensure(chosen >= self.copies.values().filter_map(owned_count).max(), NEWEST)
    }

    fn lose(&mut self) {
        let node = NodeId(AWAY.0.into());
        for change in
            [Change::SetDown { node, is_down: true }, Change::SetDraining { node, is_draining: true }]
        {
            let _refused = self.layout.apply(&change);
        }
        self.groups.remove(&AWAY);
        self.survived = self.copies.values().chain(self.groups.values()).filter_map(owned_count).max();
        if let Some(nightly) = self.nightly.take().filter(|nightly| self.admits_restore(nightly)) {
            self.copies.insert(HOME, nightly);
        }
        self.begin_rescue();
    }

    /// Whether a restore would replace any key while the survivor is off, or once it answers with later writes. The live group answers.
    fn admits_restore(&self, backup: &Group<Pair>) -> bool {
        let mut layout = self.layout.clone();
        let _refused = layout.apply(&Change::SetDown { node: SURVIVOR, is_down: true });
        let mut claims = Claims::of_lost_groups(&layout, None);
        let read =
            |_, owner: GroupId, export| match self.groups.get(&owner)?.query(GroupQuery::Export(export)) {
                GroupAnswer::Step(reply) => Some(reply),
                _ => None,
            };
        claims.ask_sources(&layout, |node| node != SURVIVOR, read);
        if !claims.concerns(&[KeyRange::all()]) {
            return false;
        }
        let mut source = RecoverySource::default();
        source.last = Some(Position::default());
        let mut section = source.clone();
        section.is_backup = true;
        let place = claims.list(section);
        let is_of_this_cluster = true;
        claims.add_section(place, &[KeyRange::all()], backup, is_of_this_cluster);
        if claims.check_restore().is_ok() {
            return true;
        }

        let newer = self.copies.get(&AWAY).filter(|copy| owned_count(copy) > owned_count(backup));
        let Some(survivor) = newer else { return false };
        source.group = Some(AWAY);
        let place = claims.list_member(AWAY, SURVIVOR, source);
        claims.add_replica(place, AWAY, survivor).is_ok() && claims.check_restore().is_ok()
    }

    fn begin_rescue(&mut self) {
        self.mover = None;
        self.rescue = if let Some(backup) = self.copies.get(&HOME) {
            let is_of_this_cluster = true;
            Rescue::from_backup(vec![KeyRange::all()], backup.clone(), is_of_this_cluster, Duration::ZERO)
                .ok()
        } else {
            let copies = self.copies.iter().map(|(id, copy)| (*id, (0, copy.clone()))).collect();
            Some(Rescue::of_survivors(
                AWAY,
                copies,
                Pair::default(),
                &Claims::default(),
                &self.layout,
                Duration::ZERO,
            ))
        };
    }

    fn tidy(&mut self) {
        let given =
            self.layout.moves().find(|task| task.to == AWAY && matches!(task.phase, MovePhase::Complete(_)));
        let Some(mut mover) = given.cloned().map(Mover::new) else { return };
        mover.on_failure(&self.layout);
        if let Some(MoverCall::Write(HOME, step)) = mover.call() {
            self.submit(HOME, step);
        }

        let leader = NodeId(HOME.0.into());
        let mut steward = Steward::new(Goals::default(), Timing::default(), Partitioning::Order);
        let _granted = steward.pause(leader, &self.layout);
        let changes = steward.agenda(&self.layout, &[(leader, Status::Voter)]).changes(&mut None);
        let retirement = Change::RetireGroup(HOME);
        if changes.contains(&retirement) && self.layout.apply(&retirement).is_ok() {
            self.groups.insert(HOME, Group::default());
        }
    }

    fn continue_rescue(&mut self) -> Checked {
        let Some(rescue) = self.rescue.as_mut().filter(|_| self.mover.is_none()) else {
            self.make_call();
            return Ok(());
        };
        match rescue.next(&self.layout, &[NodeId(HOME.0.into())]).map_err(|_| RETAINED)? {
            RescueStep::Change(change) => {
                if let Ok(epoch) = self.layout.apply(&change) {
                    rescue.on_changed(change, epoch);
                }
            }
            RescueStep::Run(task) => self.start_mover(task),
            // A restore leaves the end of a move to the leaders. A recovery stands in for them.
            RescueStep::Done(_) if self.copies.contains_key(&HOME) => {
                self.copies.clear();
                self.begin_rescue();
            }
            RescueStep::Done(_) => {
                self.has_ended = true;
                return ensure(self.served().first().map(|[count, _]| *count) >= self.survived, RETAINED);
            }
        }
        Ok(())
    }
}

/// The lower counter, if the group owns the shard.
fn owned_count(group: &Group<Pair>) -> Option<u8> {
    group.owned().next().and_then(|_| group.state().query(()).into_iter().min())
}

impl Model for Site {
    type State = ShardMap;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        const WRITES_MAX: u8 = 2;
        if self.has_ended {
            return Vec::new();
        }
        if self.rescue.is_some() {
            let faults = [Action::Fail, Action::GiveUp, Action::Repeat]
                .into_iter()
                .filter(|_| !self.has_failed && self.mover.is_some());
            return faults.chain([Action::Rescue, Action::Tidy]).collect();
        }
        let mut actions = vec![Action::Move];
        actions.extend((self.written < WRITES_MAX && self.plot != Plot::LostGroup).then_some(Action::Write));
        let may_lag = [HOME, AWAY].into_iter().filter(|id| !self.copies.contains_key(id));
        match self.plot {
            Plot::Backup => actions.push(Action::BackUp),
            Plot::LostMap => actions.extend(may_lag.map(Action::Lag)),
            Plot::LostGroup if self.copies.is_empty() => actions.push(Action::Lag(AWAY)),
            Plot::LostGroup | Plot::OldBackup => actions.push(Action::Lose),
            Plot::SilentSource => actions.extend(self.actions_around_a_silent_source()),
        }
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        if let Err(property) = self.step(action) {
            cx.ensure(false, property);
        }
    }

    fn reply(&mut self, (): (), _: Reply<ShardMap>, _: &mut Client<'_, Self>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![Property::sometimes(ENDED, |view: &View<'_, Self>| view.model.has_ended)];
        properties.extend([COMPLETE, NEWEST, UNMIXED, RETAINED, RESUMED].map(Property::observed));
        properties
    }

    fn sampled(rng: &mut Rng) -> (Self, Scope) {
        world(*rng.pick(&[Plot::Backup, Plot::LostMap, Plot::LostGroup]).unwrap_or(&Plot::LostGroup))
    }
}

impl StateMachine for Pair {
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = [u8; 2];
    type Snapshot = Table<u8>;

    fn apply(&mut self, _: Index, (): ()) {
        for (key, count) in keys().into_iter().zip(self.query(())) {
            self.import(key, count + 1);
        }
    }

    fn query(&self, (): ()) -> [u8; 2] {
        keys().map(|key| self.0.get(&key).copied().unwrap_or(0))
    }

    fn snapshot(&self) -> Table<u8> {
        self.0.clone()
    }

    fn restore(&mut self, (key, count): (Key, u8)) {
        self.import(key, count);
    }
}

impl Keyed for Pair {
    type Value = u8;
    const PARTITIONING: Partitioning = Partitioning::Order;

    fn command_keys((): &()) -> Vec<Key> {
        keys().into()
    }

    fn query_keys((): &()) -> Vec<Key> {
        keys().into()
    }

    fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u8)> {
        self.0.export(range)
    }

    fn import(&mut self, key: Key, count: u8) {
        self.0.insert(key, count);
    }

    fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize {
        self.0.drop_range(range, limit)
    }

    fn measure(&self, range: &KeyRange) -> Measure {
        self.0.measure(range)
    }
}
