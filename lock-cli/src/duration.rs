//! Durations on the command line.

use std::time::Duration;

use lock_core::Lease;

/// Reads a duration with a unit, such as `30s` or `1h 30m`.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!("the unit is missing; write {text}s for seconds"));
    }
    humantime::parse_duration(text)
        .map_err(|_| "write a number with a unit, such as 500ms, 30s, 5m or 1h30m".to_owned())
}

/// Reads how long a store has to keep a lock without a renewal.
pub(crate) fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse(text)?;
    if ttl > Lease::MAX_TTL { Err("the maximum is 365 days; write less".to_owned()) } else { Ok(ttl) }
}

/// Reads how long something may take.
pub(crate) fn parse_limit(text: &str) -> Result<Duration, String> {
    let limit = parse_ttl(text)?;
    if limit.is_zero() { Err("nothing takes no time; write more, such as 5s".to_owned()) } else { Ok(limit) }
}

/// Writes a duration for people: in milliseconds below a second, otherwise in seconds.
pub(crate) fn rounded(duration: Duration) -> humantime::FormattedDuration {
    let rounded = match duration.as_secs() {
        0 => Duration::from_millis(u64::from(duration.subsec_millis())),
        seconds => Duration::from_secs(seconds),
    };
    humantime::format_duration(rounded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit() {
        for (text, expected) in [
            ("30s", Duration::from_secs(30)),
            ("1h30m", Duration::from_secs(5_400)),
            ("1h 30m", Duration::from_secs(5_400)),
            ("250ms", Duration::from_millis(250)),
            ("0s", Duration::ZERO),
        ] {
            assert_eq!(parse(text), Ok(expected), "{text}");
        }
        assert_eq!(parse("30").unwrap_err(), "the unit is missing; write 30s for seconds");
        assert_eq!(parse_ttl("8760h"), Ok(Lease::MAX_TTL));
        assert!(parse_ttl("8761h").unwrap_err().contains("365 days"));
        for text in ["", " ", "-5s", "1.5.s", "s", "99999999999999999999s", "5 parsecs", "1e9s", "∞"] {
            assert!(parse(text).unwrap_err().starts_with("write a number with a unit"), "{text}");
        }
    }

    #[test]
    fn a_duration_is_written_without_needless_digits() {
        for (micros, expected) in [(0, "0s"), (900, "0s"), (1_500, "1ms"), (29_412_000, "29s"), (90_000_000, "1m 30s")]
        {
            assert_eq!(rounded(Duration::from_micros(micros)).to_string(), expected);
        }
    }
}
