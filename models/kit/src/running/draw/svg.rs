//! Writes a drawing as a self-contained SVG picture, for light and dark pages.
//!
//! Colours for light pages are attributes. For dark pages, an embedded style sheet overrides them. Its rules are
//! limited to the picture's own class, so several pictures can be embedded in one page.

use std::fmt::Write as _;

use super::layout::{FONT_SIZE, LINE_HEIGHT, Layout, Line, PlacedLane, PlacedRow, Rect, Tag, Text};
use super::{Delivery, Drawing, LocalKind, RowKind};

/// The embedded style sheet: fonts, hover effects, and the colours for dark pages.
const STYLE: &str = "\
.quorate-trace text{font-family:'DejaVu Sans Mono','Liberation Mono',ui-monospace,Menlo,Consolas,monospace;white-space:pre}\
.quorate-trace .q-label{paint-order:stroke;stroke-width:4px;stroke-linejoin:round}\
.quorate-trace .q-step:hover .q-row{fill:#ffd24d;fill-opacity:.25}\
.quorate-trace .q-way:hover{stroke-width:3px}\
@media (prefers-color-scheme:dark){\
.quorate-trace .q-paper{fill:#15181d}\
.quorate-trace .q-ink{fill:#e6e8eb}\
.quorate-trace .q-label{stroke:#15181d}\
.quorate-trace .q-dim{fill:#98a1ad}\
.quorate-trace .q-lane{stroke:#4a525c}\
.quorate-trace .q-head{fill:#2a2f37;stroke:#5b6470}\
.quorate-trace .q-state{fill:#1d2127;stroke:#4a525c}\
.quorate-trace .q-way{stroke:#7fb0ff}\
.quorate-trace .q-tip{fill:#7fb0ff}\
.quorate-trace .q-bad{fill:#ff8f85}\
.quorate-trace .q-cycle,.quorate-trace .q-again{fill:#c79be6}\
.quorate-trace .q-cut{stroke:#ff8f85}\
.quorate-trace .q-mark{fill:#15181d;stroke:#e6e8eb}\
.quorate-trace .q-hand{stroke:#e6e8eb}\
}";

const PAPER: &str = "#ffffff";
const INK: &str = "#1f2328";
const DIM: &str = "#69727d";
const ARROW: &str = "#2458b3";
const BAD: &str = "#b3261e";
const CYCLE: &str = "#8a4bb0";
const LANE: &str = "#bcc3cb";

impl Drawing {
    /// The drawing as SVG.
    #[must_use]
    pub fn svg(&self) -> String {
        let layout = Layout::of(self);
        let mut out = SvgWriter::default();
        let Rect { w, h, .. } = layout.rect;
        out.tag(&format!(
            "svg xmlns=\"http://www.w3.org/2000/svg\" class=\"quorate-trace\" role=\"img\" width=\"{w}\" height=\"{h}\" viewBox=\"0 0 {w} {h}\" font-size=\"{FONT_SIZE}\" font-family=\"'DejaVu Sans Mono',monospace\""
        ));
        out.title(&self.summary());
        out.line(&format!("<style>{STYLE}</style>"));
        out.rect(layout.rect, "q-paper", PAPER, "");
        if let Some((band, _)) = &layout.cycle {
            out.rect(*band, "q-cycle", CYCLE, " rx=\"2\"");
        }
        out.lanes(&layout);
        for (stub, line) in self.undelivered.iter().zip(&layout.undelivered) {
            out.undelivered(&stub.text, line);
        }
        for (row, placed) in self.rows.iter().zip(&layout.rows) {
            out.arrow(row, placed);
        }
        for ((number, row), placed) in (1..).zip(&self.rows).zip(&layout.rows) {
            out.step(number, row, placed);
        }
        out.labels(&layout);
        out.line("</svg>");
        out.text
    }

    /// The drawing in one sentence.
    pub(super) fn summary(&self) -> String {
        let events = self.rows.len();
        match &self.violated {
            Some(property) => match self.cycle {
                Some(_) => format!("{}: \"{property}\" is violated in an endless cycle", self.title),
                None => format!("{}: \"{property}\" is violated after {events} events", self.title),
            },
            None => format!("{}: {events} events, and no property is violated", self.title),
        }
    }
}

