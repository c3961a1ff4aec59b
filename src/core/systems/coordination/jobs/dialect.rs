//! Translates cron expressions from other dialects into the strict syntax of the `croner` crate.
//!
//! Croner has options for these dialects. But a job stores only its expression, and runners of every release must read the same dates
//! from it. So the expression is rewritten before it is stored, and croner still parses and checks it.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::config::{ConfigError, require};

/// The maximum value of each field: second, minute, hour, day, month, weekday and year.
const HIGHEST: [i32; 7] = [59, 59, 23, 31, 12, 7, croner::YEAR_UPPER_LIMIT];
const DAY: usize = 3;
const WEEKDAY: usize = 5;
const YEAR: usize = 6;
/// Saturday in croner's numbering. It is the last day of the week in Quartz.
const SATURDAY: i32 = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Croner,
    Crontab,
    Quartz,
}

impl Dialect {
    pub(super) fn translate(self, expression: &str) -> Result<String, ConfigError> {
        let fields: Vec<&str> = expression.split_whitespace().collect();
        let first_position = match fields.len() {
            5 => 1,
            6 | 7 => 0,
            // Pass anything else through unchanged. It is a name such as `@daily`, or a mistake that croner
            // will report.
            _ => return Ok(expression.into()),
        };
        require!(
            self != Self::Quartz || first_position == 0,
            "cron",
            "is {expression:?}, but Quartz has six or seven fields: begin with the seconds"
        );

        let mut translated = Vec::new();
        let mut has_starred_day = false;
        for (field, (position, highest)) in
            fields.iter().zip(HIGHEST.into_iter().enumerate().skip(first_position))
        {
            has_starred_day |= matches!(position, DAY | WEEKDAY) && field.starts_with('*');
            translated.push(match (self, position) {
                (Self::Quartz, WEEKDAY) => close_steps(&from_quartz_weekdays(field)?, SATURDAY),
                // For `*/n` in the year field, Quartz counts from 1970 and croner from 0, so we spell out the
                // range.
                (Self::Quartz, YEAR) => {
                    close_steps(field, highest).replace("*/", &format!("1970-{highest}/"))
                }
                // In Debian's cron, if the day or the weekday starts with `*`, both must match. Croner
                // expresses that with a `+` before the weekday.
                (Self::Crontab, WEEKDAY) if has_starred_day => format!("+{}", close_steps(field, highest)),
                _ => close_steps(field, highest),
            });
        }
        // If no field has changed, keep the original text. Normalising its whitespace would make it differ
        // from a stored schedule, which would count as a change of that schedule.
        Ok(if translated == fields { expression.into() } else { translated.join(" ") })
    }
}

/// Gives each step an explicit range, as croner requires: `5/15` becomes `5-59/15`, and `/15` becomes `*/15`.
fn close_steps(field: &str, highest: i32) -> String {
    let close = |item: &str| match item.split_once('/') {
        Some(("", step)) => format!("*/{step}"),
        Some((start, step)) if !start.contains(['*', '?', '-']) => {
            format!("{start}-{highest}/{step}")
        }
        _ => item.into(),
    };
    field.split(',').map(close).collect::<Vec<_>>().join(",")
}

/// Converts Quartz's weekday numbers (Sunday is 1) to croner's (Sunday is 0). Numbers after `/` or `#` are
/// steps or ordinals, and stay as they are.
fn from_quartz_weekdays(field: &str) -> Result<String, ConfigError> {
    if field.eq_ignore_ascii_case("L") {
        return Ok(SATURDAY.to_string());
    }
    let mut translated = String::new();
    let mut is_weekday = true;
    for symbol in field.chars() {
        if matches!(symbol, ',' | '/' | '#') {
            is_weekday = symbol == ',';
        }
        let Some(number) = symbol.to_digit(10).filter(|_| is_weekday) else {
            translated.push(symbol);
            continue;
        };
        let is_one_digit = !translated.ends_with(|last: char| last.is_ascii_digit());
        require!(
            is_one_digit && (1..=7).contains(&number),
            "cron",
            "has the weekday {field:?}: use 1 for Sunday up to 7 for Saturday"
        );
        translated.extend(char::from_digit(number - 1, 10));
    }
    Ok(translated)
}
