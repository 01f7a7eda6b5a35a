//! The full distribution of a command's latencies, in HdrHistogram's own encoding.

use anyhow::{Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Deserializer, Serializer as _, V2DeflateSerializer};
use serde::{Deserialize, Serialize};

/// Latencies in nanoseconds, compressed in the format V2 and written in Base64. They stay encoded in memory too, where
/// they would take a hundred times as much.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct StoredHistogram(String);

impl StoredHistogram {
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let mut bytes = Vec::new();
        let written = V2DeflateSerializer::new().serialize(histogram, &mut bytes);
        written.expect("the counts fit into 63 bits, and memory can be written");
        Self(STANDARD.encode(bytes))
    }

    /// The text that HdrHistogram's libraries decode.
    pub(crate) fn encoded(&self) -> &str {
        &self.0
    }

    pub(crate) fn decoded(&self) -> Histogram<u64> {
        decode(&self.0).expect("the text was checked when it was read")
    }

    pub(super) fn add(&mut self, other: &Self) {
        let mut sum = self.decoded();
        sum.auto(true);
        sum += other.decoded();
        *self = Self::of(&sum);
    }
}

impl TryFrom<String> for StoredHistogram {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        decode(&text)?;
        Ok(Self(text))
    }
}

fn decode(text: &str) -> Result<Histogram<u64>> {
    /// More than any run can count, and so few that sums of histograms can still be encoded.
    const MOST_REQUESTS: u64 = 1 << 48;

    let bytes = STANDARD.decode(text)?;
    let histogram: Histogram<u64> = Deserializer::new()
        .deserialize(&mut bytes.as_slice())
        .map_err(|error| anyhow!("a histogram is damaged: {error}"))?;
    ensure!(
        histogram.len() <= MOST_REQUESTS,
        "a histogram has too many requests"
    );
    Ok(histogram)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::SmallRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::measure::Latencies;

    fn random_latencies(rng: &mut SmallRng) -> Latencies {
        let mut latencies = Latencies::default();
        for _ in 0..rng.random_range(1..200) {
            let nanos = rng.random_range(0..1 << 36) >> rng.random_range(0..30);
            latencies.record(Duration::from_nanos(nanos), rng.random_range(1..1000));
        }
        latencies
    }

    #[test]
    fn rounds_that_were_saved_add_up_to_all_their_latencies() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut all = Latencies::default();
        let mut stored = StoredHistogram::of(all.histogram());
        for _ in 0..5 {
            let round = random_latencies(&mut rng);
            let json = serde_json::to_string(&StoredHistogram::of(round.histogram())).unwrap();
            stored.add(&serde_json::from_str(&json).unwrap());
            all.add(&round);
            assert_eq!(&stored.decoded(), all.histogram());
        }
    }

    #[test]
    fn text_that_is_cut_off_is_refused() {
        let mut rng = SmallRng::seed_from_u64(2);
        let StoredHistogram(text) = StoredHistogram::of(random_latencies(&mut rng).histogram());
        for _ in 0..20 {
            let start = &text[..rng.random_range(0..text.len() / 2)];
            assert!(
                StoredHistogram::try_from(start.to_owned()).is_err(),
                "{start}"
            );
        }
    }
}
