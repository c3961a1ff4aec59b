//! Fuzzing of text formats: values in configuration files, and the texts of errors that never travel in messages.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use arbitrary::Unstructured;
use quorate::config::ConfigError;
use quorate::coordination::ids::{IdError, IdLayout, Snowflake};
use quorate::coordination::jobs::JobError;
use quorate::coordination::{RecipeError, UnixMillis};
use quorate::durable::{Identity, JOURNAL, RecoverError};
use quorate::events::window::WindowError;
use quorate::id::{CellId, ClusterId, NodeId};
use quorate::internal::commit::{self, CallFailure};
use quorate::internal::sharding;
use quorate::node::PacketError;
use quorate::raft::Index;
use quorate::replicated::backup::BackupFault;
use quorate::replicated::{self, Cause, Halt};
use quorate::resilience::{Backoff, FinishError, rate_limit, retry};
use quorate::saga::{DefinitionError, StepId};
use quorate::sharding::{Key, RouteError};
use quorate::time::Delay;
use quorate::wire::frame::FrameError;
use quorate::wire::{DecodeError, EncodeError};
use quorate_check::fuzz::{Outcome, one_of};
use quorate_check::spec::ensure;
use serde_json::{from_value, json};

/// The first byte selects the part.
///
/// # Errors
/// The violated property.
#[inline]
pub fn texts(bytes: &[u8]) -> Outcome {
    one_of(bytes, &[durations, retries, ids, reasons, local_errors])
}

/// A text has the sum of its terms as its value, if their units descend. Otherwise it is refused.
fn durations(bytes: &[u8]) -> Outcome {
    const UNITS: [(&str, u64); 6] =
        [("us", 1), ("ms", 1_000), ("s", 1_000_000), ("min", 60_000_000), ("h", 3_600_000_000), ("weeks", 0)];
    let mut text = String::new();
    let mut nanos = 0;
    let mut units = Vec::new();
    for &[unit, whole, tenths] in bytes.as_chunks().0.iter().take(1 + bytes.len() % 3) {
        let (name, micros) = UNITS[usize::from(unit) % UNITS.len()];
        let tenths = tenths % 10;
        text += &if tenths == 0 { format!("{whole} {name}") } else { format!(" {whole}.{tenths}{name}") };
        nanos += (u64::from(whole) * 10 + u64::from(tenths)) * micros * 100;
        units.push(micros);
    }
    let is_valid = units.is_sorted_by(|a, b| a > b) && units.last().is_some_and(|unit| *unit > 0);
    let max = Duration::from_nanos(nanos);
    let expected = is_valid.then_some(Backoff { first: Delay::exactly(max), max });
    let found = from_value::<Backoff>(json!({ "first": text, "max": text }));
    if found.as_ref().ok() != expected.as_ref() {
        return Err(format!("{text:?} reads as {found:?}, and not as {expected:?}"));
    }
    let fields = json!([max.as_secs(), max.subsec_nanos()]);
    let found = from_value::<Backoff>(json!({ "first": "0s", "max": fields }));
    ensure(found.is_ok_and(|backoff| backoff.max == max), "a duration reads from its fields")?;
    Ok(1)
}

/// A configuration reads back from a file and from bytes. An absent backoff is written as `false`, and `true` is refused.
fn retries(bytes: &[u8]) -> Outcome {
    let Ok((not_sent, failed)) = Unstructured::new(bytes).arbitrary() else { return Ok(0) };
    let mut config = retry::Config::default();
    config.not_sent = not_sent;
    config.failed = failed;
    let mut file = serde_json::to_value(config).map_err(|error| error.to_string())?;
    ensure((file["failed"] == json!(false)) == config.failed.is_none(), "no backoff is written as false")?;
    let reads_back = |file| from_value::<retry::Config>(file).is_ok_and(|found| found == config);
    ensure(reads_back(file.clone()), "a configuration reads back from a file")?;
    if let Some(backoff) = config.failed {
        file["failed"] = json!([backoff.first, backoff.max]);
        ensure(reads_back(file.clone()), "a backoff reads from its fields")?;
    }
    file["failed"] = json!(true);
    ensure(from_value::<retry::Config>(file).is_err(), "true is no backoff")?;
    let encoded = postcard::to_vec(&config).map_err(|error| error.to_string())?;
    ensure(postcard::from_bytes(&encoded) == Ok(config), "a configuration reads back from bytes")?;
    Ok(1)
}

