//! Computes the positions of all elements, such that no labels overlap.
//!
//! The height of a row depends on its label. Messages arrive at the top of a row and leave at its bottom. So even a
//! reply that is sent and arrives in adjacent rows slants downwards, and passes below the label of its request. The
//! font has a fixed width, so the size of a label is known here.

use super::{Delivery, Drawing, PhaseSpan, RowKind};

/// The size of the font, in pixels.
pub const FONT_SIZE: i32 = 12;
/// The distance between the lines of a label.
pub const LINE_HEIGHT: i32 = 15;
/// The maximum size of a label: characters per line, and lines.
const LABEL: (usize, usize) = (30, 5);
/// The maximum number of characters per line in a node's final state.
const STATE_CHARS: usize = 24;
/// The distance between a lane and its labels.
const LABEL_GAP: i32 = 16;
/// The height of a `Tag`, the box that shows the name of a lane or of a phase.
const TAG_HEIGHT: i32 = 20;
/// The height of the label of a cycle.
const CYCLE_LABEL_HEIGHT: i32 = LINE_HEIGHT + 8;
/// The margin around the drawing.
const MARGIN: i32 = 16;
/// The smallest distance between two lanes.
const LANE_GAP_MIN: i32 = 130;

/// An upper estimate of the width of `chars` characters.
fn text_width(chars: usize) -> i32 {
    // Cap `chars` so that the multiplication cannot overflow. No real line is this long.
    i32::try_from(chars.min(10_000)).unwrap_or(0) * 29 / 4 + 1
}

/// A rectangle, in pixels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record of numbers")]
pub struct Rect {
    /// The left edge.
    pub x: i32,
    /// The upper edge.
    pub y: i32,
    /// The width.
    pub w: i32,
    /// The height.
    pub h: i32,
}

impl Rect {
    /// Whether two rectangles share any area.
    #[must_use]
    pub const fn overlaps(&self, other: &Self) -> bool {
        self.x < other.x + other.w
            && other.x < self.x + self.w
            && self.y < other.y + other.h
            && other.y < self.y + self.h
    }

    /// Whether this rectangle lies inside `other`.
    #[must_use]
    pub const fn within(&self, other: &Self) -> bool {
        self.x >= other.x
            && self.y >= other.y
            && self.x + self.w <= other.x + other.w
            && self.y + self.h <= other.y + other.h
    }
}

/// Positioned lines of text.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct Text {
    /// The area that the lines cover.
    pub rect: Rect,
    /// The lines.
    pub lines: Vec<String>,
    /// Whether the lines end at the right edge instead of beginning at the left one.
    pub is_right_aligned: bool,
}

impl Text {
    /// Places `lines` with their top at `y`. They start at `x`, or end there if `is_right_aligned`.
    fn at(x: i32, y: i32, lines: Vec<String>, is_right_aligned: bool) -> Self {
        let w = widest(&lines);
        let x = if is_right_aligned { x - w } else { x };
        let h = LINE_HEIGHT * i32::try_from(lines.len()).unwrap_or(i32::MAX / LINE_HEIGHT);
        Self { rect: Rect { x, y, w, h }, lines, is_right_aligned }
    }
}

/// A short text in a box.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct Tag {
    /// The box.
    pub rect: Rect,
    /// The text, in its middle.
    pub text: String,
    /// The colour, in degrees on the colour wheel.
    pub hue: Option<u16>,
}

impl Tag {
    fn around(x: i32, y: i32, text: &str, hue: Option<u16>) -> Self {
        let w = text_width(text.chars().count()) + 14;
        Self { rect: Rect { x: x - w / 2, y, w, h: TAG_HEIGHT }, text: text.to_owned(), hue }
    }
}

/// A line between two points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "a plain record of numbers")]
pub struct Line {
    /// The start: x and y.
    pub from: (i32, i32),
    /// The end: x and y.
    pub to: (i32, i32),
}

