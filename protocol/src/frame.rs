//! Frames, the compressed form of listing bodies. A body is compressed once when it enters the
//! system, and storage nodes treat it as opaque.
//!
//! ```text
//! [format u8 = 1][dictionary id u32 LE, 0 = none][raw length u32 LE][zstd frame]
//! ```
//! The zstd frame omits the content size and dictionary ID, which are in the header. It includes a
//! checksum, because the body is not examined again until it is decompressed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use zstd::zstd_safe::{CCtx, CParameter, DCtx, DDict, compress_bound, get_error_name};

use crate::LISTING_BYTES_MAX;

/// Size of the header that precedes the zstd frame.
pub const FRAME_HEAD_BYTES: usize = 9;
/// Size of a trained dictionary, in bytes.
pub const DICTIONARY_BYTES: usize = 64 << 10;
/// Minimum number of listings needed to train a dictionary.
pub const SAMPLES_MIN: usize = 1_000;
/// Minimum size of the training samples: 100 times the dictionary size, as zstd recommends.
pub const SAMPLE_BYTES_MIN: usize = 100 * DICTIONARY_BYTES;

const FORMAT_ZSTD: u8 = 1;
/// The fastest standard zstd level, since the dictionary provides most of the compression. Level 3
/// makes frames 5% smaller but takes 20% longer, which reduces write throughput by 10%.
const LEVEL: i32 = 1;
/// For inputs up to this size, zstd uses the dictionary's hash table in place. For larger inputs it
/// copies the table first.
const LOOKED_UP_BYTES_MAX: usize = 8 << 10;
/// The log2 size of the in-place hash table, with one slot per dictionary byte. The default of 13
/// indexes little of the dictionary, which makes frames 6% larger and is no faster. The default is
/// sufficient when the table is copied.
const LOOKED_UP_HASH_LOG: u32 = DICTIONARY_BYTES.ilog2();

/// An error from compression, decompression or dictionary loading.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame is shorter than its header.
    #[error("frame has {bytes} bytes, but its header requires {FRAME_HEAD_BYTES}")]
    Truncated {
        /// The actual size, in bytes.
        bytes: usize,
    },
    /// The frame format is not supported.
    #[error("frame has the unknown format {found}")]
    Format {
        /// The unsupported format.
        found: u8,
    },
    /// The uncompressed size exceeds the listing limit. This is checked before allocating.
    #[error("frame declares {bytes} uncompressed bytes, the limit is {LISTING_BYTES_MAX}")]
    TooLarge {
        /// The uncompressed size in the header, in bytes.
        bytes: usize,
    },
    /// The frame's dictionary is not loaded. Fetch it and retry.
    #[error("frame needs the dictionary {id}, which is not loaded")]
    MissingDictionary {
        /// The dictionary.
        id: u32,
    },
    /// Decompression failed or produced the wrong length.
    #[error("frame is corrupt: {reason}")]
    Damaged {
        /// A description of the corruption.
        reason: String,
    },
    /// zstd failed, for example because it could not allocate memory.
    #[error("compression failed: {reason}")]
    Zstd {
        /// The zstd error message.
        reason: &'static str,
    },
    /// The id 0 means "no dictionary".
    #[error("dictionary ID 0 is reserved")]
    DictionaryId,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHead {
    /// The dictionary that was used, 0 for none.
    pub dictionary: u32,
    /// The uncompressed size of the listing, in bytes.
    pub raw_bytes: u32,
}

impl FrameHead {
    /// Validates the header and returns it with the zstd frame.
    pub fn parse(frame: &[u8]) -> Result<(FrameHead, &[u8]), FrameError> {
        let Some((head, compressed)) = frame.split_first_chunk::<FRAME_HEAD_BYTES>() else {
            return Err(FrameError::Truncated { bytes: frame.len() });
        };
        let [format, d0, d1, d2, d3, r0, r1, r2, r3] = *head;
        if format != FORMAT_ZSTD {
            return Err(FrameError::Format { found: format });
        }
        let raw_bytes = u32::from_le_bytes([r0, r1, r2, r3]);
        if raw_bytes as usize > LISTING_BYTES_MAX {
            return Err(FrameError::TooLarge { bytes: raw_bytes as usize });
        }
        let dictionary = u32::from_le_bytes([d0, d1, d2, d3]);
        Ok((FrameHead { dictionary, raw_bytes }, compressed))
    }