/// Escapes text for XML.
pub(super) fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            '\t' | '\n' => out.push(' '),
            // XML documents must not contain these characters, not even escaped.
            c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}

/// The colour for `hue` in degrees: dark enough for white text, and bright enough for a dark page.
fn colour(hue: u16) -> String {
    // HSL to RGB at 50% saturation and 40% lightness. Each channel then lies between `LEAST` and
    // `LEAST + CHROMA`, out of 255.
    const LEAST: u16 = 51;
    const CHROMA: u16 = 102;
    let hue = hue % 360;
    let second = CHROMA * (60 - (hue % 120).abs_diff(60)) / 60;
    let (r, g, b) = match hue / 60 {
        0 => (CHROMA, second, 0),
        1 => (second, CHROMA, 0),
        2 => (0, CHROMA, second),
        3 => (0, second, CHROMA),
        4 => (second, 0, CHROMA),
        _ => (CHROMA, 0, second),
    };
    format!("#{:02x}{:02x}{:02x}", r + LEAST, g + LEAST, b + LEAST)
}

/// Writes elements one after the other. Writing to a string cannot fail.
#[derive(Default)]
struct SvgWriter {
    text: String,
}

impl SvgWriter {
    fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn tag(&mut self, inside: &str) {
        self.line(&format!("<{inside}>"));
    }

    fn title(&mut self, text: &str) {
        self.line(&format!("<title>{}</title>", escaped(text)));
    }

    fn rect(&mut self, Rect { x, y, w, h }: Rect, class: &str, fill: &str, more: &str) {
        self.line(&format!(
            "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{w}\" height=\"{h}\" fill=\"{fill}\"{more}/>"
        ));
    }

    fn stroke(&mut self, line: Line, class: &str, colour: &str, more: &str) {
        let ((x1, y1), (x2, y2)) = (line.from, line.to);
        self.line(&format!(
            "<line class=\"{class}\" x1=\"{x1}\" y1=\"{y1}\" x2=\"{x2}\" y2=\"{y2}\" stroke=\"{colour}\"{more}/>"
        ));
    }

    fn text_lines(&mut self, text: &Text, class: &str, fill: &str, more: &str) {
        let Rect { x, y, w, .. } = text.rect;
        let (x, anchor) = if text.is_right_aligned { (x + w, "end") } else { (x, "start") };
        for (nth, line) in (0..).zip(&text.lines) {
            let y = y + LINE_HEIGHT * nth + LINE_HEIGHT * 3 / 4;
            self.line(&format!(
                "<text class=\"{class}\" x=\"{x}\" y=\"{y}\" text-anchor=\"{anchor}\" fill=\"{fill}\"{more}>{}</text>",
                escaped(line)
            ));
        }
    }

    fn tag_box(&mut self, tag: &Tag) {
        let Rect { x, y, w, h } = tag.rect;
        let (class, fill, ink) = match tag.hue {
            Some(hue) => ("q-tag", colour(hue), ("", "#ffffff")),
            None => ("q-head", "#eef1f4".to_owned(), ("q-ink", INK)),
        };
        let stroke = if tag.hue.is_some() { "" } else { " stroke=\"#9aa4af\"" };
        self.rect(tag.rect, class, &fill, &format!(" rx=\"5\"{stroke}"));
        let (x, y) = (x + w / 2, y + h / 2 + 4);
        self.line(&format!(
            "<text class=\"{}\" x=\"{x}\" y=\"{y}\" text-anchor=\"middle\" fill=\"{}\" font-weight=\"bold\">{}</text>",
            ink.0,
            ink.1,
            escaped(&tag.text)
        ));
    }

    /// The lanes, and the phases along them.
    fn lanes(&mut self, layout: &Layout) {
        let (begins, ends) = layout.span;
        for PlacedLane { x, .. } in &layout.lanes {
            self.stroke(Line { from: (*x, begins), to: (*x, ends) }, "q-lane", LANE, " stroke-width=\"2\"");
        }
        for stretch in &layout.phases {
            self.rect(stretch.rect, "q-band", &colour(stretch.hue), " rx=\"3\"");
        }
    }

