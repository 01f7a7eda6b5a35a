//! The feeds of a social network: many sorted sets, which together exceed the CPU's caches.

use super::batch::{Batch, Reply, command};
use super::data::Data;
use super::workload::{Definition, Workload};

pub(super) const FEEDS: Definition = Definition::of::<Feeds>("feeds", 10_000);

/// The posts of a feed: too many for a listpack.
const POSTS: u32 = 200;

/// An operation is one request to any feed: it looks up a post, votes for one, or shows the top ten. An item is a feed.
#[derive(Default)]
struct Feeds;

impl Workload for Feeds {
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch) {
        let mut words = vec!["ZADD".to_owned(), format!("feed:{item}")];
        for post in 0..POSTS {
            words.extend([data.below(1_000_000).to_string(), format!("post:{post:08}")]);
        }
        batch.push_bytes(&words, Reply::Integer(POSTS.into()));
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let feed = format!("feed:{}", data.any_item());
        let post = format!("post:{:08}", data.below(POSTS));
        match data.below(3) {
            0 => batch.push(command!["ZSCORE", feed, post], Reply::AnyText),
            1 => batch.push(command!["ZINCRBY", feed, 5000, post], Reply::AnyText),
            _ => batch.push(command!["ZREVRANGE", feed, 0, 9], Reply::Texts(10)),
        }
    }
}
