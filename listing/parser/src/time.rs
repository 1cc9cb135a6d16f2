//! Parses the timestamp formats that MLS providers use.

use super::calendar::{date_ms, time_ms};
use super::zone::Zone;
use platbook_protocol::TimeMs;

/// The last millisecond of the year 9999. Later timestamps are invalid.
const TIME_MS_MAX: u64 = 253_402_300_799_999;
/// Microsecond and nanosecond timestamps are accepted only from the year 2000 onwards.
const YEAR_2000_MS: u64 = 946_684_800_000;
const MINUTE_MS: i64 = 60_000;

/// A parsed timestamp that may lack a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrittenTime {
    /// The timestamp. A local time is interpreted as UTC.
    pub at: TimeMs,
    /// Whether this is a local time with no time zone.
    pub zoneless: bool,
}

impl WrittenTime {
    /// Interprets a local time in `zone`. Other timestamps are unchanged.
    pub fn in_zone(self, zone: Option<&Zone>) -> WrittenTime {
        match zone {
            Some(zone) if self.zoneless => WrittenTime { at: zone.utc(self.at), zoneless: false },
            Some(_) | None => self,
        }
    }
}

/// Parses any format that [`read_time`] accepts, assuming UTC if there is no time zone.
pub fn parse_time(text: &str) -> Option<TimeMs> {
    read_time(text).map(|time| time.at)
}

/// Parses a timestamp in one of these formats:
///
/// - ISO 8601, such as `2024-05-06` or `2024-05-06T07:08:09.123Z`. A space may replace the `T`, and
///   the offset may be `+02:00`, `+0200` or `+02`.
/// - US dates with the month first, such as `5/6/2024 7:08:09 PM`.
/// - Dates with month names, such as `Mon, 06 May 2024 07:08:09 GMT`.
/// - `/Date(1714979289123)/`.
/// - The numeric forms of [`read_number`].
///
/// The result is truncated to milliseconds. Returns `None` for other input and for times before
/// 1970.
pub fn read_time(text: &str) -> Option<WrittenTime> {
    let text = text.trim();
    if let Some(inside) = text.strip_prefix("/Date(").and_then(|text| text.strip_suffix(")/")) {
        // The number is in UTC. A trailing offset only indicates the writer's time zone.
        let digits = inside.find(['+', '-']).map_or(inside, |end| &inside[..end]);
        return digits.parse().ok().and_then(|ms| exactly(ms, false));
    }
    if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return read_number(text);
    }
    let mut words = TextCursor { rest: text };
    let date = words.date()?;
    let has_time = !words.rest.is_empty();
    let time = if has_time { words.time()? } else { 0 };
    let zone = if has_time { words.zone()? } else { None };
    if !words.rest.is_empty() {
        return None;
    }
    let ms = date + time - zone.unwrap_or(0) * MINUTE_MS;
    exactly(u64::try_from(ms).ok()?, zone.is_none())
}

/// Parses a compact date (`20240506`, `20240506070809`) or a Unix timestamp. The magnitude
/// determines whether the unit is seconds, milliseconds, microseconds or nanoseconds.
pub(super) fn read_number(number: &str) -> Option<WrittenTime> {
    if let Some(time) = compact(number) {
        return Some(time);
    }
    if let Ok(whole) = number.parse::<u64>() {
        return match whole {
            0..100_000_000 => None,
            100_000_000..100_000_000_000 => exactly(whole * 1_000, false),
            100_000_000_000..100_000_000_000_000 => exactly(whole, false),
            100_000_000_000_000..100_000_000_000_000_000 => since_2000(whole / 1_000),
            _ => since_2000(whole / 1_000_000),
        };
    }
    match number.parse::<f64>().ok()? {
        seconds @ 1e8..1e11 => exactly((seconds * 1e3) as u64, false),
        ms @ 1e11..1e14 => exactly(ms as u64, false),
        _ => None,
    }
}

/// Parses `yyyymmdd`, `yyyymmddhhmmss` or `yyyymmddhhmmssfff`. These are implausible as Unix
/// timestamps, so there is no ambiguity.
fn compact(digits: &str) -> Option<WrittenTime> {
    if !matches!(digits.len(), 8 | 14 | 17) || !digits.starts_with(['1', '2']) {
        return None;
    }
    let part = |from: usize, to: usize| digits.get(from..to)?.parse::<i64>().ok();
    let mut ms = date_ms(part(0, 4)?, part(4, 6)?, part(6, 8)?)?;
    if digits.len() > 8 {
        ms += time_ms(part(8, 10)?, part(10, 12)?, part(12, 14)?)?;
    }
    if digits.len() > 14 {
        ms += part(14, 17)?;
    }
    exactly(u64::try_from(ms).ok()?, true)
}

fn exactly(ms: u64, zoneless: bool) -> Option<WrittenTime> {
    (ms <= TIME_MS_MAX).then_some(WrittenTime { at: TimeMs(ms), zoneless })
}

fn since_2000(ms: u64) -> Option<WrittenTime> {
    exactly(ms, false).filter(|_| ms >= YEAR_2000_MS)
}

/// A cursor over the unparsed text.
struct TextCursor<'a> {
    rest: &'a str,
}

/// Time zone abbreviations used in the US, with their UTC offsets in minutes.
const ZONES: [(&str, i64); 13] = [
    ("UTC", 0),
    ("GMT", 0),
    ("Z", 0),
    ("EST", -300),
    ("EDT", -240),
    ("CST", -360),
    ("CDT", -300),
    ("MST", -420),
    ("MDT", -360),
    ("PST", -480),
    ("PDT", -420),
    ("AKST", -540),
    ("HST", -600),
];

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];