    /// Returns the decompressed size of `frame`, or 0 if it is invalid. Repetitive text can expand
    /// by a factor of 1,000.
    pub fn raw_bytes_of(frame: &[u8]) -> usize {
        FrameHead::parse(frame).map_or(0, |(head, _)| head.raw_bytes as usize)
    }
}

/// One trained dictionary, prepared once and shared by all compressors and decompressors.
pub struct Dictionary {
    id: u32,
    bytes: Vec<u8>,
    fingerprint: u64,
    decoder: DDict<'static>,
}

impl Dictionary {
    /// Loads a dictionary under the nonzero `id` assigned by the system shard.
    pub fn try_new(id: u32, bytes: Vec<u8>) -> Result<Arc<Dictionary>, FrameError> {
        if id == 0 {
            return Err(FrameError::DictionaryId);
        }
        let decoder = DDict::try_create(&bytes)
            .ok_or(FrameError::Zstd { reason: "the dictionary cannot be prepared" })?;
        Ok(Arc::new(Dictionary { id, fingerprint: crate::slot::hash(&bytes), bytes, decoder }))
    }

    /// Its id, never 0.
    pub fn id(&self) -> u32 {
        self.id
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// Its bytes, as trained.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::fmt::Debug for Dictionary {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dictionary")
            .field("id", &self.id)
            .field("bytes", &self.bytes.len())
            .finish()
    }
}

/// Compresses listings into frames. It reuses zstd contexts of several hundred KiB, so keep one per
/// worker.
pub struct Compressor {
    small: CCtx<'static>,
    large: CCtx<'static>,
    /// Holds a worst-case result, so that each frame can be allocated at its real size.
    scratch: Vec<u8>,
    dictionary: u32,
}

impl Compressor {
    /// Creates a compressor with an optional dictionary.
    pub fn try_new(dictionary: Option<&Dictionary>) -> Result<Compressor, FrameError> {
        let mut small = context()?;
        let mut large = context()?;
        if let Some(dictionary) = dictionary {
            let slots = CParameter::HashLog(LOOKED_UP_HASH_LOG);
            small.set_parameter(slots).map_err(zstd_error)?;
            small.load_dictionary(&dictionary.bytes).map_err(zstd_error)?;
            large.load_dictionary(&dictionary.bytes).map_err(zstd_error)?;
        }
        Ok(Compressor {
            small,
            large,
            scratch: Vec::new(),
            dictionary: dictionary.map_or(0, |d| d.id),
        })
    }

    /// The dictionary in use, 0 for none.
    pub fn dictionary(&self) -> u32 {
        self.dictionary
    }

    /// Compresses one minified listing of at most 1 MiB into a frame.
    pub fn compress(&mut self, raw: &[u8]) -> Result<Vec<u8>, FrameError> {
        if raw.len() > LISTING_BYTES_MAX {
            return Err(FrameError::TooLarge { bytes: raw.len() });
        }
        self.scratch.clear();
        self.scratch.reserve_exact(compress_bound(raw.len()));
        let context = match raw.len() <= LOOKED_UP_BYTES_MAX {
            true => &mut self.small,
            false => &mut self.large,
        };
        context.compress2(&mut self.scratch, raw).map_err(zstd_error)?;
        let [dictionary, raw_bytes] = [self.dictionary, raw.len() as u32].map(u32::to_le_bytes);
        Ok([&[FORMAT_ZSTD][..], &dictionary, &raw_bytes, &self.scratch].concat())
    }
}

