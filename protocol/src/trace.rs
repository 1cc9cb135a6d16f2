//! Trace propagation using the W3C Trace Context `traceparent` header.

use std::fmt;
use std::str::FromStr;

/// The header that carries a request's trace context.
pub const TRACEPARENT: &str = "traceparent";
/// A header with additional comma-separated trace contexts, for requests that batch several traces.
pub const MORE_TRACEPARENTS: &str = "platbook-traceparents";

/// One span of a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SpanContext {
    /// The nonzero trace ID.
    pub trace: u128,
    /// The nonzero span ID.
    pub span: u64,
}

/// A parsed `traceparent` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traceparent {
    /// The trace is sampled, and this span is the parent.
    Recorded(SpanContext),
    /// The caller decided not to sample the trace.
    Unrecorded,
}

/// An invalid `traceparent` header, which should be ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid traceparent")]
pub struct BadTraceparent;

impl FromStr for Traceparent {
    type Err = BadTraceparent;

    fn from_str(text: &str) -> Result<Traceparent, BadTraceparent> {
        let mut parts = text.trim().split('-');
        let mut digits = |count: usize| {
            let part = parts.next().filter(|part| part.len() == count)?;
            let is_hex = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            part.bytes().all(is_hex).then(|| u128::from_str_radix(part, 16).ok())?
        };
        let version = digits(2).filter(|version| *version != 0xff).ok_or(BadTraceparent)?;
        let trace = digits(32).filter(|trace| *trace != 0).ok_or(BadTraceparent)?;
        let span = digits(16).filter(|span| *span != 0).ok_or(BadTraceparent)? as u64;
        let flags = digits(2).ok_or(BadTraceparent)?;
        // Later versions may add parts.
        if version == 0 && parts.next().is_some() {
            return Err(BadTraceparent);
        }
        Ok(match flags & 1 {
            1 => Traceparent::Recorded(SpanContext { trace, span }),
            _ => Traceparent::Unrecorded,
        })
    }
}

/// Formats the `traceparent` header for a child request of this span.
impl fmt::Display for SpanContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-01", self.trace, self.span)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_standard_traceparents_are_accepted() {
        let good = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context =
            SpanContext { trace: 0x4bf92f3577b34da6a3ce929d0e0e4736, span: 0xf067aa0ba902b7 };
        assert_eq!(good.parse(), Ok(Traceparent::Recorded(context)));
        assert_eq!(context.to_string(), good);
        assert_eq!(good.replace("-01", "-00").parse(), Ok(Traceparent::Unrecorded));
        let later = format!("{}-more", good.replacen("00", "01", 1));
        assert_eq!(later.parse(), Ok(Traceparent::Recorded(context)));
        for bad in [
            String::new(),
            format!("{good}-more"),
            good.to_uppercase(),
            good.replacen("00", "ff", 1),
            good.replace("00f067aa0ba902b7", "0000000000000000"),
            good.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            good.replace("4bf", "+bf"),
        ] {
            assert_eq!(bad.parse::<Traceparent>(), Err(BadTraceparent), "{bad}");
        }
    }

    proptest! {
        #[test]
        fn contexts_round_trip_and_parsing_never_panics(
            trace in 1u128.., span in 1u64.., text in "[0-9a-f-]{0,60}|\\PC{0,60}",
        ) {
            let context = SpanContext { trace, span };
            prop_assert_eq!(context.to_string().parse(), Ok(Traceparent::Recorded(context)));
            let _ = text.parse::<Traceparent>();
        }
    }
}
