//! Durations in a URL and on the command line.

use std::time::Duration;

use crate::input;

/// Reads a duration with a unit, such as `30s` or `1h 30m`.
pub fn parse(text: &str) -> Result<Duration, String> {
    let text = input::clean(text);
    if is_number(text) {
        return Err(format!("the unit is missing; write {text}s for seconds"));
    }
    if text.split(|char: char| !char.is_alphabetic()).any(|unit| unit == "M") {
        return Err("`M` may mean minutes or months; write `m` for minutes, or `months`".to_owned());
    }
    sum_of_parts(&text.to_ascii_lowercase())
        .ok_or_else(|| "write a number with a unit, such as 500ms, 30s, 5m or 1h30m".to_owned())
}

/// Reads a duration in which a number without a unit means seconds, as for `flock`.
pub fn parse_seconds(text: &str) -> Result<Duration, String> {
    let text = input::clean(text);
    // `flock` also takes `.5`.
    if is_number(text) { parse(&format!("0{text}s")) } else { parse(text) }
}

fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') && text.parse::<f64>().is_ok()
}

/// Parses one part at a time, because humantime 2.4 panics if a carry from the nanoseconds overflows its own sum.
fn sum_of_parts(mut text: &str) -> Option<Duration> {
    let mut sum = Duration::ZERO;
    loop {
        let unit = text.find(char::is_alphabetic)?;
        let end = text[unit..].find(|next: char| next.is_ascii_digit()).map_or(text.len(), |length| unit + length);
        sum = sum.checked_add(humantime::parse_duration(&text[..end]).ok()?)?;
        text = &text[end..];
        if text.is_empty() {
            return Some(sum);
        }
    }
}