/// An id reads back in each format. A JSON number is accepted only if JavaScript cannot have rounded it.
fn ids(bytes: &[u8]) -> Outcome {
    let Ok((number, shift)) = Unstructured::new(bytes).arbitrary::<(i64, u8)>() else { return Ok(0) };
    let number = number >> (shift % 16);
    let id = Snowflake(number.cast_unsigned());
    ensure(id.to_string().parse() == Ok(id), "an id reads back from its text")?;
    ensure(json!(id) == json!(id.0.to_string()), "JSON has an id as a string")?;
    ensure(from_value(json!(id)).ok() == Some(id), "an id reads back from JSON")?;
    let is_exact = (0..1 << 53).contains(&number);
    ensure(from_value(json!(number)).ok() == is_exact.then_some(id), "only an exact number is an id")?;
    let encoded = postcard::to_vec(&id).map_err(|error| error.to_string())?;
    ensure(postcard::from_bytes(&encoded) == Ok(id), "an id reads back from bytes")?;
    Ok(1)
}

/// The reason that a resource sends is the longest beginning of its error that fits.
fn reasons(bytes: &[u8]) -> Outcome {
    const BYTES_MAX: usize = 512;
    let text = String::from_utf8_lossy(bytes).into_owned();
    let end = (0..=BYTES_MAX).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    let reason = CallFailure::from_reason(text.clone()).to_reason();
    ensure(reason == text[..end], "a reason is cut at the last letter that fits")?;
    Ok(1)
}

/// Each variant has a text of its own, which includes the text of its source.
fn distinct<E: Error>(variants: &[E]) -> Outcome {
    let mut seen = BTreeSet::new();
    for error in variants {
        let text = error.to_string();
        if error.source().is_some_and(|source| !text.contains(&source.to_string())) {
            return Err(format!("the text of {error:?} omits its source: {text}"));
        }
        if text.is_empty() || !seen.insert(text) {
            return Err(format!("{error:?} has no text of its own: {error}"));
        }
    }
    Ok(seen.len() as u64)
}

/// The values of which the errors are made.
struct Fields {
    small: u8,
    number: u64,
    name: String,
}

fn local_errors(bytes: &[u8]) -> Outcome {
    let Ok((small, number, name)) = Unstructured::new(bytes).arbitrary::<(_, _, &str)>() else {
        return Ok(0);
    };
    // Some errors only pass on a text, which must not be empty or equal to that of another variant.
    let fields = Fields { small, number, name: format!("<{name}>") };
    Ok(fields.storage()? + fields.transport()? + fields.coordination()? + fields.requests()?)
}

impl Fields {
    fn name(&self) -> String {
        self.name.clone()
    }

    fn invalid(&self) -> ConfigError {
        ConfigError { field: "range", problem: self.name() }
    }

    fn storage(&self) -> Outcome {
        let Self { small, number, .. } = *self;
        let recovery = [
            RecoverError::Gap { log: JOURNAL, expected: number, found: small.into() },
            RecoverError::Missing(CellId(small)),
            RecoverError::Foreign {
                found: Identity { cluster: ClusterId(small.into()), node: NodeId(number) },
            },
            RecoverError::OtherVoters {
                stored: vec![NodeId(number), NodeId(1)],
                configured: vec![NodeId(0)],
            },
            RecoverError::Inconsistent("a vote has no term"),
            RecoverError::AppliedBeyondLog { applied: number, last: small.into() },
            RecoverError::config(self.invalid()),
            RecoverError::Unreadable,
        ];
        let halt = || Halt::UnsupportedVersion(small.into());
        let backup = [
            BackupFault::NothingApplied,
            BackupFault::Halted(halt()),
            BackupFault::Diverged(Index(number)),
            BackupFault::NotEncodable,
            BackupFault::NotABackup,
            BackupFault::UnknownFormat(small.into()),
            BackupFault::Truncated,
            BackupFault::Damaged(number),
            BackupFault::OtherApplication(self.name()),
            BackupFault::Incompatible(halt()),
            BackupFault::NotAService,
            BackupFault::Empty,
            BackupFault::IndexExhausted,
            BackupFault::Setup(self.invalid()),
            BackupFault::Recover(recovery[usize::from(small) % recovery.len()].clone()),
        ];
        Ok(distinct(&recovery)? + distinct(&backup)?)
    }

