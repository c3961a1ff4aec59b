//! Network partitions: which nodes cannot reach which.

use super::rng::Rng;

/// The cut links: `cut[from]` has bit `to` set if `from` cannot reach `to`. For up to 64 nodes.
pub(super) type Cut = Vec<u64>;

/// The shapes of partitions that occur in production.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// One node is cut off from all others.
    Isolated,
    /// Two halves of any size.
    Halves,
    /// Two halves, cut in one direction only: one half can send to the other but not receive from it.
    OneWay,
    /// Two halves, and one node that reaches both.
    Bridge,
    /// Each node reaches only its two neighbours.
    Ring,
    /// Each link is cut or not at random, in each direction.
    Scattered,
}

/// All shapes.
pub(super) const SHAPES: [Shape; 6] =
    [Shape::Isolated, Shape::Halves, Shape::OneWay, Shape::Bridge, Shape::Ring, Shape::Scattered];

impl Shape {
    /// Picks the links that this shape cuts among `nodes` nodes. `who` is the node to single out, such as the
    /// isolated node or the bridge. With `None`, it is picked at random.
    pub(super) fn cut(self, nodes: usize, who: Option<usize>, rng: &mut Rng) -> Cut {
        let all = (0..nodes).fold(0_u64, |all, node| all | bit(node));
        let some = |rng: &mut Rng| bit(who.unwrap_or_else(|| one(nodes, rng)));
        match self {
            Self::Isolated => {
                let alone = some(rng);
                between(nodes, |from, to| (from & alone != 0) != (to & alone != 0))
            }
            Self::Halves | Self::OneWay | Self::Bridge => {
                let side = rng.below(all.saturating_add(1)) & all;
                // If the random split left one side empty, put a single node on one side instead.
                let side = if side == 0 || side == all { some(rng) } else { side };
                let bridge = if self == Self::Bridge { some(rng) } else { 0 };
                between(nodes, |from, to| {
                    let across = (from & side != 0) != (to & side != 0);
                    let one_way = self == Self::OneWay && from & side != 0;
                    across && !one_way && (from | to) & bridge == 0
                })
            }
            Self::Ring => {
                let place = |node: u64| node.trailing_zeros() as usize;
                between(nodes, |from, to| {
                    let apart = place(from).abs_diff(place(to));
                    apart != 1 && apart + 1 != nodes
                })
            }
            Self::Scattered => {
                let links: Vec<u64> = (0..nodes).map(|_| rng.below(u64::MAX)).collect();
                between(nodes, |from, to| links.get(place(from)).is_some_and(|cut| cut & to != 0))
            }
        }
    }
}

fn place(node: u64) -> usize {
    node.trailing_zeros() as usize
}

/// Builds a `Cut` from a predicate. `cut` is called for each ordered pair of different nodes, with the
/// one-bit masks of the sender and the receiver.
fn between(nodes: usize, cut: impl Fn(u64, u64) -> bool) -> Cut {
    let to = |from: usize| {
        let others = (0..nodes).filter(|to| *to != from && cut(bit(from), bit(*to)));
        others.fold(0, |all, to| all | bit(to))
    };
    (0..nodes).map(to).collect()
}

fn one(nodes: usize, rng: &mut Rng) -> usize {
    usize::try_from(rng.below(nodes as u64)).unwrap_or(0)
}

/// The bit of a node; 0 for nodes from the 65th on.
pub(super) fn bit(node: usize) -> u64 {
    u32::try_from(node).ok().and_then(|node| 1_u64.checked_shl(node)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cut of five nodes, and the number of links that still work.
    fn standing(shape: Shape, seed: u64) -> (Cut, usize) {
        let cut = shape.cut(5, None, &mut Rng::new(seed, "test"));
        let links = (0..5).flat_map(|from| (0..5).map(move |to| (from, to)));
        let stands = links.filter(|(from, to)| from != to && cut[*from] & bit(*to) == 0).count();
        (cut, stands)
    }

    #[test]
    fn each_shape_cuts_what_it_says() {
        for seed in 0..50 {
            assert_eq!(standing(Shape::Isolated, seed).1, 4 * 3);
            assert_eq!(standing(Shape::Ring, seed).1, 5 * 2);
            let (halves, stands) = standing(Shape::Halves, seed);
            assert!([4 * 3, 3 * 2 + 2].contains(&stands), "{stands}");
            let mutual =
                |cut: &Cut, from: usize, to: usize| (cut[from] & bit(to) == 0) == (cut[to] & bit(from) == 0);
            assert!((0..5).all(|from| (0..5).all(|to| mutual(&halves, from, to))));
            let (one_way, stands) = standing(Shape::OneWay, seed);
            assert!(
                (0..5).any(|from| (0..5).any(|to| !mutual(&one_way, from, to))) && stands > 12,
                "{stands}"
            );
            let (bridge, _) = standing(Shape::Bridge, seed);
            assert!(bridge.contains(&0), "the bridge reaches all: {bridge:?}");
        }
    }
}
