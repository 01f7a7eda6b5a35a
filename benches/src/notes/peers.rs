//! Chooses the installed servers that run alongside Dovetail in a lesson, and names servers for the reader.

use crate::record::Row;
use crate::report::capital;
use crate::server::{Kind, System};

/// The other servers that a lesson runs, if they are installed. Each one makes the run longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Peers {
    /// The newest Redis, or else the newest other server.
    One,
    /// The newest version of each product.
    Newest,
    /// The newest version of each product, and also the oldest Redis.
    NewestAndOldest,
}

impl Peers {
    /// The names of the chosen ones among `servers`.
    pub(crate) fn among(self, servers: &[System]) -> Vec<String> {
        let peers = servers.iter().filter(|server| server.kind == Kind::Peer);
        let mut names: Vec<&str> = peers.map(|peer| peer.name.as_str()).collect();
        names.sort_by_key(|&name| (product(name) != "redis", product(name), version(name)));

        let products = names.chunk_by(|one, other| product(one) == product(other));
        let mut chosen: Vec<&str> = products.filter_map(<[_]>::last).copied().collect();
        match (self, names.first()) {
            (Self::One, _) => chosen.truncate(1),
            (Self::NewestAndOldest, Some(oldest)) if !chosen.contains(oldest) => {
                chosen.push(oldest);
            }
            _ => {}
        }
        chosen.into_iter().map(str::to_owned).collect()
    }
}

/// `redis` in `redis-7.0.15`.
fn product(name: &str) -> &str {
    name.split_once('-').map_or(name, |(product, _)| product)
}

/// `[7, 0, 15]` in `redis-7.0.15`.
fn version(name: &str) -> Vec<u32> {
    let numbers = name.split(['-', '.']).skip(1);
    numbers.map_while(|number| number.parse().ok()).collect()
}

/// The server of a row without its settings, such as `Dovetail` or `Redis 7.0`.
pub(crate) fn server_name(row: &Row) -> String {
    readable(&row.server, &row.kind)
}

/// Like [`server_name`], for a system.
pub(super) fn system_name(system: &System) -> String {
    readable(&system.server, &system.kind)
}

fn readable(name: &str, kind: &Kind) -> String {
    if *kind != Kind::Peer {
        return "Dovetail".to_owned();
    }
    match version(name)[..] {
        [major, minor, ..] => format!("{} {major}.{minor}", capital(product(name))),
        _ => name.to_owned(),
    }
}

/// Like [`server_name`], and for Dovetail with its value of the compared `setting`: `Dovetail, epoll`.
pub(super) fn backend_name(row: &Row, setting: &str) -> String {
    match row.settings.given(setting) {
        Some(backend) if row.kind != Kind::Peer => format!("Dovetail, {backend}"),
        _ => server_name(row),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::row::row;

    #[test]
    fn old_versions_run_only_where_a_lesson_asks_for_them() {
        let names = [
            "valkey-9.1.0",
            "redis-8.10.0",
            "redis-7.0.15",
            "redis-8.8.0",
        ];
        let servers = names.map(|name| System::new(name, Kind::Peer, []));
        assert_eq!(Peers::One.among(&servers), ["redis-8.10.0"]);
        let newest = ["redis-8.10.0", "valkey-9.1.0"];
        assert_eq!(Peers::Newest.among(&servers), newest);
        let all = ["redis-8.10.0", "valkey-9.1.0", "redis-7.0.15"];
        assert_eq!(Peers::NewestAndOldest.among(&servers), all);

        for peers in [Peers::One, Peers::Newest, Peers::NewestAndOldest] {
            assert_eq!(peers.among(&servers[..1]), ["valkey-9.1.0"]);
            assert!(peers.among(&[]).is_empty());
        }
    }

    #[test]
    fn servers_are_named_as_people_name_them() {
        let name = |system| backend_name(&row("", system, "", &[]), "poller");
        let names = ["redis-7.0.15 ack=wait", "redis-fork", "hz=5 poller=poll"].map(name);
        assert_eq!(names, ["Redis 7.0", "redis-fork", "Dovetail, poll"]);
    }
}
