//! Generates the values of the workloads from a seed: text, tokens, user profiles and JSON documents.
//!
//! The values must not compress better than real ones. Tokens are therefore random, and text has a vocabulary of
//! thousands of words, whose frequencies follow Zipf's law.

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::parameters::rounded_down;

/// The time at which the applications' clocks start, in milliseconds since 1970.
pub(super) const START_MS: u64 = 1_790_000_000_000;

/// The number of different words. Each digit of a word's rank selects a syllable, so frequent words are short.
const VOCABULARY: f64 = 30_000.0;
const SYLLABLES: [&str; 32] = [
    "a", "the", "of", "in", "to", "re", "con", "er", "al", "ing", "de", "pro", "tion", "ly", "ex",
    "ment", "is", "com", "ter", "un", "ble", "sa", "ver", "mi", "por", "ous", "lo", "stra", "ck",
    "dy", "gu", "wh",
];

/// The size of the application, and the source of its random choices.
#[derive(Debug)]
pub(super) struct Data {
    pub(super) items: u32,
    pub(super) clients: u32,
    seed: u64,
    rng: SmallRng,
    serial: u64,
}

impl Data {
    pub(super) fn new(items: u32, clients: u32, seed: u64) -> Self {
        Self {
            items,
            clients,
            seed,
            rng: SmallRng::seed_from_u64(seed),
            serial: 0,
        }
    }

    /// Returns 1, 2, 3 and so on.
    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    pub(super) fn below(&mut self, end: u32) -> u32 {
        self.rng.random_range(0..end)
    }

    pub(super) fn one_in(&mut self, count: u32) -> bool {
        self.below(count) == 0
    }

    /// Chooses an item uniformly.
    pub(super) fn any_item(&mut self) -> u32 {
        self.below(self.items)
    }

    /// Chooses an item with a skew: an eighth of the items get half of the requests.
    pub(super) fn popular_item(&mut self) -> u32 {
        rounded_down(f64::from(self.items) * self.rng.random::<f64>().powi(3))
    }

    /// Chooses a number from `least` to `most` whose logarithm is uniform.
    pub(super) fn log_uniform(&mut self, least: f64, most: f64) -> usize {
        rounded_down(least * (most / least).powf(self.rng.random())) as usize
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.rng.random_range(0..choices.len())]
    }

    /// Random hexadecimal digits, at most 32.
    pub(super) fn token(&mut self, digits: usize) -> String {
        let bits = self.rng.random::<u128>() >> (128 - 4 * digits);
        format!("{bits:0digits$x}")
    }

    /// 32 hexadecimal digits that look random, but are always the same for an item.
    pub(super) fn id_of(&self, item: u32) -> String {
        let bits = xxh3_128_with_seed(&item.to_le_bytes(), self.seed);
        format!("{bits:032x}")
    }

    /// Exactly `bytes` of words and spaces.
    pub(super) fn text(&mut self, bytes: usize) -> String {
        let mut text = String::with_capacity(bytes + 16);
        while text.len() < bytes {
            let mut rank = self.log_uniform(1.0, VOCABULARY);
            while rank > 0 {
                text.push_str(SYLLABLES[rank % SYLLABLES.len()]);
                rank /= SYLLABLES.len();
            }
            text.push(' ');
        }
        text.truncate(bytes);
        text
    }

    /// The `User-Agent` of a browser: a little more than 100 bytes.
    pub(super) fn user_agent(&mut self) -> String {
        let system = self.pick(&[
            "Windows NT 10.0; Win64; x64",
            "Macintosh; Intel Mac OS X 10_15_7",
            "X11; Linux x86_64",
            "Linux; Android 10; K",
        ]);
        let version = 120 + self.below(30);
        format!(
            "Mozilla/5.0 ({system}) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/{version}.0.0.0 Safari/537.36"
        )
    }

    /// The ten fields that an application keeps about a user.
    pub(super) fn profile(&mut self, user: u32) -> [(&'static str, Field); 10] {
        let now = START_MS / 1000;
        let email = format!("{}@example.com", self.token(10));
        let locale = self.pick(&["en-US", "en-GB", "de-DE", "pt-BR"]).to_owned();
        let plan = self.pick(&["free", "team", "pro"]).to_owned();
        let created = now - u64::from(self.below(100_000_000));
        let last_seen = now - u64::from(self.below(1_000_000));
        [
            ("id", Field::Number(user.into())),
            ("name", Field::Text(self.text(14))),
            ("email", Field::Text(email)),
            ("created_at", Field::Number(created)),
            ("last_seen_at", Field::Number(last_seen)),
            ("locale", Field::Text(locale)),
            ("plan", Field::Text(plan)),
            ("csrf_token", Field::Text(self.token(32))),
            ("visits", Field::Number(self.below(900).into())),
            ("title", Field::Text(self.text(40))),
        ]
    }

    /// A JSON object with a profile of about 260 bytes, and as many ordered products as bring it closest to `bytes`.
    pub(super) fn document(&mut self, user: u32, bytes: usize) -> String {
        const PRODUCT_BYTES: usize = 86;

        let fields = self.profile(user).map(|(name, field)| match field {
            Field::Number(number) => format!(r#""{name}":{number}"#),
            Field::Text(text) => format!(r#""{name}":"{text}""#),
        });
        let fields = fields.join(",");

        let count = (bytes + PRODUCT_BYTES / 2).saturating_sub(fields.len()) / PRODUCT_BYTES;
        let products = Vec::from_iter((0..count).map(|_| self.product()));
        format!(r#"{{{fields},"items":[{}]}}"#, products.join(","))
    }

    fn product(&mut self) -> String {
        let sku = self.token(8);
        let name = self.text(30);
        let quantity = 1 + self.below(4);
        // No price is a whole number, which `cjson` would write back without its decimals.
        let (euros, cents) = (1 + self.below(99), 1 + self.below(99));
        format!(
            r#"{{"sku":"{sku}","name":"{name}","quantity":{quantity},"price":{euros}.{cents:02}}}"#
        )
    }
}

/// A value in a profile.
#[derive(Debug)]
pub(super) enum Field {
    Number(u64),
    Text(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_json_of_about_the_requested_size() {
        let mut data = Data::new(1, 1, 1);
        for bytes in [300, 1_000, 4_000] {
            let document = data.document(7, bytes);
            serde_json::from_str::<serde_json::Value>(&document).unwrap();
            assert!(document.len().abs_diff(bytes) < 70, "{document}");
        }
    }

    #[test]
    fn values_depend_only_on_the_seed() {
        let document = |seed| Data::new(1, 1, seed).document(7, 500);
        assert_eq!(document(1), document(1));
        assert_ne!(document(1), document(2));
    }
}
