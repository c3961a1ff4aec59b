//! Parsers for the times and sizes that people type, for clap's `value_parser`.

use std::time::Duration;

/// Parses a time with units, such as `500ms`, `1.5s`, `2 s` or `1s500ms`.
///
/// # Errors
/// The text is no such time. The message is meant to follow the name of the option.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|_| "give a time with a unit, such as 500ms, 1.5s or 2m".to_owned())
}

/// As [`parse_duration`], but a number without a unit means seconds.
///
/// # Errors
/// As `parse_duration`.
pub fn parse_seconds(text: &str) -> Result<Duration, String> {
    text.trim().parse().map(Duration::from_secs).or_else(|_| parse_duration(text))
}

/// Parses a number of bytes, such as `4096`, `10G` or `1.5 GiB`. As in Kubernetes, `k`, `M` and `G` are powers of
/// 1,000, and `Ki`, `Mi` and `Gi` are powers of 1,024.
///
/// # Errors
/// The text is no such size, or the size does not fit into `T`. The message is meant to follow the name of the
/// option.
pub fn parse_size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let too_large = || "it is too large: give a smaller size".to_owned();
    match parse_size::parse_size(text.trim()) {
        Ok(bytes) => bytes.try_into().map_err(|_| too_large()),
        Err(parse_size::Error::PosOverflow) => Err(too_large()),
        Err(_) => Err("give a number of bytes, or a size such as 64MiB or 10G".to_owned()),
    }
}
