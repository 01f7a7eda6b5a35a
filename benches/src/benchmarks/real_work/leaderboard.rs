//! The leaderboard of a game: one large sorted set.

use super::batch::{Batch, Reply, command};
use super::data::Data;
use super::workload::{Definition, Workload};

pub(super) const LEADERBOARD: Definition = Definition::of::<Leaderboard>("leaderboard", 200_000);

/// The number of players on a page of the board.
const PAGE: u32 = 10;

/// An operation is one request: it adds to a score, looks up a rank, or shows a page. An item is a player.
#[derive(Default)]
struct Leaderboard;

fn show_page(first_rank: u32, batch: &mut Batch) {
    let last_rank = first_rank + PAGE - 1;
    let range = command!["ZREVRANGE", "board", first_rank, last_rank, "WITHSCORES"];
    batch.push(range, Reply::Texts(2 * PAGE as usize));
}

impl Workload for Leaderboard {
    fn write_item(&mut self, item: u32, data: &mut Data, batch: &mut Batch) {
        let player = format!("player:{item}");
        let score = data.below(1_000_000);
        batch.push(command!["ZADD", "board", score, player], Reply::Integer(1));
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let player = format!("player:{}", data.any_item());
        match data.below(100) {
            0..50 => {
                let points = 1 + data.below(500);
                batch.push(command!["ZINCRBY", "board", points, player], Reply::AnyText);
            }
            50..80 => {
                let rank = Reply::IntegerIn(0..=i64::from(data.items) - 1);
                batch.push(command!["ZREVRANK", "board", player], rank);
            }
            80..90 => show_page(0, batch),
            _ => show_page(data.below(data.items - PAGE), batch),
        }
    }
}