    /// Draws the dotted stub of a message that never arrived.
    fn undelivered(&mut self, says: &str, line: &Line) {
        self.tag("g class=\"q-stub\"");
        self.title(says);
        self.stroke(*line, "q-way", ARROW, " stroke-dasharray=\"2 3\" stroke-opacity=\".8\"");
        let (x, y) = line.to;
        self.line(&format!("<circle class=\"q-tip\" cx=\"{x}\" cy=\"{y}\" r=\"2.2\" fill=\"{ARROW}\"/>"));
        self.line("</g>");
    }

    /// Draws the arrow of a message. It ends in a head, or in a cross if the message was lost.
    fn arrow(&mut self, row: &super::Row, placed: &PlacedRow) {
        let (Some(line), RowKind::Message { delivery, .. }) = (placed.arrow, &row.kind) else { return };
        self.tag("g class=\"q-arrow\"");
        self.title(&row.text);
        let (way, dashes) = match delivery {
            Delivery::Lost => ("q-cut", " stroke-dasharray=\"6 4\""),
            Delivery::Duplicated | Delivery::Delivered => ("q-way", ""),
        };
        let colour = if *delivery == Delivery::Lost { BAD } else { ARROW };
        self.stroke(line, way, colour, &format!(" stroke-width=\"1.6\"{dashes}"));
        match delivery {
            Delivery::Delivered => self.arrow_head(line, 0.0),
            Delivery::Duplicated => {
                self.arrow_head(line, 0.0);
                self.arrow_head(line, 8.0);
            }
            Delivery::Lost => self.cross(line.to, 5),
        }
        self.line("</g>");
    }

    /// Draws an arrowhead `back` pixels before the end of `line`.
    fn arrow_head(&mut self, line: Line, back: f64) {
        let ((x1, y1), (x2, y2)) = (line.from, line.to);
        let (dx, dy) = (f64::from(x2 - x1), f64::from(y2 - y1));
        let length = dx.hypot(dy).max(1.0);
        let (ux, uy) = (dx / length, dy / length);
        // Pull the tip back by another 4 pixels, so that it touches the lane's coloured bar instead of
        // overlapping it.
        let tip = (f64::from(x2) - ux * (back + 4.0), f64::from(y2) - uy * (back + 4.0));
        let base = (tip.0 - ux * 9.0, tip.1 - uy * 9.0);
        let mut points = String::new();
        for (x, y) in [tip, (base.0 - uy * 4.0, base.1 + ux * 4.0), (base.0 + uy * 4.0, base.1 - ux * 4.0)] {
            let _ = write!(points, "{x:.1},{y:.1} ");
        }
        self.line(&format!("<polygon class=\"q-tip\" points=\"{}\" fill=\"{ARROW}\"/>", points.trim_end()));
    }

    fn cross(&mut self, (x, y): (i32, i32), arm: i32) {
        for (from, to) in [((x - arm, y - arm), (x + arm, y + arm)), ((x - arm, y + arm), (x + arm, y - arm))]
        {
            self.stroke(Line { from, to }, "q-cut", BAD, " stroke-width=\"2.4\"");
        }
    }

    /// Draws one row: its number, its icon, its description, and the tag of a phase that begins there.
    fn step(&mut self, number: usize, row: &super::Row, placed: &PlacedRow) {
        self.tag(&format!("g class=\"q-step\" data-step=\"{number}\""));
        self.title(&format!("{number}. {}", row.text));
        let Rect { x, y, w, h } = placed.rect;
        self.line(&format!(
            "<rect class=\"q-row\" x=\"{x}\" y=\"{y}\" width=\"{w}\" height=\"{h}\" fill=\"#000000\" fill-opacity=\"0\"/>"
        ));
        self.text_lines(&placed.number, "q-dim", DIM, "");
        if let RowKind::Local { kind, .. } = &row.kind {
            self.mark(*kind, placed.event_point);
        }
        let bad = matches!(
            row.kind,
            RowKind::Local { kind: LocalKind::Crash, .. } | RowKind::Message { delivery: Delivery::Lost, .. }
        );
        let (class, fill) = if bad { ("q-label q-bad", BAD) } else { ("q-label q-ink", INK) };
        self.text_lines(
            &placed.label,
            class,
            fill,
            &format!(" stroke=\"{PAPER}\" stroke-width=\"4\" paint-order=\"stroke\""),
        );
        if let Some(tag) = &placed.tag {
            self.tag_box(tag);
        }
        self.line("</g>");
    }

