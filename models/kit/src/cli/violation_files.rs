//! Writes the trace and the drawing of a violation, and prints the commands that reproduce it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::check::{Check, Report, Violation};

use super::json::write_file;
use super::trace::{Format, shell_quoted};
use super::{CheckArgs, Screen};

/// The longest part of a file name that comes from a property's name, in characters.
const SLUG_CHARS: usize = 60;

/// Writes the trace files and drawings that `check --trace` and `check --draw` ask for.
pub(super) struct ViolationWriter<'a> {
    command: &'static str,
    args: &'a CheckArgs,
    /// The argument of `--draw`. With a format, it is a file that gets the first violation. Without one, it
    /// is a folder that gets all of them.
    drawn: Option<(PathBuf, Option<Format>)>,
    /// Whether the single file that `--draw` named has been written.
    is_drawn: bool,
    /// The first error.
    failed: Option<String>,
}

impl<'a> ViolationWriter<'a> {
    /// Creates a writer for `args`. Fails if `--draw` names a file with an unknown extension.
    pub(super) fn of(command: &'static str, args: &'a CheckArgs) -> Result<Self, String> {
        let drawn = match &args.draw {
            Some(path) if path.extension().is_none() || path.is_dir() => Some((path.clone(), None)),
            Some(path) => Some((path.clone(), Some(Format::of(path)?))),
            None => None,
        };
        Ok(Self { command, args, drawn, is_drawn: false, failed: None })
    }

    /// Writes the files for the violation of a report, if there is one, and prints their names.
    pub(super) fn write_violation(&mut self, check: &dyn Check, report: &Report, screen: &mut Screen<'_>) {
        let Some(violation) = &report.violation else { return };
        let Some(text) = &violation.file else { return };
        let mut said = String::new();
        for kept in
            [self.write_trace(report, violation, text), self.write_drawing(check, report, violation, text)]
        {
            match kept {
                Ok(words) => said.push_str(&words),
                Err(error) => self.failed = self.failed.take().or(Some(error)),
            }
        }
        if !self.is_requested() {
            let Report { protocol, name, .. } = report;
            let mut bounds = match self.args.bounds.name() {
                "quick" => String::new(),
                name => format!(" --bounds {name}"),
            };
            for (limit, most) in &self.args.limit_overrides {
                let _ = write!(bounds, " --limit {limit}={most}");
            }
            let check = format!("{} check {protocol} --world {name}{bounds}", self.command);
            let _ = write!(
                said,
                "\n  to draw it:   {check} --draw {protocol}-{name}.svg\
                 \n  to replay it: {check} --trace traces\
                 \n                {} replay traces/{}.jsonl",
                self.command,
                file_stem(report, violation)
            );
        }
        screen.print(said.trim_start_matches('\n'));
    }

    /// Whether `--trace` or `--draw` was given.
    pub(super) const fn is_requested(&self) -> bool {
        self.args.trace.is_some() || self.drawn.is_some()
    }

    /// Whether the drawing of the first violation was written. `check` then stops.
    pub(super) const fn has_drawn_file(&self) -> bool {
        self.is_drawn
    }

    /// Returns the first error that occurred while writing files, if any.
    pub(super) fn finish(self) -> Result<(), String> {
        self.failed.map_or(Ok(()), Err)
    }

    fn write_trace(&self, report: &Report, violation: &Violation, text: &str) -> Result<String, String> {
        let Some(folder) = &self.args.trace else { return Ok(String::new()) };
        let file = folder.join(format!("{}.jsonl", file_stem(report, violation)));
        save(&file, text.as_bytes())?;
        let (shown, picture) = (shell_quoted(&file), shell_quoted(&file.with_extension("svg")));
        Ok(format!(
            "\n  the trace:    {shown}\n  to replay it: {0} replay {shown}\n  to draw it:   {0} draw {shown} --to {picture}",
            self.command
        ))
    }

    /// Minimises and draws the violation.
    fn write_drawing(
        &mut self,
        check: &dyn Check,
        report: &Report,
        violation: &Violation,
        text: &str,
    ) -> Result<String, String> {
        let Some((path, format)) = &self.drawn else { return Ok(String::new()) };
        let unknown = || format!("traces of {}/{} cannot be drawn", report.protocol, report.name);
        let rules = check
            .replayer(self.args.bounds.into(), &self.args.limits.options(&self.args.limit_overrides).limits)
            .ok_or_else(unknown)?;
        let short = rules.minimise_file(text).map_err(|bad| format!("the trace is invalid: {bad}"))?;
        let drawing = rules.drawing(&short.text).map_err(|bad| format!("the trace is invalid: {bad}"))?;
        let file = match format {
            Some(_) => path.clone(),
            None => path.join(format!("{}.svg", file_stem(report, violation))),
        };
        save(&file, format.unwrap_or(Format::Svg).draw(&drawing).as_bytes())?;
        self.is_drawn = format.is_some();
        let (steps, events) = (short.lengths.1, short.events);
        Ok(format!("\n  the drawing:  {}, {steps} steps, {events} events", shell_quoted(&file)))
    }
}

/// The file name for a violation, without extension.
fn file_stem(report: &Report, violation: &Violation) -> String {
    format!("{}-{}-{}", report.protocol, report.name, slug(violation.property))
}

/// Converts `name` to lowercase letters, digits and hyphens, for use in a file name.
pub(super) fn slug(name: &str) -> String {
    let mut slug = String::new();
    for c in name.chars() {
        match c {
            c if c.is_ascii_alphanumeric() => slug.push(c.to_ascii_lowercase()),
            _ if slug.is_empty() || slug.ends_with('-') => {}
            _ => slug.push('-'),
        }
    }
    slug.truncate(SLUG_CHARS);
    slug.trim_end_matches('-').to_owned()
}

fn save(file: &Path, bytes: &[u8]) -> Result<(), String> {
    write_file(file, bytes).map_err(|error| format!("{} could not be written: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::slug;

    #[test]
    fn a_slug_is_plain_and_short() {
        assert_eq!(slug("one leader a term"), "one-leader-a-term");
        assert_eq!(slug("  A/B: \"c\" \u{e9} .."), "a-b-c");
        assert_eq!(slug(&"ab ".repeat(40)).len(), 59);
    }
}
