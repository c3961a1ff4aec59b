//! The output streams of the command line.

use std::fmt::{Debug, Display, Formatter};
use std::io::{IsTerminal as _, Write};

use console::Term;

/// The minimum and maximum width of tables.
const WIDTHS: (u16, u16) = (80, 132);
/// The width of tables if the terminal's is unknown.
const WIDTH_DEFAULT: u16 = 110;

/// Where results, errors and the live progress line are written.
pub struct Screen<'a> {
    out: &'a mut dyn Write,
    err: &'a mut dyn Write,
    /// Whether results go to `err`, because `out` is reserved for data.
    out_is_data: bool,
    /// Whether standard error shows a *live line*, a progress line that is redrawn in place.
    pub(super) live: bool,
    /// The width of tables.
    pub(super) width: u16,
    /// Whether `out` and `err` show colours.
    colours: (bool, bool),
}

impl Debug for Screen<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Screen").field("live", &self.live).field("width", &self.width).finish_non_exhaustive()
    }
}

impl<'a> Screen<'a> {
    /// A screen on two plain writers: no live line, no colours, a fixed width.
    #[must_use]
    pub fn plain(out: &'a mut dyn Write, err: &'a mut dyn Write) -> Self {
        Self { out, err, out_is_data: false, live: false, width: WIDTH_DEFAULT, colours: (false, false) }
    }

    /// A screen on the standard streams of this process. It has the terminal's width, and a live line if the streams
    /// are a terminal.
    #[must_use]
    pub fn terminal(out: &'a mut dyn Write, err: &'a mut dyn Write) -> Self {
        let size = std::io::stdout().is_terminal().then(|| Term::stdout().size_checked()).flatten();
        let width = size.map_or(WIDTH_DEFAULT, |(_, columns)| columns.clamp(WIDTHS.0, WIDTHS.1));
        let colours = (console::colors_enabled(), console::colors_enabled_stderr());
        Self { out, err, out_is_data: false, live: std::io::stderr().is_terminal(), width, colours }
    }

    /// Reserves `out` for data: all later text goes to `err`.
    pub(super) fn reserve_out_for_data(&mut self) {
        self.out_is_data = true;
    }

    /// Writes text for people, and a line end. A closed stream is not an error.
    pub(super) fn print(&mut self, text: impl Display) {
        let to = if self.out_is_data { &mut self.err } else { &mut self.out };
        let _closed = writeln!(to, "{text}").and_then(|()| to.flush());
    }

    /// Writes a line that reports a failure, highlighted where there are colours.
    pub(super) fn print_failure(&mut self, line: &str) {
        let is_coloured = if self.out_is_data { self.colours.1 } else { self.colours.0 };
        if is_coloured {
            self.print(console::style(line).red().bold().force_styling(true));
        } else {
            self.print(line);
        }
    }

    /// Writes a progress message to `err`, unless the terminal already shows a live progress line.
    pub(super) fn print_progress(&mut self, line: impl Display) {
        if !self.live {
            self.print_error(line);
        }
    }

    /// Writes an error message, and a line end.
    pub(super) fn print_error(&mut self, text: impl Display) {
        let _closed = writeln!(self.err, "{text}").and_then(|()| self.err.flush());
    }

    /// Writes data to `out`.
    pub(super) fn write_data(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.out.write_all(bytes)?;
        self.out.flush()
    }
}