    fn transport(&self) -> Outcome {
        let Self { small, number, .. } = *self;
        let node = NodeId(number);
        let limit = usize::from(small);
        let frames = [
            FrameError::Magic,
            FrameError::UnknownVersion { found: small },
            FrameError::Reserved,
            FrameError::TooLong { length: u32::MAX, limit: small.into() },
            FrameError::WrongCluster { found: ClusterId(small.into()) },
            FrameError::WrongReceiver { found: node },
            FrameError::UnknownSender { found: node },
            FrameError::Checksum,
        ];
        let decoding = [
            DecodeError::UnknownVersion { found: small },
            DecodeError::Truncated,
            DecodeError::TrailingBytes { count: limit },
            DecodeError::Malformed,
            DecodeError::NotCanonical,
            DecodeError::Checksum,
            DecodeError::Lossy,
        ];
        let encoding = [EncodeError::TooLong { limit }, EncodeError::Unsupported, EncodeError::Unreadable];
        let packets = [
            PacketError::Frame(frames[limit % frames.len()]),
            PacketError::Truncated,
            PacketError::Fragment,
            PacketError::TooLong { limit },
            PacketError::Unreadable { from: node, error: decoding[limit % decoding.len()] },
        ];
        Ok(distinct(&frames)? + distinct(&decoding)? + distinct(&encoding)? + distinct(&packets)?)
    }

    fn coordination(&self) -> Outcome {
        let time = Duration::from_millis(self.number);
        let unavailable = || replicated::Error::Unknown(Cause::TimedOut);
        let recipes = [
            RecipeError::Invalid(self.invalid()),
            RecipeError::Unavailable(unavailable()),
            RecipeError::Busy,
            RecipeError::TimedOut,
            RecipeError::PermitsDiffer { ours: self.small.into(), theirs: 0 },
            RecipeError::LeaseLost,
            RecipeError::KeyLost,
            RecipeError::Released,
            RecipeError::Unreadable { key: self.number.to_le_bytes().into(), problem: self.name() },
        ];
        let ids = [
            IdError::Invalid(self.invalid()),
            IdError::ClockBehind(time),
            IdError::ClockAhead(time),
            IdError::OutsideLayout(UnixMillis(self.number)),
            IdError::OtherLayout(IdLayout::JSON_SAFE),
            IdError::Unreadable(self.name()),
            IdError::Unavailable(unavailable()),
            IdError::Io(self.name()),
        ];
        let jobs = [
            JobError::Invalid(self.invalid()),
            JobError::Unreadable(self.name()),
            JobError::ClockAhead(time),
            JobError::ClockBehind(time),
            JobError::Superseded,
            JobError::Keyspace(RecipeError::LeaseLost),
        ];
        Ok(distinct(&recipes)? + distinct(&ids)? + distinct(&jobs)?)
    }

    fn requests(&self) -> Outcome {
        let time = Duration::from_millis(self.number);
        let step = StepId(self.small);
        let definitions = distinct(&[
            DefinitionError::Empty,
            DefinitionError::TooManySteps,
            DefinitionError::UnknownDependency { step, on: StepId(0) },
            DefinitionError::Cycle(step),
            DefinitionError::TwoPivots(step, StepId(0)),
            DefinitionError::NotBeforePivot(step),
            DefinitionError::NotAfterPivot(step),
            DefinitionError::NoAttempts(step),
        ])?;
        let transactions = distinct(&[
            commit::Error::NoSuchResource(self.name()),
            commit::Error::DuplicateResource(self.name()),
            commit::Error::WrittenOff(self.name()),
            commit::Error::Refused(quorate::commit::coordinator::Refusal::Full),
            commit::Error::Busy,
            commit::Error::NoLeader,
            commit::Error::Stopped,
        ])?;
        let shards = distinct(&[
            sharding::Error::CrossShard,
            sharding::Error::NoKey,
            sharding::Error::AnswerNotSent,
            sharding::Error::NotApplied(Cause::TimedOut),
            sharding::Error::Unknown(Cause::TimedOut),
        ])?;
        let routes = distinct(&[
            RouteError::NoKey,
            RouteError::SeveralShards { first: Key::ordered([self.small]), last: Key::ordered(&self.name) },
            RouteError::NoLayout,
            RouteError::InDoubt,
            RouteError::ResponseLost,
        ])?;
        let windows = distinct(&[
            WindowError::Late { time, watermark: time },
            WindowError::Full { time },
            WindowError::TooFarAhead { time },
            WindowError::ZeroWidth,
        ])?;
        let limits = distinct(&[
            rate_limit::Refusal::Limited { retry_after: time },
            rate_limit::Refusal::ExceedsBurst,
            rate_limit::Refusal::TooManyKeys,
        ])?;
        let tokens = distinct(&[FinishError::Late, FinishError::Ended, FinishError::Unknown])?;
        Ok(definitions + transactions + shards + routes + windows + limits + tokens)
    }
}
