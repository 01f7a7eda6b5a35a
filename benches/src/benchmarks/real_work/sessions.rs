//! The state of a web application's users: sessions as JSON strings or as hashes, and carts that a script edits.

use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value as Json;

use super::batch::{Batch, Reply, command};
use super::data::{Data, Field, START_MS};
use super::workload::{Definition, Workload, load_script};
use crate::load::Client;

pub(super) const STRING: Definition = Definition::of::<StringSessions>("session", 30_000);
pub(super) const HASH: Definition = Definition::of::<HashSessions>("session-hash", 30_000);
pub(super) const CART: Definition = Definition::of::<Carts>("lua-json", 2_000);

const TTL_SECONDS: u32 = 86_400;

fn session_key(user: u32, data: &Data) -> String {
    format!("session:{}", data.id_of(user))
}

/// An operation is a page view. It reads a session, and renews its TTL. One view in ten saves the session instead.
#[derive(Default)]
struct StringSessions {
    values: Vec<Rc<str>>,
}

impl Workload for StringSessions {
    fn write_item(&mut self, user: u32, data: &mut Data, batch: &mut Batch) {
        let bytes = 300 + data.below(600) as usize;
        let value = data.document(user, bytes);
        let key = session_key(user, data);
        batch.push(command!["SET", key, value, "EX", TTL_SECONDS], Reply::OK);
        self.values.push(value.into());
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let user = data.popular_item();
        let key = session_key(user, data);
        let value = &self.values[user as usize];

        batch.push(command!["GET", key], Reply::Text(Rc::clone(value)));
        if data.one_in(10) {
            batch.push(command!["SET", key, value, "EX", TTL_SECONDS], Reply::OK);
        } else {
            batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
        }
    }
}

/// An operation is a page view. It reads all fields of a session, updates one, and renews the TTL.
#[derive(Default)]
struct HashSessions;

/// A profile, and a user agent. The user agent is longer than the default `hash-max-listpack-value`.
const FIELDS: u8 = 11;

impl Workload for HashSessions {
    fn write_item(&mut self, user: u32, data: &mut Data, batch: &mut Batch) {
        let key = session_key(user, data);
        let mut set = vec!["HSET".to_owned(), key.clone()];
        for (name, field) in data.profile(user) {
            let value = match field {
                Field::Number(number) => number.to_string(),
                Field::Text(text) => text,
            };
            set.extend([name.to_owned(), value]);
        }
        set.extend(["user_agent".to_owned(), data.user_agent()]);

        batch.push_bytes(&set, Reply::Integer(FIELDS.into()));
        batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = session_key(data.popular_item(), data);
        let now = START_MS / 1000 + data.next_serial();

        batch.push(
            command!["HGETALL", key],
            Reply::Texts(2 * usize::from(FIELDS)),
        );
        batch.push(
            command!["HSET", key, "last_seen_at", now],
            Reply::Integer(0),
        );
        batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
    }
}

/// An operation is a script that decodes a JSON string of 1 KB with `cjson`, changes a number, and stores the result.
#[derive(Default)]
struct Carts {
    sha: String,
    carts: Vec<Cart>,
}

struct Cart {
    original: String,
    /// How often the script has run for this cart.
    visits: u64,
}

/// [`Carts::verify`] reads this many carts back.
const VERIFIED_CARTS: usize = 100;

const COUNT_VISIT: &str = "
    local cart = cjson.decode(redis.call('GET', KEYS[1]))
    cart.visits = cart.visits + 1
    redis.call('SET', KEYS[1], cjson.encode(cart))
    return cart.visits";

impl Workload for Carts {
    fn write_item(&mut self, user: u32, data: &mut Data, batch: &mut Batch) {
        let original = data.document(user, 1_000);
        batch.push(command!["SET", format!("cart:{user}"), original], Reply::OK);
        self.carts.push(Cart {
            original,
            visits: 0,
        });
    }

    fn reports_memory(&self) -> bool {
        false
    }

    fn prepare(&mut self, _data: &mut Data, client: &mut Client) -> Result<()> {
        self.sha = load_script(client, COUNT_VISIT)?;
        Ok(())
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let user = data.any_item();
        self.carts[user as usize].visits += 1;
        let call = command!["EVALSHA", self.sha, 1, format!("cart:{user}")];
        batch.push(call, Reply::IntegerIn(1..=i64::MAX));
    }

    fn verify(&self, client: &mut Client) -> Result<()> {
        for (user, cart) in self.carts.iter().take(VERIFIED_CARTS).enumerate() {
            let mut expected: Json = serde_json::from_str(&cart.original)?;
            let at_start = expected["visits"]
                .as_u64()
                .context("a cart has no visits")?;
            expected["visits"] = (at_start + cart.visits).into();

            let stored = client.call(&["GET", &format!("cart:{user}")])?.text();
            let is_right = serde_json::from_str::<Json>(&stored).is_ok_and(|json| json == expected);
            ensure!(is_right, "the script stored {stored} instead of {expected}");
        }
        Ok(())
    }
}
