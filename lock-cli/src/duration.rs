//! Durations on the command line.

use std::time::Duration;

pub(crate) use lock_any::duration::{parse, parse_seconds};
use lock_core::{Lease, Options};

/// Reads how long a store has to keep a lock without a renewal.
pub(crate) fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse(text)?;
    if ttl > Lease::MAX_TTL { Err("the maximum is 365 days; write a shorter time".to_owned()) } else { Ok(ttl) }
}

/// Reads a timeout, which must not be zero.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let limit = parse_ttl(text)?;
    if limit.is_zero() { Err("a timeout cannot be zero; write a longer one, such as 5s".to_owned()) } else { Ok(limit) }
}

/// Reads how long a lock may be held.
pub(crate) fn parse_max_hold(text: &str) -> Result<Duration, String> {
    let limit = parse(text)?;
    let least = Options::MIN_MAX_HOLD;
    if limit < least { Err(format!("that leaves no time to work; write {least:?} or more")) } else { Ok(limit) }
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
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::tests::seeded;

    const NUMBER: &str = r"(0|1|366|[0-9]{1,21}|18446744073709551615|1000000000|999999999)(\.[0-9]{0,21})?";
    const UNIT: &str = r#"(ns|ms|s|h|d|y|M|S|µs|["\r\u{feff}]|\PC|) ?"#;

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn the_parts_of_a_duration_add_up(
            hours in 0..9_000_u64, minutes in 0..99_u64, millis in 0..9_999_u64, gap in " ?"
        ) {
            let sum = Duration::from_secs(hours * 3_600 + minutes * 60) + Duration::from_millis(millis);
            prop_assert_eq!(parse(&format!("{gap}{hours}h{gap}{minutes}m{gap}{millis}ms")), Ok(sum));
        }

        #[test]
        fn a_duration_that_is_shown_can_be_typed(nanos: u64, shift in 0..64) {
            let duration = Duration::from_nanos(nanos >> shift);
            let typed = parse(&rounded(duration).to_string()).unwrap();
            let unit = Duration::from_millis(if duration.as_secs() == 0 { 1 } else { 1_000 });
            prop_assert!(typed <= duration && duration - typed < unit, "{typed:?} for {duration:?}");
        }

        #[test]
        fn any_text_is_a_limit_in_range_or_gets_advice(parts in vec((NUMBER, UNIT), 0..4)) {
            let text: String = parts.into_iter().flat_map(<[_; 2]>::from).collect();
            prop_assert!(parse_seconds(&text).is_ok() || parse(&text).is_err());
            match parse_timeout(&text) {
                Ok(limit) => prop_assert!(!limit.is_zero() && limit <= Lease::MAX_TTL),
                Err(message) => prop_assert!(message.contains("write "), "{message}"),
            }
        }
    }

    #[test]
    fn a_duration_needs_a_unit() {
        assert_eq!(parse("0s"), Ok(Duration::ZERO));
        assert_eq!(parse("30").unwrap_err(), "the unit is missing; write 30s for seconds");
        assert_eq!(parse_ttl("8760h"), Ok(Lease::MAX_TTL));
        assert!(parse_ttl("8761h").unwrap_err().contains("365 days"));
        let carry = "18446744073709551615s 1000000000ns";
        for text in [carry, "5s 0", "", " ", "-5s", "1.5.s", "s", "99999999999999999999s", "5 parsecs", "1e9s", "∞"] {
            assert!(parse(text).unwrap_err().starts_with("write a number with a unit"), "{text}");
        }
    }

    #[test]
    fn a_duration_may_be_pasted_and_in_upper_case_but_a_bare_m_is_ambiguous() {
        for text in ["90s\r", "\u{feff}90s", "\"90s\"", "90S", "1Min 30SEC", "1.5m"] {
            assert_eq!(parse(text), Ok(Duration::from_secs(90)), "{text:?}");
        }
        assert_eq!(parse("5MS"), Ok(Duration::from_millis(5)));
        assert_eq!(parse("1months"), Ok(Duration::from_secs(2_630_016)));
        for text in ["5M", "5 M", "1h30M", "1M30s", "'5M'"] {
            assert!(parse(text).unwrap_err().contains("write `m` for minutes, or `months`"), "{text}");
        }
        for (text, millis) in [("5", 5_000), (".5", 500), ("0.25", 250), ("0", 0), ("2m", 120_000)] {
            assert_eq!(parse_seconds(text), Ok(Duration::from_millis(millis)), "{text}");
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