impl<'a> TextCursor<'a> {
    /// Parses a date to milliseconds since the Unix epoch.
    fn date(&mut self) -> Option<i64> {
        let name = self.word();
        if MONTHS.iter().any(|month| is_name(name, month)) {
            return self.date_by_name();
        }
        if !name.is_empty() {
            // Skip the name of a weekday.
            self.rest = self.rest[name.len()..].trim_start_matches([',', ' ', '.']);
            return if name.len() >= 3 { self.date_by_name() } else { None };
        }
        let before = self.rest;
        let (first, width) = self.number()?;
        match (width, self.take(&['-', '/'])) {
            (4, Some(between)) => {
                let (month, _) = self.number()?;
                self.take(&[between])?;
                let (day, _) = self.number()?;
                date_ms(first, month, day)
            }
            (1 | 2, Some('/')) => {
                let (day, _) = self.number()?;
                self.take(&['/'])?;
                let year = self.year()?;
                date_ms(year, first, day)
            }
            (8, None) if self.rest.starts_with(['T', 't']) => {
                compact(&before[..8]).map(|date| date.at.0 as i64)
            }
            (1 | 2, _) => {
                self.rest = before;
                self.date_by_name()
            }
            _ => None,
        }
    }

    /// `May 6, 2024`, `6 May 2024` or `06-May-2024`.
    fn date_by_name(&mut self) -> Option<i64> {
        let between = [' ', ',', '-', '.'];
        let mut day = self.number().map(|(day, _)| day);
        self.rest = self.rest.trim_start_matches(between);
        let name = self.word();
        let month = MONTHS.iter().position(|month| is_name(name, month))? as i64 + 1;
        self.rest = self.rest[name.len()..].trim_start_matches(between);
        if day.is_none() {
            day = Some(self.number()?.0);
            self.rest = self.rest.trim_start_matches(between);
        }
        let year = self.year()?;
        date_ms(year, month, day?)
    }

    /// Parses a four-digit year, or a two-digit year from 2000 onwards.
    fn year(&mut self) -> Option<i64> {
        match self.number()? {
            (year, 4) => Some(year),
            (year, 2) => Some(2_000 + year),
            _ => None,
        }
    }

    /// Parses the time of day that follows a date, in milliseconds.
    fn time(&mut self) -> Option<i64> {
        self.take(&['T', 't', ' ', ','])?;
        self.rest = self.rest.trim_start();
        let (mut hour, _) = self.number().filter(|(_, width)| *width <= 2)?;
        self.take(&[':'])?;
        let (minute, _) = self.number().filter(|(_, width)| *width == 2)?;
        let (mut second, mut ms) = (0, 0);
        if self.take(&[':']).is_some() {
            (second, _) = self.number().filter(|(_, width)| *width == 2)?;
            if self.take(&['.', ',']).is_some() {
                ms = self.fraction_ms()?;
            }
        }
        let half = self.rest.trim_start();
        for (names, later) in [(["am", "a.m."], 0), (["pm", "p.m."], 12)] {
            let name = names.iter().find(|name| {
                half.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name))
            });
            if let Some(name) = name {
                if !(1..=12).contains(&hour) {
                    return None;
                }
                hour = hour % 12 + later;
                self.rest = &half[name.len()..];
                break;
            }
        }
        Some(time_ms(hour, minute, second)? + ms)
    }

    fn fraction_ms(&mut self) -> Option<i64> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let ms = format!("{:0<3}", &self.rest[..digits])[..3].parse().ok();
        self.rest = &self.rest[digits..];
        ms.filter(|_| digits > 0)
    }

    /// Parses a UTC offset in minutes. Returns `Some(None)` if the text ends without a zone.
    fn zone(&mut self) -> Option<Option<i64>> {
        self.rest = self.rest.trim_start();
        if self.rest.is_empty() {
            return Some(None);
        }
        let name = self.word();
        if !name.is_empty() {
            let (_, minutes) = ZONES.iter().find(|(zone, _)| zone.eq_ignore_ascii_case(name))?;
            self.rest = &self.rest[name.len()..];
            return Some(Some(*minutes));
        }
        let sign = if self.take(&['+', '-'])? == '-' { -1 } else { 1 };
        let (hours, minutes) = match self.number()? {
            (hours, 2) if self.take(&[':']).is_none() => (hours, 0),
            (hours, 2) => (hours, self.number().filter(|(_, width)| *width == 2)?.0),
            (both, 4) => (both / 100, both % 100),
            _ => return None,
        };
        (hours <= 23 && minutes <= 59).then_some(Some(sign * (hours * 60 + minutes)))
    }

    /// Returns the leading letters without consuming them.
    fn word(&self) -> &'a str {
        let letters = self.rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        &self.rest[..letters]
    }

    /// Consumes a number and returns its value and digit count.
    fn number(&mut self) -> Option<(i64, usize)> {
        let digits = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let number = self.rest[..digits].parse().ok()?;
        self.rest = &self.rest[digits..];
        Some((number, digits))
    }

    fn take(&mut self, any_of: &[char]) -> Option<char> {
        let first = self.rest.chars().next().filter(|first| any_of.contains(first))?;
        self.rest = &self.rest[first.len_utf8()..];
        Some(first)
    }
}

/// Returns whether the first three letters of `name` match `month`.
fn is_name(name: &str, month: &str) -> bool {
    name.len() >= 3 && name[..3].eq_ignore_ascii_case(month)
}

#[cfg(test)]
mod tests;
