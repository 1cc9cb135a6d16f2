//! Streaming compression of responses.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::params;

/// The gzip level. Higher levels cost more time than they save on a 1 Gbit/s link.
pub(super) const GZIP_LEVEL: u32 = 4;
/// zstd level.
const ZSTD_LEVEL: i32 = 1;

/// The content encoding of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Encoding {
    /// No compression.
    #[default]
    Identity,
    /// RFC 1952.
    Gzip,
    /// RFC 8878.
    Zstd,
}

impl Encoding {
    /// Selects the best encoding that `Accept-Encoding` allows, defaulting to no compression.
    pub(crate) fn negotiate(accept: Option<&str>) -> Encoding {
        // Prefer zstd at equal quality, because it is cheaper to produce from scratch.
        Encoding::best(accept, Encoding::Zstd)
    }

    /// Returns whether `Accept-Encoding` allows gzip and prefers no other encoding to it.
    pub(crate) fn is_gzip_among_best(accept: Option<&str>) -> bool {
        Encoding::best(accept, Encoding::Gzip) == Encoding::Gzip
    }

    fn best(accept: Option<&str>, at_equal_quality: Encoding) -> Encoding {
        let mut best = (0, Encoding::Identity);
        for part in accept.unwrap_or_default().split(',') {
            let mut parameters = part.split(';').map(str::trim);
            let name = parameters.next().unwrap_or_default();
            let thousandths = (params::quality(parameters) * 1_000.0) as u32;
            let encoding = match name.to_ascii_lowercase().as_str() {
                "zstd" => Encoding::Zstd,
                "gzip" | "x-gzip" => Encoding::Gzip,
                "identity" => Encoding::Identity,
                _ => continue,
            };
            // At equal quality, any compression is better than none.
            let rank =
                u32::from(encoding != Encoding::Identity) + u32::from(encoding == at_equal_quality);
            let offer = (thousandths * 3 + rank, encoding);
            if thousandths > 0 && offer.0 > best.0 {
                best = offer;
            }
        }
        best.1
    }

    /// The value of `Content-Encoding`, if one is needed.
    pub(crate) fn header(self) -> Option<&'static str> {
        match self {
            Encoding::Identity => None,
            Encoding::Gzip => Some("gzip"),
            Encoding::Zstd => Some("zstd"),
        }
    }
}

/// Compresses a stream of chunks.
pub(crate) enum Encoder {
    /// No compression.
    Identity,
    /// gzip.
    Gzip(Box<GzEncoder<Vec<u8>>>),
    /// zstd.
    Zstd(Box<zstd::stream::write::Encoder<'static, Vec<u8>>>),
}

impl Encoder {
    /// Starts a stream.
    pub(crate) fn try_new(encoding: Encoding) -> std::io::Result<Encoder> {
        Ok(match encoding {
            Encoding::Identity => Encoder::Identity,
            Encoding::Gzip => {
                let level = Compression::new(GZIP_LEVEL);
                Encoder::Gzip(Box::new(GzEncoder::new(Vec::new(), level)))
            }
            Encoding::Zstd => {
                let encoder = zstd::stream::write::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                Encoder::Zstd(Box::new(encoder))
            }
        })
    }

    /// Compresses a chunk. The output may lag behind the input by up to one window.
    pub(crate) fn encode(&mut self, chunk: Vec<u8>) -> std::io::Result<Vec<u8>> {
        match self {
            Encoder::Identity => Ok(chunk),
            Encoder::Gzip(encoder) => {
                encoder.write_all(&chunk)?;
                Ok(std::mem::take(encoder.get_mut()))
            }
            Encoder::Zstd(encoder) => {
                encoder.write_all(&chunk)?;
                Ok(std::mem::take(encoder.get_mut()))
            }
        }
    }

    /// Ends the stream and returns the remaining output.
    pub(crate) fn finish(self) -> std::io::Result<Vec<u8>> {
        match self {
            Encoder::Identity => Ok(Vec::new()),
            Encoder::Gzip(encoder) => encoder.finish(),
            Encoder::Zstd(encoder) => encoder.finish(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_client_decides_and_zstd_is_preferred() {
        let cases = [
            (None, Encoding::Identity),
            (Some(""), Encoding::Identity),
            (Some("gzip"), Encoding::Gzip),
            (Some("gzip, zstd"), Encoding::Zstd),
            (Some("gzip;q=1.0, zstd;q=0.5"), Encoding::Gzip),
            (Some("gzip;q=0, br"), Encoding::Identity),
            (Some("GZIP ; q=0.1"), Encoding::Gzip),
            (Some("zstd;q=x"), Encoding::Identity),
            (Some("gzip;Q=0"), Encoding::Identity),
            (Some("gzip;q=0.5, identity"), Encoding::Identity),
            (Some("identity, gzip"), Encoding::Gzip),
        ];
        for (accept, expected) in cases {
            assert_eq!(Encoding::negotiate(accept), expected, "{accept:?}");
        }
    }

    #[test]
    fn every_line_of_a_repeated_header_counts() {
        let name = http::header::ACCEPT_ENCODING;
        let mut headers = http::HeaderMap::new();
        headers.append(&name, "br".parse().unwrap());
        headers.append(&name, "gzip".parse().unwrap());
        let accept = params::list(&headers, &name).unwrap();
        assert_eq!(Encoding::negotiate(accept.as_deref()), Encoding::Gzip);
    }

    #[test]
    fn every_encoding_round_trips() {
        let chunks: Vec<Vec<u8>> = (0..50_u8).map(|i| vec![i; 10_000]).collect();
        for encoding in [Encoding::Identity, Encoding::Gzip, Encoding::Zstd] {
            let mut encoder = Encoder::try_new(encoding).unwrap();
            let mut coded = Vec::new();
            for chunk in chunks.clone() {
                coded.extend(encoder.encode(chunk).unwrap());
            }
            coded.extend(encoder.finish().unwrap());
            let mut plain = Vec::new();
            match encoding {
                Encoding::Identity => plain = coded,
                Encoding::Gzip => {
                    flate2::read::GzDecoder::new(&coded[..]).read_to_end(&mut plain).unwrap();
                }
                Encoding::Zstd => plain = zstd::decode_all(&coded[..]).unwrap(),
            }
            assert_eq!(plain, chunks.concat(), "{encoding:?}");
        }
    }
}
