//! Writes a drawing as a Mermaid sequence diagram.

use std::fmt::Write as _;

use super::{Delivery, Drawing, LocalKind, RowKind};

impl Drawing {
    /// The drawing as a Mermaid `sequenceDiagram`. Mermaid's arrows are horizontal, so a message is shown where it
    /// arrives, with the time that it was in flight.
    #[must_use]
    pub fn mermaid(&self) -> String {
        // Writing to a string cannot fail.
        let mut text = format!("sequenceDiagram\n    %% {}\n", comment(&self.summary()));
        for (at, lane) in self.lanes.iter().enumerate() {
            let _ = writeln!(text, "    participant N{at} as {}", escaped(&lane.name));
        }
        self.write_phases(0, &mut text);
        for (at, row) in self.rows.iter().enumerate() {
            if self.cycle == Some(at) {
                let _ = writeln!(text, "    loop {}", escaped(super::cycle_label(true)));
            }
            let number = row.step;
            let _ = match &row.kind {
                RowKind::Message { from, to, label, delivery, .. } => {
                    let (arrow, remark) = match delivery {
                        Delivery::Delivered => ("->>", ""),
                        Delivery::Duplicated => ("-->>", ", a copy stays in flight"),
                        Delivery::Lost => ("-x", ", lost"),
                    };
                    let delay = self.delay(at).map_or_else(String::new, |delay| format!(" ({delay})"));
                    let label = escaped(&format!("{number}. {label}{delay}{remark}"));
                    writeln!(text, "    N{from}{arrow}N{to}: {label}")
                }
                RowKind::Local { lane, kind, label } => {
                    let label: Vec<String> = label.iter().map(|line| escaped(line)).collect();
                    let mark = if *kind == LocalKind::Crash { "#10007; " } else { "" };
                    writeln!(text, "    Note over N{lane}: {number}. {mark}{}", label.join("<br/>"))
                }
            };
            self.write_phases(at + 1, &mut text);
        }
        let last = self.lanes.len().saturating_sub(1);
        let over = if last == 0 { "N0".to_owned() } else { format!("N0,N{last}") };
        match self.cycle {
            Some(from) if from < self.rows.len() => text.push_str("    end\n"),
            Some(_) => {
                let _ = writeln!(text, "    Note over {over}: {}", escaped(super::cycle_label(false)));
            }
            None => {}
        }
        if let Some(property) = &self.violated {
            let violated = escaped(&super::layout::violation_label(property));
            let _ = writeln!(text, "    Note over {over}: {violated}");
        }
        for (at, lane) in self.lanes.iter().enumerate().filter(|(_, lane)| !lane.state.is_empty()) {
            let state: Vec<String> = lane.state.iter().map(|line| escaped(line)).collect();
            let _ = writeln!(text, "    Note over N{at}: {}", state.join("<br/>"));
        }
        text
    }

    /// Writes a note for each phase that begins after the first `from` rows.
    fn write_phases(&self, from: usize, text: &mut String) {
        for stretch in self.phases.iter().filter(|stretch| stretch.from == from) {
            let _ = writeln!(text, "    Note over N{}: {}", stretch.lane, escaped(&stretch.phase.label));
        }
    }
}

/// Escapes all characters that have a meaning in Mermaid.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            // In Mermaid, these characters end a statement, begin a comment or an entity, or are read as
            // markup. Write them as numeric entities.
            '#' | ';' | '%' | '<' | '>' | '&' | '{' | '}' | '"' | '\\' | '`' | '$' => {
                let _ = write!(out, "#{};", u32::from(c));
            }
            c if c.is_control() => out.push(' '),
            c => out.push(c),
        }
    }
    out
}

/// Makes `text` safe for a Mermaid comment. A line break would end the comment, and braces could turn it into
/// a directive.
fn comment(text: &str) -> String {
    text.chars().map(|c| if c.is_control() || matches!(c, '{' | '}') { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_are_escaped_for_mermaid() {
        assert_eq!(escaped("a;b#c -> <d>%%\n"), "a#59;b#35;c -#62; #60;d#62;#37;#37; ");
    }
}
