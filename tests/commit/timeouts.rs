//! Transactions share their timers. Each still gets its own time, however many others begin and end meanwhile.

use std::time::Duration;

use quorate::commit::{Mode, Outcome};
use quorate::time::Delay;

use crate::bench::{Bench, n};
use crate::dice::for_seeds;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_missing_vote_aborts_after_one_to_two_periods() {
    for_seeds(crate::tier::cases(120), &mut |dice| {
        let period = dice.roll(3..=5);
        let mut bench = Bench::with(3, |config| {
            let timeouts = dice.pick(&[[period, 99], [99, period]]);
            [config.vote_timeout, config.prepare_timeout] = timeouts.map(|it| Delay::exactly(it * SECOND));
            config.max_tombstones = 2;
            config.journal_slack = 1;
        });
        bench.votes(n(3), None);
        let mut waiting = Vec::new();
        for second in 0..30 {
            let other = n(dice.pick(&[3, 4]));
            let tx = bench.begin_with(Mode::PresumedAbort, vec![(n(2), 1), (other, 1)]).unwrap();
            waiting.extend((other == n(3)).then_some((tx, second)));
            bench.advance(SECOND);
            for (tx, began) in &waiting {
                let age = second + 1 - began;
                let has_aborted = bench.outcomes_at(n(2)).contains(&(*tx, Outcome::Abort));
                assert!(if has_aborted { age >= period } else { age < 2 * period }, "{tx} after {age} s");
            }
        }
    });
}