fn context() -> Result<CCtx<'static>, FrameError> {
    let mut context =
        CCtx::try_create().ok_or(FrameError::Zstd { reason: "cannot allocate a zstd context" })?;
    let parameters = [
        CParameter::CompressionLevel(LEVEL),
        CParameter::ContentSizeFlag(false),
        CParameter::DictIdFlag(false),
        CParameter::ChecksumFlag(true),
    ];
    for parameter in parameters {
        context.set_parameter(parameter).map_err(zstd_error)?;
    }
    Ok(context)
}

impl std::fmt::Debug for Compressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Compressor").field("dictionary", &self.dictionary).finish_non_exhaustive()
    }
}

thread_local! {
    /// Created on first use in each thread. A context takes several hundred KiB, and creating it is
    /// slower than decompressing a listing.
    static CONTEXT: RefCell<Option<DCtx<'static>>> = const { RefCell::new(None) };
}

/// Decompresses frames. It holds only references to dictionaries and is cheap to create.
#[derive(Clone, Default)]
pub struct Decompressor {
    dictionaries: BTreeMap<u32, Arc<Dictionary>>,
}

impl Decompressor {
    /// A decompressor without dictionaries.
    pub fn new() -> Decompressor {
        Decompressor::default()
    }

    /// Adds a dictionary. A known ID is ignored, because IDs are never reused.
    pub fn add(&mut self, dictionary: Arc<Dictionary>) {
        self.dictionaries.entry(dictionary.id).or_insert(dictionary);
    }

    /// Returns whether the dictionary is loaded. This is always true for ID 0.
    pub fn knows(&self, dictionary: u32) -> bool {
        dictionary == 0 || self.dictionaries.contains_key(&dictionary)
    }

    /// Appends the decompressed listing to `out`, which is unchanged on error.
    pub fn decompress_into(&self, frame: &[u8], out: &mut Vec<u8>) -> Result<(), FrameError> {
        let (head, compressed) = FrameHead::parse(frame)?;
        let dictionary = match head.dictionary {
            0 => None,
            id => Some(self.dictionaries.get(&id).ok_or(FrameError::MissingDictionary { id })?),
        };
        let start = out.len();
        out.resize(start + head.raw_bytes as usize, 0);
        let filled = fill(&mut out[start..], compressed, dictionary);
        if filled.is_err() {
            out.truncate(start);
        }
        filled
    }

    /// Returns the decompressed listing.
    pub fn decompress(&self, frame: &[u8]) -> Result<Vec<u8>, FrameError> {
        let mut raw = Vec::new();
        self.decompress_into(frame, &mut raw)?;
        Ok(raw)
    }
}

impl std::fmt::Debug for Decompressor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Decompressor")
            .field("dictionaries", &self.dictionaries.keys())
            .finish_non_exhaustive()
    }
}

/// Decompresses into `target`, which must be filled exactly.
fn fill(
    target: &mut [u8],
    compressed: &[u8],
    dictionary: Option<&Arc<Dictionary>>,
) -> Result<(), FrameError> {
    let written = CONTEXT.with_borrow_mut(|kept| {
        let no_memory = FrameError::Zstd { reason: "cannot allocate a zstd context" };
        let context = kept.take().or_else(DCtx::try_create).ok_or(no_memory)?;
        let context = kept.insert(context);
        Ok(match dictionary {
            None => context.decompress(target, compressed),
            Some(known) => context.decompress_using_ddict(target, compressed, &known.decoder),
        })
    })?;
    let reason = match written {
        Ok(bytes) if bytes == target.len() => return Ok(()),
        Ok(bytes) => format!("decompressed to {bytes} bytes, expected {}", target.len()),
        Err(code) => get_error_name(code).to_string(),
    };
    Err(FrameError::Damaged { reason })
}

fn zstd_error(code: usize) -> FrameError {
    FrameError::Zstd { reason: get_error_name(code) }
}

/// Returns whether the samples are sufficient to train a good dictionary.
pub fn is_enough_to_train(samples: usize, sample_bytes: usize) -> bool {
    samples >= SAMPLES_MIN && sample_bytes >= SAMPLE_BYTES_MIN
}