/// A positioned row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct PlacedRow {
    /// The area of the row, across the whole drawing.
    pub rect: Rect,
    /// The point of the event, on the lane of the node or of the receiver.
    pub event_point: (i32, i32),
    /// The height at which its messages leave.
    pub send_y: i32,
    /// The number of the event, and its time.
    pub number: Text,
    /// The description.
    pub label: Text,
    /// The phase that begins with it.
    pub tag: Option<Tag>,
    /// The arrow of the message.
    pub arrow: Option<Line>,
}

/// A positioned lane.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct PlacedLane {
    /// Its horizontal position.
    pub x: i32,
    /// Its name.
    pub head: Tag,
    /// The first phase.
    pub tag: Option<Tag>,
    /// The state at the end, and the box around it.
    pub state: (Text, Rect),
}

/// A positioned phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct PlacedPhase {
    /// Its area on the lane.
    pub rect: Rect,
    /// The colour, in degrees on the colour wheel.
    pub hue: u16,
}

/// A drawing with all positions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "read by writers")]
pub struct Layout {
    /// The area of the drawing.
    pub rect: Rect,
    /// The title.
    pub title: Text,
    /// The violated property, shown above and below.
    pub violated: Option<(Text, Text)>,
    /// The upper and the lower end of the lanes.
    pub span: (i32, i32),
    /// The lanes.
    pub lanes: Vec<PlacedLane>,
    /// The phases.
    pub phases: Vec<PlacedPhase>,
    /// The rows.
    pub rows: Vec<PlacedRow>,
    /// The messages that never arrive, in the order of [`Drawing::undelivered`].
    pub undelivered: Vec<Line>,
    /// The bar along the cycle, and its label.
    pub cycle: Option<(Rect, Text)>,
}

impl Layout {
    /// Places everything in `drawing`.
    #[must_use]
    pub fn of(drawing: &Drawing) -> Self {
        LayoutBuilder::of(drawing).layout()
    }

    /// The areas of all texts. No two of them overlap.
    #[must_use]
    pub fn text_boxes(&self) -> Vec<Rect> {
        let lanes = self.lanes.iter().flat_map(|lane| {
            [Some(lane.head.rect), lane.tag.as_ref().map(|tag| tag.rect), Some(lane.state.1)]
        });
        let rows = self.rows.iter().flat_map(|row| {
            [Some(row.number.rect), Some(row.label.rect), row.tag.as_ref().map(|tag| tag.rect)]
        });
        let violated = self.violated.iter().flat_map(|(above, below)| [Some(above.rect), Some(below.rect)]);
        let cycle = self.cycle.iter().map(|(_, words)| Some(words.rect));
        lanes.chain(rows).chain(violated).chain(cycle).chain([Some(self.title.rect)]).flatten().collect()
    }
}

/// The layout in progress.
struct LayoutBuilder<'a> {
    drawing: &'a Drawing,
    /// The lines of each row's label.
    labels: Vec<Vec<String>>,
    /// The lines of each lane's final state.
    states: Vec<Vec<String>>,
    /// The width of the left column, which shows each row's number and time.
    gutter: i32,
    /// The horizontal position of each lane.
    lanes: Vec<i32>,
    width: i32,
}

impl<'a> LayoutBuilder<'a> {
    fn of(drawing: &'a Drawing) -> Self {
        let labels: Vec<_> = (0..drawing.rows.len()).map(|at| label(drawing, at)).collect();
        let state =
            |lane: &super::Lane| lane.state.iter().flat_map(|line| wrapped(line, STATE_CHARS)).collect();
        let states: Vec<Vec<String>> = drawing.lanes.iter().map(state).collect();
        let gutter = (0..drawing.rows.len()).map(|at| widest(&number(drawing, at))).max().unwrap_or(0) + 12;
        let mut placing = Self { drawing, labels, states, gutter, lanes: Vec::new(), width: 0 };
        placing.place_lanes();
        placing
    }

