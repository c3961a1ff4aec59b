//! Translates the dialects of cron into croner's strict syntax.
//!
//! Croner has options for these dialects. But a job stores only its expression, and runners of every release must read the same dates
//! from it. So the expression is rewritten before it is stored, and croner still parses and checks it.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::config::{ConfigError, require};

/// The highest second, minute, hour, day, month, weekday and year.
const HIGHEST: [i32; 7] = [59, 59, 23, 31, 12, 7, croner::YEAR_UPPER_LIMIT];
const DAY: usize = 3;
const WEEKDAY: usize = 5;
const YEAR: usize = 6;
/// The last weekday of Quartz, as croner numbers it.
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
            // A name such as `@daily`, or a mistake that croner reports.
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
                // Quartz counts a step over all years from 1970, and croner from 0.
                (Self::Quartz, YEAR) => {
                    close_steps(field, highest).replace("*/", &format!("1970-{highest}/"))
                }
                // To croner, a plus means that the day and the weekday must both match.
                (Self::Crontab, WEEKDAY) if has_starred_day => format!("+{}", close_steps(field, highest)),
                _ => close_steps(field, highest),
            });
        }
        // Other spacing would count as a change of a stored schedule.
        Ok(if translated == fields { expression.into() } else { translated.join(" ") })
    }
}

/// Gives each step that begins at one value its end: `5/15` becomes `5-59/15`. One without a start covers the whole field.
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

/// Lowers each weekday by one. The numbers after `/` and `#` are no weekdays.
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
