//! The estimates of a t-digest: quantiles, the cumulative distribution, ranks and trimmed means.
//!
//! A centroid of weight 1 is an exact value. Half of the values of any other centroid count as lying on each side of
//! its mean, spread evenly. The order of the operations is that of Redis, so that the results have the same bits.

use super::{Centroid, Digest};

/// The weight on each side of `centroid` that lies exactly at its mean: 0.5 if the centroid is a single value, else 0.
fn exact_half(centroid: Centroid) -> f64 {
    if centroid.weight == 1.0 { 0.5 } else { 0.0 }
}

/// Rounds a weight down to an integer.
#[expect(
    clippy::cast_possible_truncation,
    reason = "a weight has at most 53 bits"
)]
pub(super) fn whole(weight: f64) -> i64 {
    weight as i64
}

impl Digest {
    /// Estimates the value below which the fraction `q` of all values lies. NaN for an empty digest.
    pub(super) fn quantile(&self, q: f64) -> f64 {
        let (first, last) = match self.centroids[..] {
            [] => return f64::NAN,
            [only] => return only.mean,
            [first, .., last] => (first, last),
        };

        let total = self.weight;
        let rank = q * self.weight;
        // The tails lie between the minimum or maximum and the outermost centroid.
        if rank < 1.0 {
            return self.min;
        }
        if rank < first.weight / 2.0 {
            return self.min + (rank - 1.0) / (first.weight / 2.0 - 1.0) * (first.mean - self.min);
        }
        if rank > total - 1.0 {
            return self.max;
        }
        if last.weight > 2.0 && total - rank <= last.weight / 2.0 {
            let share = (total - rank - 1.0) / (last.weight / 2.0 - 1.0);
            return self.max - share * (self.max - last.mean);
        }

        // Otherwise the rank lies between the centres of two neighbouring centroids.
        let mut below = first.weight / 2.0;
        for pair in self.centroids.windows(2) {
            let left = pair[0];
            let right = pair[1];
            let step = (left.weight + right.weight) / 2.0;
            if below + step > rank {
                return between(left, right, rank - below, below + step - rank);
            }
            below += step;
        }
        self.max
    }

    /// Estimates the fraction of all values that lie below `value`. Equal values count half. NaN for an empty digest.
    pub(super) fn cdf(&self, value: f64) -> f64 {
        let min = self.min;
        let max = self.max;
        let total = self.weight;
        let (first, last) = match self.centroids[..] {
            [] => return f64::NAN,
            _ if value < min => return 0.0,
            _ if value > max => return 1.0,
            [_] if min == max => return 0.5,
            [_] => return (value - min) / (max - min),
            [first, .., last] => (first, last),
        };

        // The weight between the minimum or maximum `end` and `value`, which lies before the outermost centroid.
        let tail = |end: f64, outer: Centroid| {
            if value == end {
                0.5
            } else {
                1.0 + (value - end) / (outer.mean - end) * (outer.weight / 2.0 - 1.0)
            }
        };
        if value < first.mean {
            return tail(min, first) / total;
        }
        if value > last.mean {
            return 1.0 - tail(max, last) / total;
        }

        let mut below = 0.0;
        for (index, pair) in self.centroids.windows(2).enumerate() {
            let left = pair[0];
            let right = pair[1];
            if left.mean == value {
                let equal = self.centroids[index..].iter();
                let equal = equal.take_while(|centroid| centroid.mean == value);
                return (below + equal.map(|centroid| centroid.weight).sum::<f64>() / 2.0) / total;
            }
            if value < right.mean {
                // Interpolate between the two means. A centroid of one value has no spread, so
                // `exact_half` takes its half weight out of the interpolation.
                let spread =
                    (left.weight + right.weight) / 2.0 - exact_half(left) - exact_half(right);
                let mut part = spread * (value - left.mean) / (right.mean - left.mean);
                if !part.is_finite() {
                    // The means are so large that the formula has overflowed.
                    part = (value / 2.0 - left.mean / 2.0) / (right.mean / 2.0 - left.mean / 2.0);
                    part *= spread;
                }
                return (below + left.weight / 2.0 + exact_half(left) + part) / total;
            }
            below += left.weight;
        }
        1.0 - 0.5 / total
    }

    /// Estimates how many values lie below `value`: -1 below the minimum, -2 for an empty digest.
    pub(super) fn rank(&self, value: f64) -> i64 {
        match value {
            _ if self.centroids.is_empty() => -2,
            _ if value < self.min => -1,
            _ => whole((self.cdf(value) * self.weight - 0.5).ceil()),
        }
    }

    /// Estimates how many values lie above `value`: -1 above the maximum, -2 for an empty digest.
    pub(super) fn reverse_rank(&self, value: f64) -> i64 {
        match value {
            _ if self.centroids.is_empty() => -2,
            _ if value > self.max => -1,
            _ => whole(self.weight - (self.cdf(value) * self.weight).round()),
        }
    }

    /// Estimates the value that has `rank` values below it. Infinity if there are not so many.
    pub(super) fn by_rank(&self, rank: f64) -> f64 {
        match rank {
            _ if self.centroids.is_empty() => f64::NAN,
            _ if rank >= self.weight => f64::INFINITY,
            0.0 => self.min,
            _ => self.quantile(rank / self.weight),
        }
    }

    /// Estimates the value that has `rank` values above it. Minus infinity if there are not so many.
    pub(super) fn by_reverse_rank(&self, rank: f64) -> f64 {
        match rank {
            _ if self.centroids.is_empty() => f64::NAN,
            _ if rank >= self.weight => f64::NEG_INFINITY,
            0.0 => self.max,
            _ => self.quantile((self.weight - rank - 1.0) / self.weight),
        }
    }

    /// Estimates the mean of the values between the quantiles `low` and `high`. NaN for an empty digest.
    pub(super) fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        // Both products can round to the same whole number, but the range must have at least one value.
        let to = (self.weight * high).ceil().max(1.0);
        let from = (self.weight * low).floor().min(to - 1.0);

        let mean_with = |scale: f64| {
            let mut below = 0.0;
            let mut sum = 0.0;
            let mut count = 0.0;
            for centroid in &self.centroids {
                let above_from = centroid.weight - (from - below).max(0.0);
                let inside = above_from.min(to - below).max(0.0);
                sum += centroid.mean * scale * inside;
                count += inside;
                below += centroid.weight;
            }
            sum / count / scale
        };

        match mean_with(1.0) {
            mean if mean.is_finite() || self.centroids.is_empty() => mean,
            // The sum has overflowed. After this scaling it cannot, because the total weight is below 2^53.
            _ => mean_with(0.5_f64.powi(54)).clamp(self.min, self.max),
        }
    }
}

/// Estimates the value at a rank that is `from_left` above the middle of `left`, and `from_right` below that of `right`.
fn between(left: Centroid, right: Centroid, from_left: f64, from_right: f64) -> f64 {
    if from_left < exact_half(left) {
        return left.mean;
    }
    if from_right <= exact_half(right) {
        return right.mean;
    }
    let from_left = from_left - exact_half(left);
    let from_right = from_right - exact_half(right);
    let span = from_right + from_left;
    let mut value = (left.mean * from_right + right.mean * from_left) / span;
    if !value.is_finite() {
        // The means are so large that the formula has overflowed.
        value = left.mean * (from_right / span) + right.mean * (from_left / span);
    }
    value.clamp(left.mean, right.mean)
}
