//! Decides when to train a compression dictionary and whether to adopt it. Performs no I/O.
//!
//! The first dictionary is trained from the first listings. After that, the compression ratio is
//! measured over windows of input, and a trial starts if it has drifted since the last trial or if
//! there has been none in this process. A trial trains on most of its samples and is adopted only
//! if it clearly beats the current dictionary on the others.
//!
//! Dictionaries are never deleted. The window therefore doubles with each one, which bounds their
//! number even if a feed keeps alternating between shapes.

use platbook_protocol::frame::{
    Compressor, Dictionary, FrameError, is_enough_to_train, train_dictionary,
};

/// Larger listings are not sampled, because a few of them would dominate the dictionary.
const SAMPLE_BYTES_MAX: usize = 32 << 10;
/// The window while the first dictionary is in use.
const WINDOW_BYTES: u64 = 32 << 20;
const WINDOW_DOUBLINGS_MAX: u32 = 16;
/// The relative change of the compression ratio that starts a trial.
const DRIFT: f64 = 0.08;
/// The share by which a new dictionary must shrink frames.
const GAIN_MIN: f64 = 0.07;
/// A trial samples one in this many listings, so that a short burst does not dominate it.
const TRIAL_STRIDE: u64 = 4;
/// One in this many samples is used for evaluation instead of training.
const HELD_OUT: usize = 10;

pub(super) type Samples = Vec<Box<[u8]>>;

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Measuring,
    Sampling {
        samples: Samples,
        bytes: usize,
    },
    Training,
}

/// The training schedule of one router.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    phase: Phase,
    /// The dictionary that the measurements refer to.
    dictionary: u32,
    offered: u64,
    raw_bytes: u64,
    frame_bytes: u64,
    /// The compression ratio when the current dictionary was last confirmed or adopted.
    baseline: Option<f64>,
}

impl Schedule {
    /// Records a compressed listing. Returns samples once they suffice, after which the caller must
    /// train and call [`Schedule::on_trained`].
    pub(super) fn offer(
        &mut self,
        dictionary: u32,
        listing: &[u8],
        frame: usize,
    ) -> Option<Samples> {
        if dictionary != self.dictionary && !matches!(self.phase, Phase::Training) {
            *self = Schedule { dictionary, ..Schedule::default() };
        }
        self.offered += 1;
        match &mut self.phase {
            Phase::Measuring if dictionary == 0 => {
                self.phase = Phase::Sampling { samples: Vec::new(), bytes: 0 };
                return self.offer(dictionary, listing, frame);
            }
            Phase::Measuring => self.measure(listing.len(), frame),
            Phase::Sampling { samples, bytes } => {
                let is_sampled = dictionary == 0 || self.offered.is_multiple_of(TRIAL_STRIDE);
                if is_sampled && listing.len() <= SAMPLE_BYTES_MAX {
                    samples.push(listing.into());
                    *bytes += listing.len();
                }
                if is_enough_to_train(samples.len(), *bytes) {
                    let samples = std::mem::take(samples);
                    self.phase = Phase::Training;
                    return Some(samples);
                }
            }
            Phase::Training => {}
        }
        None
    }

    /// Resumes measuring. `ratio` is the trial's result for `dictionary`, or `None` if it failed.
    pub(super) fn on_trained(&mut self, dictionary: u32, ratio: Option<f64>) {
        *self = Schedule { dictionary, baseline: ratio, ..Schedule::default() };
    }

    fn measure(&mut self, raw_bytes: usize, frame_bytes: usize) {
        self.raw_bytes += raw_bytes as u64;
        self.frame_bytes += frame_bytes as u64;
        if self.raw_bytes < WINDOW_BYTES << (self.dictionary - 1).min(WINDOW_DOUBLINGS_MAX) {
            return;
        }
        let ratio = self.frame_bytes as f64 / self.raw_bytes as f64;
        (self.raw_bytes, self.frame_bytes) = (0, 0);
        if self.baseline.is_none_or(|baseline| (ratio / baseline - 1.0).abs() > DRIFT) {
            self.phase = Phase::Sampling { samples: Vec::new(), bytes: 0 };
        }
    }
}

