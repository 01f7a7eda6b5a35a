//! The vectors and queries of a measurement, generated or from files, and their ground truth by brute force.

use anyhow::{Result, ensure};
use dovetail_seam::index::Metric;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::file::VectorFile;
use super::{DATA, DIMENSION, DISTANCE, KEYS, QUERY_FILE};
use crate::parameters::{Scenario, choice};

/// The values of `data` that are no files.
pub(super) const GENERATED: [&str; 2] = ["clustered", "random"];
/// The number of vectors that a query asks for.
pub(super) const NEAREST: usize = 10;
/// The most queries of a measurement.
const QUERIES: usize = 1000;
/// Clustered vectors are one of this many random centres, plus noise of this strength.
const CENTRES: usize = 500;
const NOISE: f32 = 0.6;

choice! {
    /// The names are those of FT.CREATE.
    pub(super) enum Distance {
        Cosine = "cosine",
        L2 = "l2",
        InnerProduct = "ip",
    }
}

type Vectors = Vec<Vec<f32>>;

pub(super) struct Data {
    /// The vectors that are inserted. The name of each is its index here.
    pub(super) vectors: Vectors,
    /// The vectors whose neighbours are searched. They are not inserted.
    pub(super) queries: Vectors,
    pub(super) metric: Metric,
    /// For each query, the distance of the last of its true nearest neighbours.
    radii: Vec<f32>,
}

impl Data {
    /// Makes or reads the vectors that the parameters describe.
    pub(super) fn of(scenario: &Scenario, seed: u64) -> Result<Self> {
        let metric = match scenario.get(DISTANCE) {
            Distance::L2 => Metric::L2,
            Distance::InnerProduct => Metric::InnerProduct,
            Distance::Cosine => Metric::Cosine,
        };
        let mut rng = SmallRng::seed_from_u64(seed);
        let keys = scenario.get(KEYS) as usize;
        let mut vectors = if GENERATED.contains(&scenario.get(DATA)) {
            generate(scenario, metric, keys + QUERIES, &mut rng)?
        } else {
            read(scenario, metric, &mut rng)?
        };
        let queries = vectors.split_off(keys);
        Ok(Self::new(vectors, queries, metric))
    }

    fn new(vectors: Vectors, queries: Vectors, metric: Metric) -> Self {
        let radius = |query: &Vec<f32>| {
            let distances = vectors.iter().map(|vector| distance(metric, query, vector));
            let mut distances: Vec<f32> = distances.collect();
            let (_, last, _) = distances.select_nth_unstable_by(NEAREST - 1, f32::total_cmp);
            *last
        };
        Self {
            radii: queries.iter().map(radius).collect(),
            vectors,
            queries,
            metric,
        }
    }

    /// The share of the true nearest neighbours among the answers to all queries. Real data has duplicates, so a
    /// vector counts if it is as near as the last true neighbour.
    pub(super) fn recall(&self, answers: Vec<Vec<usize>>) -> f64 {
        let mut hits = 0;
        for ((mut found, query), &radius) in answers.into_iter().zip(&self.queries).zip(&self.radii)
        {
            // More answers than were asked for, or the same one twice, must not raise the recall.
            found.truncate(NEAREST);
            found.sort_unstable();
            found.dedup();
            let found = found.iter().filter_map(|&name| self.vectors.get(name));
            let distances = found.map(|vector| distance(self.metric, query, vector));
            hits += distances.filter(|&distance| distance <= radius).count();
        }
        hits as f64 / (NEAREST * self.queries.len()) as f64
    }
}

/// How many rows of a file are held out as queries, if these have no file of their own.
pub(super) fn held_out(file: &VectorFile) -> usize {
    QUERIES.min(file.rows / 10)
}

/// Reads `keys` vectors, and then the queries. Both are random samples, because a file may be sorted.
fn read(scenario: &Scenario, metric: Metric, rng: &mut SmallRng) -> Result<Vectors> {
    let mut draw = |file: &VectorFile, count: usize| -> Result<Vectors> {
        ensure!(count <= file.rows, "the file has become shorter");
        // Selection sampling reads the rows in the order of the file.
        let mut vectors = Vec::new();
        for row in 0..file.rows {
            if rng.random_range(row..file.rows) < row + count - vectors.len() {
                vectors.push(file.read(row, |vector| prepared(metric, vector))?);
            }
        }
        vectors.shuffle(rng);
        Ok(vectors)
    };

    let keys = scenario.get(KEYS) as usize;
    let file = VectorFile::open(scenario.get(DATA))?;
    let Some(path) = scenario.get(QUERY_FILE) else {
        return draw(&file, keys + held_out(&file));
    };

    let queries = VectorFile::open(path)?;
    let (of_queries, of_data) = (queries.dimension(), file.dimension());
    ensure!(
        of_queries == of_data,
        "the queries have {of_queries} dimensions, and the data {of_data}"
    );
    let mut vectors = draw(&file, keys)?;
    vectors.extend(draw(&queries, QUERIES.min(queries.rows))?);
    Ok(vectors)
}

