//! The `replay`, `minimise` and `draw` commands for trace files.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use crate::check::Level;
use crate::draw::{Drawing, cycle_label, duration};
use crate::registry::WORLDS_OF_ONE_SPEC;
use crate::trace::{
    Header, Replayed, Replayer, SeenBy, SimulatedViolation, TraceError, WorldRef, load_rules,
};

use super::json::write_file;
use super::table::{count_noun, wrapped};
use super::{
    DrawArgs, HOLDS, MinimiseArgs, PlaceArgs, Registry, ReplayArgs, Screen, UNDECIDED, VIOLATED,
    regression_test,
};

/// The largest trace file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// The output format of a drawing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Svg,
    Html,
    Mermaid,
}

impl Format {
    /// The format for a file's extension.
    pub(super) fn of(file: &Path) -> Result<Self, String> {
        match file.extension().and_then(|end| end.to_str()) {
            Some("svg") => Ok(Self::Svg),
            Some("html") => Ok(Self::Html),
            Some("mmd") => Ok(Self::Mermaid),
            _ => Err(format!("{} has no known extension: use .svg, .html or .mmd", file.display())),
        }
    }

    pub(super) fn draw(self, drawing: &Drawing) -> String {
        match self {
            Self::Svg => drawing.svg(),
            Self::Html => drawing.html(),
            Self::Mermaid => drawing.mermaid(),
        }
    }
}

/// A trace file, and the rules under which it is replayed.
struct OpenedTrace<'a> {
    file: &'a Path,
    text: String,
    header: Header,
    rules: Box<dyn Replayer>,
}

impl<'a> OpenedTrace<'a> {
    fn of(registry: &Registry, file: &'a Path, place: &PlaceArgs) -> Result<Self, String> {
        let text =
            with_names(registry, read(file)?, place).map_err(|why| format!("{}: {why}", file.display()))?;
        let (header, rules) = load_rules(&registry.protocols, &text).map_err(|bad| error_text(file, &bad))?;
        Ok(Self { file, text, header, rules })
    }

    /// The world of the trace, in words.
    fn place(&self) -> String {
        let Header { protocol, world, .. } = &self.header;
        match world {
            WorldRef::Check { name, bounds, limits } => {
                let bounds = match bounds {
                    Level::Quick => "quick",
                    Level::Standard => "standard",
                    Level::Deep => "deep",
                };
                let replaced =
                    limits.to_bounds().into_iter().filter_map(|(name, most)| most.map(|most| (name, most)));
                let replaced = replaced.map(|(name, most)| match most {
                    u64::MAX => format!(", {name}=any"),
                    _ => format!(", {name}={most}"),
                });
                let replaced: String = replaced.collect();
                format!("{protocol}/{name} at {bounds} bounds{replaced}")
            }
            WorldRef::Simulation { name, seed, .. } => format!("{protocol}/{name} from seed {seed}"),
        }
    }
}

/// Fills in the protocol and the world in the header of a trace that names neither, and returns the new text.
/// A fuzz target writes such traces, because it knows only its spec. The names come from `--protocol` and
/// `--world`, or are the only possible ones.
fn with_names(registry: &Registry, text: String, place: &PlaceArgs) -> Result<String, String> {
    let mut header = Header::read(&text).map_err(|bad| bad.to_string())?;
    let (WorldRef::Check { name: world, .. }, "") = (&mut header.world, header.protocol.as_str()) else {
        return match (&place.protocol, &place.world) {
            (None, None) => Ok(text),
            _ => Err("the trace names its protocol and its world: omit --protocol and --world".to_owned()),
        };
    };
    let protocols: Vec<_> = registry.protocols.iter().map(|protocol| protocol.name).collect();
    header.protocol = given_or_only("protocol", place.protocol.as_deref(), &protocols)?;
    let protocol = registry.protocols.iter().filter(|protocol| protocol.name == header.protocol);
    let worlds: Vec<_> = protocol.flat_map(|protocol| &protocol.checks).map(|check| check.name()).collect();
    let default = (worlds == WORLDS_OF_ONE_SPEC).then_some(WORLDS_OF_ONE_SPEC[0]);
    *world = given_or_only("world", place.world.as_deref().or(default), &worlds)?;
    let header = serde_json::to_string(&header).map_err(|error| error.to_string())?;
    let unnamed = text.trim_start_matches('\u{feff}').trim_start().lines().next().unwrap_or_default();
    Ok(text.replacen(unnamed, &header, 1))
}