/// Trains a dictionary of at most [`DICTIONARY_BYTES`] from minified listings; takes seconds.
pub fn train_dictionary<S: AsRef<[u8]>>(samples: &[S]) -> Result<Vec<u8>, FrameError> {
    // `zstd::dict::from_samples` would join the samples byte by byte.
    let samples: Vec<&[u8]> = samples.iter().map(AsRef::as_ref).collect();
    let sizes: Vec<usize> = samples.iter().map(|sample| sample.len()).collect();
    zstd::dict::from_continuous(&samples.concat(), &sizes, DICTIONARY_BYTES)
        .map_err(|e| FrameError::Damaged { reason: format!("dictionary training failed: {e}") })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(i: usize) -> Vec<u8> {
        format!(
            r#"{{"ListingKey":"ACT{i}","City":"Seattle","ListPrice":{},"StandardStatus":"Active",
"PublicRemarks":"A home number {} with a view of lake {}","PostalCode":"981{:02}"}}"#,
            i * 977,
            i * 31 % 101,
            i * 7 % 13,
            i % 100
        )
        .into_bytes()
    }

    fn dictionary(id: u32) -> Arc<Dictionary> {
        // zstd accepts any bytes as a raw content dictionary, which avoids slow training.
        Dictionary::try_new(id, (0..20).flat_map(sample).collect()).expect("any bytes will do")
    }

    #[test]
    fn frames_match_the_stored_format() {
        let mut compressor = Compressor::try_new(None).unwrap();
        let frame = compressor.compress(b"{}").unwrap();
        #[rustfmt::skip]
        let golden = [
            1, 0, 0, 0, 0, 2, 0, 0, 0,
            0x28, 0xb5, 0x2f, 0xfd, 0x04, 0x00, 0x11, 0, 0, b'{', b'}', 0xd1, 0x94, 0xf2, 0x7a,
        ];
        assert_eq!(frame, golden, "{frame:x?}");
        let decompressor = Decompressor::new();
        assert_eq!(decompressor.decompress(&golden).unwrap(), b"{}");
    }

    #[test]
    fn a_frame_names_its_dictionary_and_needs_it() {
        let known = dictionary(7);
        let mut compressor = Compressor::try_new(Some(&known)).unwrap();
        let frame = compressor.compress(&sample(77)).unwrap();
        assert_eq!(FrameHead::parse(&frame).unwrap().0.dictionary, 7);
        let mut decompressor = Decompressor::new();
        let missing = Err(FrameError::MissingDictionary { id: 7 });
        assert_eq!(decompressor.decompress(&frame), missing);
        decompressor.add(known);
        assert_eq!(decompressor.decompress(&frame), Ok(sample(77)));
        let plain = Compressor::try_new(None).unwrap().compress(&sample(77)).unwrap();
        assert!(frame.len() * 2 < plain.len(), "{} against {}", frame.len(), plain.len());
        assert_eq!(decompressor.decompress(&plain), Ok(sample(77)));
    }

    /// If the hash table indexed only part of the dictionary, matches in the rest would be missed.
    #[test]
    fn small_listings_use_the_whole_dictionary() {
        let text =
            |seed: u32| format!("{:016x}", u64::from(seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let texts: Vec<String> = (0..DICTIONARY_BYTES as u32 / 16).map(text).collect();
        let known = Dictionary::try_new(7, texts.concat().into_bytes()).unwrap();
        let shared: String = texts.iter().step_by(20).map(|text| &text[..10]).collect();
        let mut compressor = Compressor::try_new(Some(&known)).unwrap();
        let frame = compressor.compress(shared.as_bytes()).unwrap();
        assert!(frame.len() * 3 < shared.len(), "{} of {} bytes", frame.len(), shared.len());
    }

    #[test]
    fn the_wrong_dictionary_is_noticed() {
        let mut compressor = Compressor::try_new(Some(&dictionary(7))).unwrap();
        let mut frame = compressor.compress(&sample(3)).unwrap();
        frame[1] = 8;
        let mut decompressor = Decompressor::new();
        let other: Vec<u8> = (500..520).flat_map(sample).collect();
        decompressor.add(Dictionary::try_new(8, other).unwrap());
        let found = decompressor.decompress(&frame);
        assert!(matches!(found, Err(FrameError::Damaged { .. })), "{found:?}");
    }

    #[test]
    fn a_trained_dictionary_helps_with_listings_that_it_never_saw() {
        let samples: Vec<Vec<u8>> = (0..3_000).map(sample).collect();
        let bytes = train_dictionary(&samples).unwrap();
        assert!(bytes.len() <= DICTIONARY_BYTES);
        let trained = Dictionary::try_new(1, bytes).unwrap();
        let with = Compressor::try_new(Some(&trained)).unwrap().compress(&sample(9_999));
        let without = Compressor::try_new(None).unwrap().compress(&sample(9_999));
        assert!(with.unwrap().len() * 2 < without.unwrap().len());
        assert!(!is_enough_to_train(3_000, samples.iter().map(Vec::len).sum()));
        assert!(is_enough_to_train(SAMPLES_MIN, SAMPLE_BYTES_MIN));
        assert!(train_dictionary(&[b"x"]).is_err());
    }

    #[test]
    fn oversized_frames_are_rejected_before_allocating() {
        let mut frame = Compressor::try_new(None).unwrap().compress(b"{}").unwrap();
        frame[5..9].copy_from_slice(&u32::MAX.to_le_bytes());
        let mut out = b"before".to_vec();
        let found = Decompressor::new().decompress_into(&frame, &mut out);
        assert_eq!(found, Err(FrameError::TooLarge { bytes: u32::MAX as usize }));
        assert_eq!(out, b"before");
        let large = vec![b' '; LISTING_BYTES_MAX + 1];
        assert!(Compressor::try_new(None).unwrap().compress(&large).is_err());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn frames_round_trip(
            raws in proptest::collection::vec(
                proptest::collection::vec(any::<u8>(), 0..12_000), 1..4),
            with_dictionary: bool,
        ) {
            let known = with_dictionary.then(|| dictionary(9));
            let mut compressor = Compressor::try_new(known.as_deref()).unwrap();
            let mut decompressor = Decompressor::new();
            if let Some(known) = known {
                decompressor.add(known);
            }
            let mut out = Vec::new();
            for raw in &raws {
                decompressor.decompress_into(&compressor.compress(raw).unwrap(), &mut out).unwrap();
            }
            prop_assert_eq!(out, raws.concat());
        }

        #[test]
        fn corrupt_and_truncated_frames_are_detected(bit in 0..9_999usize, cut in 0..999usize) {
            let mut compressor = Compressor::try_new(None).unwrap();
            let frame = compressor.compress(&sample(5)).unwrap();
            let decompressor = Decompressor::new();
            let mut flipped = frame.clone();
            let bit = bit % (frame.len() * 8);
            flipped[bit / 8] ^= 1 << (bit % 8);
            // Some bits of the zstd header have no effect, in which case the body must be intact.
            if let Ok(raw) = decompressor.decompress(&flipped) {
                prop_assert_eq!(raw, sample(5));
            }
            prop_assert!(decompressor.decompress(&frame[..cut % frame.len()]).is_err());
            prop_assert_eq!(decompressor.decompress(&frame), Ok(sample(5)));
        }

        #[test]
        fn decompression_never_panics(frame in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut decompressor = Decompressor::new();
            decompressor.add(dictionary(1));
            let mut frame = frame;
            if let Some(format) = frame.first_mut() {
                *format = FORMAT_ZSTD;
            }
            if frame.len() > 8 {
                frame[1..9].copy_from_slice(&[1, 0, 0, 0, 90, 0, 0, 0]);
            }
            prop_assert!(decompressor.decompress(&frame).is_err());
        }
    }
}