    /// Places the lanes so far apart that all labels between them fit.
    fn place_lanes(&mut self) {
        let count = self.drawing.lanes.len();
        // The horizontal space that a lane needs on each side for what is centred on it: its phase tags and
        // its final state.
        let half = |lane: usize| {
            let bands = self.drawing.phases.iter().filter(|stretch| stretch.lane == lane);
            let tags = bands.map(|stretch| text_width(stretch.phase.label.chars().count()) + 14);
            let state = self.states.get(lane).map_or(0, |lines| widest(lines) + 16);
            tags.chain([state, 60]).max().unwrap_or(0) / 2 + 6
        };
        // The space that the labels need to the left and to the right of each lane.
        let mut sides = vec![(0, 0); count];
        for (at, row) in self.drawing.rows.iter().enumerate() {
            let wide = self.labels.get(at).map_or(0, |lines| widest(lines)) + 2 * LABEL_GAP;
            let (lane, left) = side(&row.kind);
            if let Some((on_left, on_right)) = sides.get_mut(lane) {
                let place = if left { on_left } else { on_right };
                *place = wide.max(*place);
            }
        }
        let mut x = MARGIN + self.gutter;
        for lane in 0..count {
            let (left, right) = (sides[lane].0.max(half(lane)), sides[lane].1);
            x = match self.lanes.last() {
                None => x + left,
                Some(before) => {
                    let (said, tags) = (sides[lane - 1].1.max(sides[lane].0), half(lane - 1) + half(lane));
                    before + said.max(tags).max(LANE_GAP_MIN)
                }
            };
            self.lanes.push(x);
            self.width = x + right.max(half(lane)) + MARGIN;
        }
        let title = text_width(self.drawing.title.chars().count()) + 2 * MARGIN;
        let violated = self
            .drawing
            .violated
            .as_ref()
            .map_or(0, |name| text_width(violation_label(name).chars().count()));
        let turning = self
            .drawing
            .cycle
            .map_or(0, |from| text_width(super::cycle_label(from < self.drawing.rows.len()).chars().count()));
        self.width = self.width.max(title).max(violated.max(turning) + 2 * MARGIN);
    }

    fn x(&self, lane: usize) -> i32 {
        self.lanes.get(lane).copied().unwrap_or(MARGIN)
    }

    fn layout(&self) -> Layout {
        let drawing = self.drawing;
        let title = Text::at(MARGIN, MARGIN, vec![drawing.title.clone()], false);
        let violated =
            |y| drawing.violated.as_ref().map(|name| Text::at(MARGIN, y, vec![violation_label(name)], false));
        let above = violated(MARGIN + LINE_HEIGHT + 6);
        let heads = MARGIN + LINE_HEIGHT + 14 + if above.is_some() { LINE_HEIGHT + 4 } else { 0 };
        let begins = heads + TAG_HEIGHT;
        let start =
            |lane: usize| drawing.phases.iter().find(|stretch| stretch.lane == lane && stretch.from == 0);
        let tagged = (0..drawing.lanes.len()).any(|lane| start(lane).is_some());
        let first = begins + 8 + if tagged { TAG_HEIGHT + 8 } else { 0 };
        let rows = self.rows(first);
        let cycle = self.cycle(&rows, first);
        let ends = rows.last().map_or(first, |row| row.send_y) + 14;
        let ends = cycle.as_ref().map_or(ends, |(band, _)| ends.max(band.y + band.h + 4));
        let lane = |(at, lane): (usize, &super::Lane)| {
            let x = self.x(at);
            let lines = self.states.get(at).cloned().unwrap_or_default();
            let w = widest(&lines);
            let text = Text::at(x - w / 2, ends + 8, lines, false);
            let Rect { x: left, y, w, h } = text.rect;
            let around = Rect { x: left - 8, y: y - 8, w: w + 16, h: h + 16 };
            let tag = start(at)
                .map(|stretch| Tag::around(x, begins + 8, &stretch.phase.label, Some(stretch.phase.hue)));
            PlacedLane { x, head: Tag::around(x, heads, &lane.name, None), tag, state: (text, around) }
        };
        let lanes: Vec<_> = drawing.lanes.iter().enumerate().map(lane).collect();
        let below = lanes.iter().map(|lane| lane.state.1.y + lane.state.1.h).max().unwrap_or(ends) + 12;
        let below = violated(below);
        let height = below.as_ref().map_or_else(
            || lanes.iter().map(|lane| lane.state.1.y + lane.state.1.h).max().unwrap_or(ends),
            |text| text.rect.y + text.rect.h,
        );
        Layout {
            rect: Rect { x: 0, y: 0, w: self.width, h: height + MARGIN },
            title,
            violated: above.zip(below),
            span: (begins, ends),
            phases: drawing
                .phases
                .iter()
                .map(|stretch| self.place_phase(stretch, &rows, begins, ends))
                .collect(),
            undelivered: self.place_undelivered(&rows, first),
            cycle,
            lanes,
            rows,
        }
    }

