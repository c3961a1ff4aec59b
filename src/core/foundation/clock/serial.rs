//! Serialization of causal contexts.
//!
//! JavaScript and many JSON tools round integers above 2^53. A rounded epoch would name a different actor,
//! whose changes would then count a second time. So in text formats, a context that contains such a number
//! gets an extra field, `precision`, with a known value that does not survive rounding. If that field comes
//! back changed, we reject the input.

use serde::de::{Deserializer, Error};
use serde::{Deserialize, Serialize, Serializer};

use super::{CausalContext, DotRange};

/// The least integer that a double cannot represent.
const INEXACT: u64 = (1 << 53) + 1;

#[derive(Serialize, Deserialize)]
#[serde(rename = "CausalContext")]
struct Plain<R> {
    runs: R,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "CausalContext")]
struct Guarded<R> {
    runs: R,
    #[serde(default = "inexact")]
    precision: u64,
}

const fn inexact() -> u64 {
    INEXACT
}

impl Serialize for CausalContext {
    fn serialize<Sink: Serializer>(&self, sink: Sink) -> Result<Sink::Ok, Sink::Error> {
        let runs = self.runs();
        let is_large = |run: &DotRange| run.actor.epoch.0.max(run.actor.node.0) >= INEXACT;
        if sink.is_human_readable() && runs.iter().any(is_large) {
            Guarded { runs, precision: INEXACT }.serialize(sink)
        } else {
            Plain { runs }.serialize(sink)
        }
    }
}

impl<'de> Deserialize<'de> for CausalContext {
    fn deserialize<Source: Deserializer<'de>>(source: Source) -> Result<Self, Source::Error> {
        let Guarded { runs, precision } = if source.is_human_readable() {
            Guarded::deserialize(source)?
        } else {
            Guarded { runs: Plain::deserialize(source)?.runs, precision: INEXACT }
        };
        if precision != INEXACT {
            return Err(Source::Error::custom(
                "64-bit numbers were rounded to doubles: pass the text on without parsing it",
            ));
        }
        Self::checked(runs).map_err(Source::Error::custom)
    }
}