/// Resolves the command-line `option` to one of the `known` names: the one that was `given`, or else the only
/// one there is.
fn given_or_only(option: &str, given: Option<&str>, known: &[&str]) -> Result<String, String> {
    match (given, known) {
        (Some(name), _) if known.contains(&name) => Ok(name.to_owned()),
        (Some(name), _) => Err(format!("there is no {option} `{name}`; there are: {}", known.join(", "))),
        (None, [only]) => Ok((*only).to_owned()),
        (None, _) => Err(format!(
            "the trace names no {option}: choose the one that has its spec with --{option}; there are: {}",
            known.join(", ")
        )),
    }
}

/// An error message for a trace file.
fn error_text(file: &Path, bad: &TraceError) -> String {
    format!("{}: {bad}", file.display())
}

fn read(file: &Path) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("{} could not be read: {error}", file.display());
    let mut bytes = Vec::new();
    File::open(file).map_err(failed)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!(
            "{} is larger than {FILE_BYTES_MAX} bytes, the limit for traces",
            file.display()
        ));
    }
    String::from_utf8(bytes).map_err(|error| {
        let place = error.utf8_error().valid_up_to();
        format!("{} is not a trace: byte {place} is not valid UTF-8", file.display())
    })
}

/// Runs `replay`. Returns the exit status, or the reason why it could not run.
pub(super) fn replay(registry: &Registry, args: &ReplayArgs, screen: &mut Screen<'_>) -> Result<u8, String> {
    let opened = OpenedTrace::of(registry, &args.file, &args.place)?;
    let replayed = opened.rules.replay_file(&opened.text).map_err(|bad| error_text(&args.file, &bad))?;
    if args.rust {
        let test = regression_test::test(registry, &opened.header, &opened.place(), &opened.text, &replayed);
        screen
            .write_data(test.as_bytes())
            .map_err(|error| format!("the test could not be written: {error}"))?;
        return Ok(HOLDS);
    }
    screen.print(replay_text(registry, &opened, &replayed, usize::from(screen.width)));
    if let Some(bad) = replayed.refused.as_ref().filter(|_| replayed.violations.is_empty()) {
        screen.print_error(format_args!("error: {}", error_text(opened.file, bad)));
    }
    Ok(match (&replayed.violations[..], &replayed.refused) {
        ([_, ..], _) => VIOLATED,
        ([], Some(_)) => UNDECIDED,
        ([], None) => HOLDS,
    })
}

/// The result of a replay as text.
fn replay_text(registry: &Registry, opened: &OpenedTrace<'_>, replayed: &Replayed, width: usize) -> String {
    let Replayed { steps, events, times, violations, not_replayed, cycle, state, .. } = replayed;
    let mut text = format!(
        "{}, {}, {}:\n",
        opened.place(),
        count_noun(steps.len(), "step"),
        count_noun(*events, "event")
    );
    let digits = steps.len().to_string().len();
    let indent = 2 + digits + 2;
    let turn = cycle.as_ref().map(|cycle| cycle.from);
    for (at, step) in steps.iter().enumerate() {
        if turn == Some(at) {
            let _ = writeln!(text, "  and {}", cycle_label(true));
        }
        let time = times.get(at).copied().flatten();
        let step = time.map_or_else(|| step.clone(), |time| format!("[{}] {step}", duration(time.0)));
        let step = wrapped(&step, width.saturating_sub(indent), indent);
        let _ = writeln!(text, "  {:>digits$}. {step}", at + 1);
    }
    if turn == Some(steps.len()) {
        let _ = writeln!(text, "  and {}", cycle_label(false));
    }
    text.push_str("the final state:\n");
    for line in state.lines() {
        let _ = writeln!(text, "  {line}");
    }
    for violation in violations {
        let _ = match turn {
            Some(_) if opened.header.property.as_ref() == Some(&violation.property) => {
                writeln!(text, "VIOLATED: {} (on an endless fair cycle)", violation.property)
            }
            _ => writeln!(text, "VIOLATED: {} (after step {})", violation.property, violation.after),
        };
    }
    if let Some(why) = cycle.as_ref().and_then(|cycle| cycle.rejection.as_ref()) {
        let _ = writeln!(text, "repeating this cycle for ever violates no property: {why}");
    }
    if let Some(simulated) = &opened.header.simulated {
        text.push_str(&simulation_note(registry, &opened.header, simulated));
    }
    if *not_replayed > 0 {
        let _ = writeln!(
            text,
            "not replayed, because there is no world after the violation: {}",
            count_noun(*not_replayed, "step")
        );
    }
    text.push_str(&conclusion(&opened.header, replayed));
    text.truncate(text.trim_end().len());
    text
}