    fn rows(&self, first: i32) -> Vec<PlacedRow> {
        let mut rows: Vec<PlacedRow> = Vec::new();
        let mut y = first + 6;
        for at in 0..self.drawing.rows.len() {
            if self.drawing.cycle == Some(at) {
                y += CYCLE_LABEL_HEIGHT;
            }
            let row = self.row(at, y, first, &rows);
            y = row.rect.y + row.rect.h;
            rows.push(row);
        }
        rows
    }

    /// Places the bar that marks the repeating rows of an endless run, and the label above those rows.
    fn cycle(&self, rows: &[PlacedRow], first: i32) -> Option<(Rect, Text)> {
        let from = self.drawing.cycle?;
        let bottom = |row: &PlacedRow| row.rect.y + row.rect.h;
        let above = from.checked_sub(1).and_then(|last| rows.get(last)).map_or(first + 6, bottom);
        let words = vec![super::cycle_label(from < rows.len()).to_owned()];
        let words = Text::at(MARGIN, above + 4, words, false);
        let below = rows.get(from..).and_then(<[_]>::last).map_or(above + CYCLE_LABEL_HEIGHT, bottom);
        Some((Rect { x: MARGIN - 10, y: above + 2, w: 5, h: below - above - 2 }, words))
    }

    fn row(&self, at: usize, top: i32, first: i32, before: &[PlacedRow]) -> PlacedRow {
        let drawing = self.drawing;
        let tip = top + 10;
        let lines = self.labels.get(at).cloned().unwrap_or_default();
        let what = drawing.rows.get(at).map(|row| &row.kind);
        let (lane, left) = what.map_or((0, false), side);
        let x = self.x(lane);
        let is_arrow = matches!(what, Some(RowKind::Message { .. }));
        let text_x = if left { x - LABEL_GAP } else { x + LABEL_GAP };
        let label = Text::at(text_x, if is_arrow { tip + 6 } else { tip - LINE_HEIGHT / 2 }, lines, left);
        let mut bottom = (label.rect.y + label.rect.h).max(tip + 8);
        let begun = drawing.phases.iter().find(|stretch| stretch.from == at + 1);
        let tag = begun.map(|stretch| {
            Tag::around(self.x(stretch.lane), bottom + 3, &stretch.phase.label, Some(stretch.phase.hue))
        });
        if let Some(tag) = &tag {
            bottom = tag.rect.y + tag.rect.h;
        }
        let send_y = bottom + 4;
        let arrow = match what {
            Some(RowKind::Message { from, to, sent, delivery, .. }) => {
                let start =
                    sent.checked_sub(1).and_then(|sent| before.get(sent)).map_or(first, |row| row.send_y);
                let (from, to) = (self.x(*from), self.x(*to));
                // The arrow of a lost message ends before the receiver's lane.
                let end = if *delivery == Delivery::Lost { to - (to - from).signum() * 28 } else { to };
                Some(Line { from: (from, start), to: (end, tip) })
            }
            _ => None,
        };
        PlacedRow {
            rect: Rect { x: 0, y: top, w: self.width, h: send_y - top + 10 },
            event_point: (x, tip),
            send_y,
            number: Text::at(MARGIN, tip - LINE_HEIGHT / 2, number(drawing, at), false),
            label,
            tag,
            arrow,
        }
    }

    fn place_phase(&self, stretch: &PhaseSpan, rows: &[PlacedRow], begins: i32, ends: i32) -> PlacedPhase {
        let at = |row: usize| match row.checked_sub(1) {
            None => begins,
            Some(row) => rows.get(row).map_or(ends, |row| row.event_point.1),
        };
        let last = stretch.upto >= rows.len();
        let is_last = last
            && !self
                .drawing
                .phases
                .iter()
                .any(|other| other.lane == stretch.lane && other.from == stretch.upto && other != stretch);
        let (from, upto) = (at(stretch.from), if is_last { ends } else { at(stretch.upto) });
        let rect = Rect { x: self.x(stretch.lane) - 4, y: from, w: 8, h: (upto - from).max(0) };
        PlacedPhase { rect, hue: stretch.phase.hue }
    }

