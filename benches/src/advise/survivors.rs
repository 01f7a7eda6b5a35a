//! Finds state that the application does not write during the observation, such as the sessions of yesterday's logins.
//!
//! Only an eviction shows that the application can do without a key. So if the present policy has spared one kind of keys
//! while it replaced the others, nothing shows that another policy may evict them. The names tell the kinds apart.

use std::collections::{BTreeSet, HashMap};

use anyhow::Result;
use dovetail_seam::eviction::Scope;

use super::cache::{Cache, KeySample, measure};
use crate::load::Client;

/// This many words at the beginning of a name make its kind.
const KIND_WORDS: usize = 3;
/// A kind is spared if it has lost at most this share of the keys that it would have lost like the others.
const SPARED_LOSS: f64 = 0.25;
/// If it would have lost fewer keys than this, that can be chance.
const FEWEST_EXPECTED: f64 = 8.0;

/// How many keys of a kind were sampled, and how many of them are gone.
#[derive(Clone, Copy, Debug, Default)]
struct Losses {
    keys: f64,
    gone: f64,
}

/// The share of the `sample` that is of a kind which the policy has spared since the sample was drawn.
pub(super) fn spared_share(client: &mut Client, cache: &Cache, sample: &KeySample) -> Result<f64> {
    let is_volatile = cache.scope() == Scope::Volatile;
    let mut kinds: HashMap<_, Losses> = HashMap::new();
    for (db, names) in &sample.names {
        let names = BTreeSet::from_iter(names);
        let asked = Vec::from_iter(names.iter().map(|name| (name.as_slice(), is_volatile)));
        let keys = names.iter().zip(measure(client, *db, &asked)?);
        for (name, key) in keys.filter(|(_, key)| !key.is_permanent()) {
            let kind = kinds.entry((db, kind_of(name))).or_default();
            kind.keys += 1.0;
            kind.gone += f64::from(key.bytes == 0);
        }
    }

    let keys: f64 = kinds.values().map(|kind| kind.keys).sum();
    let gone: f64 = kinds.values().map(|kind| kind.gone).sum();
    let is_spared = |kind: &&Losses| {
        let expected = kind.keys * (gone - kind.gone) / (keys - kind.keys).max(1.0);
        expected >= FEWEST_EXPECTED && kind.gone <= SPARED_LOSS * expected
    };
    let spared: f64 = kinds.values().filter(is_spared).map(|kind| kind.keys).sum();
    Ok(spared / keys.max(1.0))
}

/// The words of a name that are unlikely to be IDs: `app` and `session` in `app:7:session:ann`.
fn kind_of(name: &[u8]) -> Vec<&[u8]> {
    let mut words = name.split(|byte| !byte.is_ascii_alphanumeric());
    words.next_back();
    let is_text = |word: &&[u8]| !word.is_empty() && word.iter().all(u8::is_ascii_alphabetic);
    words.filter(is_text).take(KIND_WORDS).collect()
}

#[cfg(test)]
mod tests {
    use dovetail_server::TestServer;

    use super::*;

    #[test]
    fn kind_is_spared_if_only_the_others_are_replaced() {
        let server = TestServer::start().unwrap();
        let mut client = Client::connect(server.address()).unwrap();
        client.configure("maxmemory-policy", "allkeys-lfu").unwrap();
        client
            .repeat_command(300, "SET app:page:__key__ v", 0)
            .unwrap();
        client
            .repeat_command(100, "SET app:session:__key__ v", 0)
            .unwrap();

        let cache = Cache::inspect(&mut client, "test").unwrap();
        let sample = KeySample::draw(&mut client, &cache).unwrap();
        assert!(spared_share(&mut client, &cache, &sample).unwrap() < f64::EPSILON);

        client
            .repeat_command(200, "DEL app:page:__key__", 0)
            .unwrap();
        let share = spared_share(&mut client, &cache, &sample).unwrap();
        assert!((0.15..0.35).contains(&share), "{share}");

        client
            .repeat_command(50, "DEL app:session:__key__", 0)
            .unwrap();
        assert!(spared_share(&mut client, &cache, &sample).unwrap() < f64::EPSILON);
    }
}