/// Generates `count` vectors: noise around random centres, or around the origin for `data=random`.
fn generate(
    scenario: &Scenario,
    metric: Metric,
    count: usize,
    rng: &mut SmallRng,
) -> Result<Vectors> {
    let dimension = scenario.get(DIMENSION);
    // The sum of twelve uniform numbers is nearly normal.
    let normal = |rng: &mut SmallRng| (0..12).map(|_| rng.random::<f32>()).sum::<f32>() - 6.0;
    let centres: Vec<f32> = match scenario.get(DATA) {
        "random" => vec![0.0; CENTRES * dimension],
        _ => (0..CENTRES * dimension).map(|_| normal(rng)).collect(),
    };

    let vector = |_| {
        let centre = &centres[rng.random_range(0..CENTRES) * dimension..][..dimension];
        let noisy = centre
            .iter()
            .map(|component| component + NOISE * normal(rng));
        prepared(metric, noisy.collect())
    };
    (0..count).map(vector).collect()
}

/// Checks a vector. For the cosine it is scaled to length 1, which does not change its neighbours.
fn prepared(metric: Metric, mut vector: Vec<f32>) -> Result<Vec<f32>> {
    let length = sum_of(&vector, &vector, |a, b| a * b).sqrt();
    ensure!(
        length.is_finite(),
        "a component is NaN, infinite or too large"
    );
    if metric == Metric::Cosine {
        ensure!(length > 0.0, "a vector of length 0 has no cosine");
        for component in &mut vector {
            *component /= length;
        }
    }
    Ok(vector)
}

/// A number that orders prepared vectors as the metric does.
fn distance(metric: Metric, left: &[f32], right: &[f32]) -> f32 {
    match metric {
        Metric::L2 => sum_of(left, right, |a, b| (a - b) * (a - b)),
        Metric::InnerProduct | Metric::Cosine => -sum_of(left, right, |a, b| a * b),
    }
}

/// The sum of `term` over all pairs of components. Four partial sums let the compiler use SIMD.
fn sum_of(left: &[f32], right: &[f32], term: impl Fn(f32, f32) -> f32) -> f32 {
    let mut sums = [0.0; 4];
    let (left, left_rest) = left.as_chunks::<4>();
    let (right, right_rest) = right.as_chunks::<4>();
    for (left, right) in left.iter().zip(right) {
        sums = std::array::from_fn(|lane| sums[lane] + term(left[lane], right[lane]));
    }
    let rest = left_rest.iter().zip(right_rest).map(|(&a, &b)| term(a, b));
    rest.chain(sums).sum()
}

/// A vector as clients send it.
pub(super) fn bytes_of(vector: &[f32]) -> Vec<u8> {
    vector
        .iter()
        .flat_map(|component| component.to_le_bytes())
        .collect()
}

#[cfg(test)]
mod tests {
    use dovetail_testkit::process::TempDir;

    use super::*;
    use crate::parameters::scenario;

    #[test]
    fn recall_counts_ties_but_no_repeated_surplus_or_unknown_answers() {
        // The vectors 9 and 10 are equal.
        let points = (0..10_u8).chain(9..20).map(|x| vec![x.into(), 0.0]);
        let data = Data::new(points.collect(), vec![vec![0.0, 0.0]], Metric::L2);
        let recall = |found: Vec<usize>| data.recall(vec![found]);
        assert_eq!(recall((0..9).chain([10]).collect()), 1.0);
        assert_eq!(recall(vec![0, 0, 11, 999]), 0.1);
        assert_eq!(recall((11..21).chain(0..10).collect()), 0.0);
    }

    #[test]
    fn queries_that_are_held_out_are_not_inserted() {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("a.bvecs");
        let rows = (0..200).flat_map(|x| [2, 0, 0, 0, x, 1]);
        std::fs::write(&path, rows.collect::<Vec<u8>>()).unwrap();
        let mut scenario = scenario("keys=180 metric=l2");
        let path = path.to_string_lossy().into_owned();
        scenario.0.push(("data".to_owned(), path));
        let data = Data::of(&scenario, 1).unwrap();
        assert_eq!([data.vectors.len(), data.queries.len()], [180, 20]);
        assert!(
            data.queries
                .iter()
                .all(|query| !data.vectors.contains(query))
        );
    }

    #[test]
    fn vectors_without_a_distance_are_refused() {
        assert!(prepared(Metric::L2, vec![f32::NAN, 1.0]).is_err());
        assert!(prepared(Metric::Cosine, vec![0.0, 0.0]).is_err());
        assert!(prepared(Metric::L2, vec![0.0, 0.0]).is_ok());
    }
}