    /// Places a short stub, pointing towards the receiver, for each message that never arrives. Stubs that
    /// start at the same point are fanned out so that they don't overlap.
    fn place_undelivered(&self, rows: &[PlacedRow], first: i32) -> Vec<Line> {
        let stubs = &self.drawing.undelivered;
        let line = |(at, stub): (usize, &super::UndeliveredMessage)| {
            let leave =
                stub.sent.checked_sub(1).and_then(|sent| rows.get(sent)).map_or(first, |row| row.send_y);
            let (from, to) = (self.x(stub.from), self.x(stub.to));
            let side = (to - from).signum();
            let beside = stubs.iter().take(at).filter(|other| {
                (other.from, other.sent) == (stub.from, stub.sent)
                    && (self.x(other.to) - from).signum() == side
            });
            let nth = i32::try_from(beside.count()).unwrap_or(0).min(6);
            Line { from: (from, leave), to: (from + side * (34 - nth * 4), leave + 2 + nth * 3) }
        };
        stubs.iter().enumerate().map(line).collect()
    }
}

/// The lane next to which a row's label goes, and whether it goes on the left. A message is labelled at its
/// receiver, on the side from which the arrow comes.
fn side(what: &RowKind) -> (usize, bool) {
    match what {
        RowKind::Message { from, to, .. } => (*to, from < to),
        RowKind::Local { lane, .. } => (*lane, false),
    }
}

/// The description of a row, in lines.
fn label(drawing: &Drawing, at: usize) -> Vec<String> {
    let Some(row) = drawing.rows.get(at) else { return Vec::new() };
    let mut lines: Vec<String> = match &row.kind {
        RowKind::Local { label, .. } => label.iter().flat_map(|part| wrapped(part, LABEL.0)).collect(),
        RowKind::Message { label, delivery, .. } => {
            let delay = drawing.delay(at).map_or_else(String::new, |delay| format!(" ({delay})"));
            match delivery {
                Delivery::Delivered => wrapped(&format!("{label}{delay}"), LABEL.0),
                Delivery::Duplicated => wrapped(&format!("{label}{delay} (a copy stays in flight)"), LABEL.0),
                Delivery::Lost => wrapped(&format!("lost: {label}"), LABEL.0),
            }
        }
    };
    if lines.len() > LABEL.1 {
        lines.truncate(LABEL.1);
        if let Some(last) = lines.last_mut() {
            *last = last.chars().take(LABEL.0 - 2).chain(" …".chars()).collect();
        }
    }
    lines
}

/// The number of a row, and its time, if there is one.
fn number(drawing: &Drawing, at: usize) -> Vec<String> {
    let time = drawing.rows.get(at).and_then(|row| row.at_ns).map(super::duration);
    let number = drawing.rows.get(at).map_or(0, |row| row.step).to_string();
    vec![time.map_or_else(|| number.clone(), |time| format!("{number}  {time}"))]
}

/// The label for a violated property.
pub(super) fn violation_label(name: &str) -> String {
    format!("violated: {name}")
}

fn widest(lines: &[String]) -> i32 {
    lines.iter().map(|line| text_width(line.chars().count())).max().unwrap_or(0)
}

/// Wraps `text` into lines of at most `chars` characters. Longer words are split.
fn wrapped(text: &str, chars: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    let mut add = |word: &[char]| {
        let Some(line) = lines.last_mut() else { return };
        let used = line.chars().count();
        if used == 0 {
            line.extend(word);
        } else if used + 1 + word.len() <= chars {
            line.push(' ');
            line.extend(word);
        } else {
            lines.push(word.iter().collect());
        }
    };
    for word in text.split_whitespace() {
        let word: Vec<char> = word.chars().collect();
        word.chunks(chars.max(1)).for_each(&mut add);
    }
    lines
}
