//! Formats and parses RESO timestamps.

use jiff::Timestamp;

pub(crate) const DAY_MS: u64 = 86_400_000;

fn instant(ms: u64) -> Timestamp {
    Timestamp::from_millisecond(ms as i64).expect("generated times precede the year 9999")
}

/// Formats milliseconds since the Unix epoch as `2026-05-01T12:34:56.789Z`.
pub fn timestamp(ms: u64) -> String {
    format!("{:.3}", instant(ms))
}

/// Formats milliseconds since the Unix epoch as `2026-05-01`.
pub(crate) fn date(ms: u64) -> String {
    instant(ms).strftime("%F").to_string()
}

/// Parses the output of [`timestamp`] into milliseconds since the Unix epoch. Returns `None` for
/// other formats.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let ms = text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()?;
    (timestamp(ms) == text).then_some(ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip() {
        assert_eq!(timestamp(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(timestamp(951_782_399_999), "2000-02-28T23:59:59.999Z");
        assert_eq!(timestamp(951_782_400_000), "2000-02-29T00:00:00.000Z");
        assert_eq!(date(951_782_400_000), "2000-02-29");
        for step in 0..2000 {
            let ms = step * 1_234_567_891 + 17;
            assert_eq!(parse(&timestamp(ms)), Some(ms));
        }
        assert_eq!(parse("2026-05-01"), None);
    }
}