    /// Draws the icon for an event at one node, such as a clock for a timer.
    fn mark(&mut self, mark: LocalKind, (x, y): (i32, i32)) {
        let round = |out: &mut Self| {
            out.line(&format!(
                "<circle class=\"q-mark\" cx=\"{x}\" cy=\"{y}\" r=\"7\" fill=\"{PAPER}\" stroke=\"{INK}\" stroke-width=\"1.5\"/>"
            ));
        };
        let path = |out: &mut Self, d: &str| {
            out.line(&format!(
                "<path class=\"q-hand\" d=\"{d}\" fill=\"none\" stroke=\"{INK}\" stroke-width=\"1.5\"/>"
            ));
        };
        match mark {
            LocalKind::Timer => {
                round(self);
                path(self, &format!("M{x} {}V{y}H{}", y - 4, x + 3));
            }
            LocalKind::Clock => {
                round(self);
                path(self, &format!("M{} {y}H{}M{x} {}V{}", x - 4, x + 4, y - 4, y + 4));
            }
            LocalKind::Request => {
                round(self);
                path(self, &format!("M{} {}L{} {y}L{} {}", x - 2, y - 4, x + 3, x - 2, y + 4));
            }
            LocalKind::Inbox => {
                round(self);
                path(self, &format!("M{} {y}a3.5 3.5 0 1 1 3.5 3.5", x - 3));
            }
            LocalKind::Disk => {
                self.rect(
                    Rect { x: x - 7, y: y - 6, w: 14, h: 12 },
                    "q-mark",
                    PAPER,
                    &format!(" rx=\"2\" stroke=\"{INK}\" stroke-width=\"1.5\""),
                );
                path(self, &format!("M{} {}H{}", x - 4, y + 2, x + 4));
            }
            LocalKind::Crash => {
                self.line(&format!(
                    "<circle class=\"q-paper\" cx=\"{x}\" cy=\"{y}\" r=\"9\" fill=\"{PAPER}\"/>"
                ));
                self.cross((x, y), 6);
            }
        }
    }

    /// Draws the text around the diagram: the title and node names above, the final states below, and the
    /// violated property.
    fn labels(&mut self, layout: &Layout) {
        self.text_lines(&layout.title, "q-ink", INK, " font-weight=\"bold\"");
        if let Some((_, words)) = &layout.cycle {
            let halo = format!(
                " stroke=\"{PAPER}\" stroke-width=\"4\" paint-order=\"stroke\" font-style=\"italic\""
            );
            self.text_lines(words, "q-label q-again", CYCLE, &halo);
        }
        for lane in &layout.lanes {
            self.tag_box(&lane.head);
            if let Some(tag) = &lane.tag {
                self.tag_box(tag);
            }
            self.rect(lane.state.1, "q-state", "#f6f8fa", " rx=\"5\" stroke=\"#c5ccd4\"");
            self.text_lines(&lane.state.0, "q-ink", INK, "");
        }
        if let Some((above, below)) = &layout.violated {
            self.text_lines(above, "q-bad", BAD, " font-weight=\"bold\"");
            self.text_lines(below, "q-bad", BAD, " font-weight=\"bold\"");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_escaped_for_xml() {
        assert_eq!(escaped("a<b>&\"'\u{1}\n"), "a&lt;b&gt;&amp;&quot;&#39;\u{fffd} ");
    }

    #[test]
    fn hues_become_rgb_colours() {
        assert_eq!([colour(0), colour(120), colour(240)], ["#993333", "#339933", "#333399"]);
        assert_eq!(colour(360), colour(0));
    }
}