/// The result of training.
#[derive(Debug)]
pub(super) struct Trial {
    /// The new dictionary, if it should replace the current one.
    pub(super) adopted: Option<Vec<u8>>,
    /// The compression ratio of the dictionary that should be used.
    pub(super) ratio: f64,
}

/// Trains a dictionary and compares it with `current`. This takes about a second of CPU time.
pub(super) fn trial(samples: &Samples, current: Option<&Dictionary>) -> Result<Trial, FrameError> {
    let part = |is_held_out: bool| -> Vec<&[u8]> {
        let is_in = |at: &usize| at.is_multiple_of(HELD_OUT) == is_held_out;
        (0..samples.len()).filter(is_in).map(|at| &samples[at][..]).collect()
    };
    let held_out = part(true);
    let ratio = |dictionary: Option<&Dictionary>| -> Result<f64, FrameError> {
        let mut compressor = Compressor::try_new(dictionary)?;
        let (mut raw_bytes, mut frame_bytes) = (0, 0);
        for listing in &held_out {
            raw_bytes += listing.len();
            frame_bytes += compressor.compress(listing)?.len();
        }
        Ok(frame_bytes as f64 / raw_bytes as f64)
    };
    let candidate = Dictionary::try_new(u32::MAX, train_dictionary(&part(false))?)?;
    let (before, after) = (ratio(current)?, ratio(Some(&candidate))?);
    Ok(match current.is_none() || after < before * (1.0 - GAIN_MIN) {
        true => Trial { adopted: Some(candidate.bytes().to_vec()), ratio: after },
        false => Trial { adopted: None, ratio: before },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many megabytes were offered until a trial started, up to 400.
    fn megabytes_until_trial(schedule: &mut Schedule, dictionary: u32, frame: usize) -> usize {
        let starts = |_: &usize| schedule.offer(dictionary, &[0; 10_000], frame).is_some();
        (1..40_000).find(starts).unwrap_or(40_000) / 100
    }

    #[test]
    fn trials_follow_drift_and_become_rarer_with_each_dictionary() {
        let mut schedule = Schedule::default();
        assert_eq!(megabytes_until_trial(&mut schedule, 0, 5_000), 10);
        schedule.on_trained(1, Some(0.2));
        assert_eq!(megabytes_until_trial(&mut schedule, 1, 2_100), 400, "a stable ratio");
        assert!(megabytes_until_trial(&mut schedule, 1, 4_000) < 110);
        assert_eq!(megabytes_until_trial(&mut schedule, 1, 4_000), 400, "one trial at a time");
        schedule.on_trained(1, Some(0.4));
        assert_eq!(megabytes_until_trial(&mut schedule, 1, 4_000), 400, "the trial found no gain");
        assert_eq!(megabytes_until_trial(&mut schedule, 3, 4_000), 134 + 40, "another router's");
    }

    #[test]
    fn a_dictionary_is_replaced_only_after_the_feed_changes_shape() {
        let feed = |shape: u64, first: u64| -> Samples {
            let field = |row: u64, column: u64| {
                let name = (shape * 99 + column).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                format!("\"{name:x}\":{},", row.wrapping_mul(name) >> 57)
            };
            let listing = |row| (0..40).map(|column| field(row, column)).collect::<String>();
            (first..first + 600).map(|row| listing(row).into_bytes().into()).collect()
        };
        let first = trial(&feed(1, 0), None).unwrap();
        let current = Dictionary::try_new(1, first.adopted.unwrap()).unwrap();
        assert!(trial(&feed(1, 7_000), Some(&current)).unwrap().adopted.is_none());
        let changed = trial(&feed(2, 0), Some(&current)).unwrap();
        assert!(
            changed.adopted.is_some() && changed.ratio < first.ratio * 1.1,
            "{}",
            changed.ratio
        );
    }
}
