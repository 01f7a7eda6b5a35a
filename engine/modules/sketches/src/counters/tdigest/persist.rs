//! The RDB encoding of a t-digest, which is that of Redis.
//!
//! Items: compression, minimum, maximum, capacity, the numbers of centroids and of buffered values, the number of
//! compressions, the weights of the centroids and of the buffer, then all means, then all weights. The buffered values
//! themselves are not saved.

use super::{Centroid, Digest, WEIGHT_MAX, sort};
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
};

const NAME: TypeName = TypeName::new("TDIS-TYPE");

pub(crate) static TYPE: ModuleType =
    ModuleType::new(NAME, 0..=0, |_, items| Ok(Box::new(Digest::load(items)?)));

/// Whether `number` is a whole number from `low` to `high`.
fn is_whole(number: f64, low: f64, high: f64) -> bool {
    (low..=high).contains(&number) && number.fract() == 0.0
}

impl Digest {
    /// Reads a digest from its RDB items, and checks that its numbers are consistent.
    pub(super) fn load(items: &mut ItemReader) -> Result<Self, Damaged> {
        let compression = items.double()?;
        if !is_whole(compression, 1.0, u32::MAX.into()) {
            return Err(Damaged("the compression is out of range"));
        }
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the range was checked"
        )]
        let mut digest = Self::new(compression as u32);

        let min = items.double()?;
        let max = items.double()?;
        let _capacity = items.unsigned()?;
        let len: usize = items.number()?;
        let buffered = items.unsigned()?;
        digest.compressions = items.unsigned()?;
        let _weights = (items.double()?, items.double()?);
        // Each centroid takes two items: its mean and its weight.
        if len > digest.capacity() || len > items.left() / 2 {
            return Err(Damaged("the number of centroids is wrong"));
        }

        let mut centroids = load_centroids(len, items)?;
        if centroids.is_empty() && buffered > 0 {
            // If a digest has just one value, Redis does not save it as a centroid. It equals the minimum.
            let mean = min;
            let weight = 1.0;
            centroids.push(Centroid { mean, weight });
        }
        if centroids.is_empty() {
            return Ok(digest);
        }

        if !(min.is_finite() && max.is_finite() && min <= max) {
            return Err(Damaged("the minimum or the maximum is wrong"));
        }
        for centroid in &mut centroids {
            // In Redis, the mean of huge values can overflow.
            let mean = if centroid.mean.is_nan() {
                min
            } else {
                centroid.mean
            };
            centroid.mean = mean.clamp(min, max);
            digest.weight += centroid.weight;
        }
        if digest.weight > WEIGHT_MAX {
            return Err(Damaged("the total weight is too large"));
        }

        sort(&mut centroids);
        Ok(Self {
            centroids,
            min,
            max,
            ..digest
        })
    }
}

/// Reads `len` means and as many weights. Leaves out centroids of weight 0, which Redis makes of a value that it lost.
fn load_centroids(len: usize, items: &mut ItemReader) -> Result<Vec<Centroid>, Damaged> {
    let mut centroids = Vec::with_capacity(len);
    for _ in 0..len {
        let mean = items.double()?;
        let weight = 0.0;
        centroids.push(Centroid { mean, weight });
    }
    for centroid in &mut centroids {
        centroid.weight = items.double()?;
        if !is_whole(centroid.weight, 0.0, WEIGHT_MAX) {
            return Err(Damaged("a weight is out of range"));
        }
    }
    centroids.retain(|centroid| centroid.weight > 0.0);
    Ok(centroids)
}

impl ModuleValue for Digest {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 0) }
    }

    /// The second number of a position counts the means and weights that have been written.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        let len = self.centroids.len();
        if from == Position::START {
            for number in [self.compression.into(), self.min, self.max] {
                out.double(number);
            }
            for number in [self.capacity() as u64, len as u64, 0, self.compressions] {
                out.unsigned(number);
            }
            out.double(self.weight);
            out.double(0.0);
        }

        for index in from.1..2 * len {
            if index > from.1 && out.is_full() {
                return Some(Position(0, index));
            }
            out.double(match index.checked_sub(len) {
                None => self.centroids[index].mean,
                Some(index) => self.centroids[index].weight,
            });
        }
        None
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}
