//! The three usual rate limiters. An operation is one check, and an item is the state of one user.

use anyhow::Result;

use super::batch::{Batch, Reply, command};
use super::data::{Data, START_MS};
use super::workload::{Definition, Workload, load_script};
use crate::load::Client;

pub(super) const COUNTER: Definition = Definition::of::<FixedWindow>("limit-counter", 200_000);
pub(super) const WINDOW: Definition = Definition::of::<SlidingWindow>("limit-window", 10_000);
pub(super) const TOKEN_BUCKET: Definition = Definition::of::<TokenBucket>("limit-lua", 100_000);

/// Long enough that no key expires during a benchmark.
const TTL_SECONDS: u32 = 86_400;

/// A counter with a TTL.
#[derive(Default)]
struct FixedWindow;

impl Workload for FixedWindow {
    fn write_item(&mut self, user: u32, _data: &mut Data, batch: &mut Batch) {
        let key = format!("limit:user:{user}");
        batch.push(command!["SET", key, 1, "EX", TTL_SECONDS], Reply::OK);
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("limit:user:{}", data.popular_item());
        batch.push_transaction(|batch| {
            batch.push(command!["INCR", key], Reply::IntegerIn(2..=i64::MAX));
            batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
        });
    }
}

/// A sorted set with the times of a user's recent requests. The clock advances by a millisecond with each check.
#[derive(Default)]
struct SlidingWindow;

/// The average number of a user's requests in the window.
const REQUESTS_PER_WINDOW: u32 = 20;

fn window_ms(data: &Data) -> u32 {
    data.items.saturating_mul(REQUESTS_PER_WINDOW)
}

impl Workload for SlidingWindow {
    fn write_item(&mut self, user: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("window:{user}");
        let mut add = vec!["ZADD".to_owned(), key.clone()];
        for _ in 0..REQUESTS_PER_WINDOW {
            let time = START_MS - u64::from(data.below(window_ms(data)));
            add.extend([time.to_string(), format!("{time}-{}", data.token(6))]);
        }
        batch.push_bytes(&add, Reply::Integer(REQUESTS_PER_WINDOW.into()));
        batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("window:{}", data.any_item());
        let now = START_MS + data.next_serial();
        let oldest = now - u64::from(window_ms(data));
        let request = format!("{now}-{}", data.token(6));

        batch.push_transaction(|batch| {
            let removed = Reply::IntegerIn(0..=i64::MAX);
            batch.push(command!["ZREMRANGEBYSCORE", key, 0, oldest], removed);
            batch.push(command!["ZADD", key, now, request], Reply::Integer(1));
            batch.push(command!["ZCARD", key], Reply::IntegerIn(1..=i64::MAX));
            batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
        });
    }
}

/// A hash that a script updates with three calls.
#[derive(Default)]
struct TokenBucket {
    sha: String,
}

const CAPACITY: i64 = 100;
const TOKENS_PER_SECOND: u32 = 3;

/// Refills the bucket, and takes a token if there is one. Returns 1 or 0 for the decision, and the tokens that are left.
const TAKE_TOKEN: &str = "
    local per_second, capacity, now = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
    local bucket = redis.call('HMGET', KEYS[1], 'tokens', 'at')
    local elapsed = math.max(0, now - (tonumber(bucket[2]) or now))
    local tokens = math.min(capacity, (tonumber(bucket[1]) or capacity) + elapsed * per_second / 1000)
    local taken = tokens >= 1 and 1 or 0
    redis.call('HSET', KEYS[1], 'tokens', tokens - taken, 'at', now)
    redis.call('EXPIRE', KEYS[1], 86400)
    return {taken, math.floor(tokens - taken)}";

impl Workload for TokenBucket {
    fn write_item(&mut self, user: u32, _data: &mut Data, batch: &mut Batch) {
        let key = format!("bucket:{user}");
        let fill = command!["HSET", key, "tokens", CAPACITY, "at", START_MS];
        batch.push(fill, Reply::Integer(2));
        batch.push(command!["EXPIRE", key, TTL_SECONDS], Reply::Integer(1));
    }

    fn prepare(&mut self, _data: &mut Data, client: &mut Client) -> Result<()> {
        self.sha = load_script(client, TAKE_TOKEN)?;
        Ok(())
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("bucket:{}", data.popular_item());
        let now = START_MS + data.next_serial();
        let decision = [0..=1, 0..=CAPACITY - 1].map(Reply::IntegerIn);
        batch.push(
            command![
                "EVALSHA",
                self.sha,
                1,
                key,
                TOKENS_PER_SECOND,
                CAPACITY,
                now
            ],
            Reply::Array(decision.into()),
        );
    }
}
