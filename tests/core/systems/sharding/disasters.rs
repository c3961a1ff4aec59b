//! Salvages, recoveries and restores after random histories of writes, moves and elections.
//!
//! The product ranks its sources by moves and positions. The reference counts the acknowledged writes in each copy of a key.

mod history;
mod rescues;

use std::collections::BTreeMap;

use quorate::id::GroupId;
use quorate::sharding::Layout;
use quorate_core::internal::sharding::{Claims, Remedy};

use crate::dice::Dice;
use crate::pure::key;
use crate::tier;
use history::{Backup, GROUPS, History, NAMES, Replica, contains, recent};

const STEPS: usize = 300;

/// Calls `check` after each step of each history, with the name of the case. The `rare` seeds run in every tier.
fn after_each_step(seeds: u64, rare: &[u64], check: impl Fn(&History, &mut Dice, &str)) {
    for seed in tier::seeds(0..seeds).chain(rare.iter().copied()) {
        let mut dice = Dice::new(seed);
        let mut history = History::new(&mut dice);
        for step in 0..STEPS {
            history.step(&mut dice);
            check(&history, &mut dice, &format!("seed {seed}, step {step}"));
        }
    }
}

/// The survivor of `group` with the highest term, and among those with the longest log.
fn furthest(survivors: &[Replica], group: GroupId) -> Option<&Replica> {
    survivors.iter().filter(|it| it.group == group).max_by_key(|it| (it.last.term.0, it.last.index.0))
}

/// Whether the `saved` layout proves that the key has left the group of `replica`.
fn is_given_away(saved: &Layout, replica: &Replica, name: &str) -> bool {
    let group = replica.group;
    let mut moves = saved.moves().filter(|task| task.range.contains(&key(name)));
    saved.epoch().0 >= replica.last_move
        && saved.shard(&key(name)).is_some_and(|shard| shard.group != group)
        && !moves.any(|task| task.to == group || task.from == Some(group))
}

#[test]
fn a_salvage_takes_each_key_from_its_newest_copy() {
    after_each_step(400, &[], |history, dice, case| {
        let survivors = history.survivors(dice);
        let backup = if dice.one_in(3) { &Backup::default() } else { recent(dice, &history.backups) };
        let saved = recent(dice, &history.layouts);
        let named: Vec<_> = GROUPS.into_iter().filter(|_| dice.one_in(4)).collect();

        let mut claims = Claims::of_all_keys(saved.clone(), named.clone());
        let mut places = BTreeMap::new();
        for survivor in &survivors {
            let place = claims.list(survivor.source());
            claims.add_replica(place, survivor.group, &survivor.state).unwrap();
            places.insert(place, survivor);
        }
        places.extend(backup.add_to(&mut claims));
        let won = claims.settle(Remedy::Salvage);

        let best = || GROUPS.into_iter().filter_map(|group| furthest(&survivors, group));
        let is_skipped = |it: &Replica, name| !named.contains(&it.group) && is_given_away(saved, it, name);
        for name in NAMES {
            let copies = best()
                .filter(|it| !is_skipped(it, name) && !backup.supersedes(it))
                .chain(backup.section(name));
            let newest = copies.filter_map(|copy| copy.writes(name)).max();
            let winners = won.iter().filter(|(_, ranges)| contains(ranges, name));
            let taken: Vec<_> = winners.map(|(place, _)| places[place].writes(name).unwrap()).collect();
            assert_eq!(taken.len(), newest.iter().len(), "{case}, key {name}");
            assert!(taken.first() >= newest.as_ref(), "{case}, key {name}: {}", claims.plan(Remedy::Salvage));
        }
        let retired = best().filter(|it| NAMES.into_iter().any(|name| it.owns(name) && is_skipped(it, name)));
        assert_eq!(claims.retired(), Vec::from_iter(retired.map(|it| it.group)), "{case}");
        assert_eq!(claims.incomparable(), None, "{case}");
    });
}