/// The closing lines of a replay. They say whether no property was violated, and whether the one that the
/// trace was recorded for now holds.
fn conclusion(header: &Header, replayed: &Replayed) -> String {
    let Replayed { violations, refused, not_replayed, .. } = replayed;
    let is_whole = refused.is_none() && *not_replayed == 0;
    let all = match (violations.is_empty(), is_whole) {
        (true, true) => "no property is violated\n",
        (true, false) => "no property is violated before the step that is not possible\n",
        (false, _) => "",
    };
    let is_violated = |name: &String| violations.iter().any(|violation| violation.property == *name);
    match header.property.as_ref().filter(|name| !is_violated(name)) {
        Some(name) if is_whole => {
            format!("{all}the trace was written for the violation of this property, which now holds: {name}")
        }
        Some(name) => format!(
            "{all}the replay has ended early, so only a new check can show whether this property holds: {name}"
        ),
        None => all.to_owned(),
    }
}

/// Explains a violation that only a simulation can see.
fn simulation_note(registry: &Registry, header: &Header, simulated: &SimulatedViolation) -> String {
    let SimulatedViolation { property, seen_by, events } = simulated;
    let what = match seen_by {
        SeenBy::Healing => {
            "it was violated after the faults had ended; a replay only repeats the actions under faults, and not the \
             healing phase"
        }
        SeenBy::Answers => {
            "it compares requests with their answers, which no world stores; a replay shows the answers, and does \
             not compare them"
        }
        SeenBy::Times => "it depends on the times of the actions, which a replay does not evaluate",
        SeenBy::Refusal => {
            "the simulation attempted an action that was refused; a replay shows it if that is the last action"
        }
        SeenBy::Canary => {
            "it was violated on purpose at some event of the run; a replay of this trace shows no violation"
        }
    };
    let again = match &header.world {
        WorldRef::Simulation { seed, .. } => {
            let (upto, canary) =
                (u128::from(*seed) + 1, if *seen_by == SeenBy::Canary { " --canary" } else { "" });
            format!(
                "  to reproduce it: {} simulate {} --seeds {seed}..{upto} --events {events}{canary}\n",
                registry.command, header.protocol
            )
        }
        WorldRef::Check { .. } => String::new(),
    };
    format!("violated in the simulation: {property}\n  {what}\n{again}")
}

/// Runs `minimise`. Returns the exit status, or the reason why it could not run.
pub(super) fn minimise(
    registry: &Registry,
    args: &MinimiseArgs,
    screen: &mut Screen<'_>,
) -> Result<u8, String> {
    let opened = OpenedTrace::of(registry, &args.file, &args.place)?;
    let short = opened.rules.minimise_file(&opened.text).map_err(|bad| error_text(&args.file, &bad))?;
    if args.to.is_none() {
        screen.reserve_out_for_data();
    }
    let (before, after) = short.lengths;
    let events = count_noun(short.events, "event");
    screen
        .print(format_args!("\"{}\" is violated after {after} of {before} steps, {events}", short.property));
    screen.print(match short.is_minimal {
        true => "every one of these steps is necessary",
        false => "the search for a shorter trace was stopped early: a shorter one may exist",
    });
    match &args.to {
        None => {
            screen
                .write_data(short.text.as_bytes())
                .map_err(|error| format!("the trace could not be written: {error}"))?;
        }
        Some(file) => {
            save(file, short.text.as_bytes())?;
            let command = registry.command;
            screen.print(format_args!("to replay it: {command} replay {}", shell_quoted(file)));
            let picture = shell_quoted(&file.with_extension("svg"));
            screen.print(format_args!("to draw it:   {command} draw {} --to {picture}", shell_quoted(file)));
        }
    }
    Ok(HOLDS)
}

/// Runs `draw`. Returns the exit status, or the reason why it could not run.
pub(super) fn draw(registry: &Registry, args: &DrawArgs, screen: &mut Screen<'_>) -> Result<u8, String> {
    let format = Format::of(&args.to)?;
    let opened = OpenedTrace::of(registry, &args.file, &args.place)?;
    let drawing = opened.rules.drawing(&opened.text).map_err(|bad| error_text(&args.file, &bad))?;
    save(&args.to, format.draw(&drawing).as_bytes())?;
    screen.print(format_args!("{}: {}", args.to.display(), count_noun(drawing.rows.len(), "event")));
    Ok(HOLDS)
}

fn save(file: &Path, bytes: &[u8]) -> Result<(), String> {
    write_file(file, bytes).map_err(|error| format!("{} could not be written: {error}", file.display()))
}

/// A file's name, quoted for a shell if necessary.
pub(super) fn shell_quoted(file: &Path) -> String {
    let name = file.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "-_./".contains(c);
    if name.chars().all(is_plain) { name } else { format!("'{}'", name.replace('\'', r"'\''")) }
}
