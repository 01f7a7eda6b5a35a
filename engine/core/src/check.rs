//! Asserts the invariants that must hold between two iterations. Each feature checks itself. Only tests call this.

use crate::server_state::ServerState;
use crate::{
    blocking, client, dispatch, expire, pubsub, replication, shutdown, tracking, transaction,
};
use dovetail_base::ids::LOADER;

/// Asserts all invariants except those of the stored keys and values. Cost: a pass over all connections and tables.
pub(crate) fn check_server(server: &ServerState) {
    client::check(server);
    pubsub::check(&server.pubsub, &server.clients);
    transaction::check(&server.clients);
    tracking::check(server);
    check_keys(server);
    blocking::check(server);
    dispatch::check(server);
    replication::check(server);
    expire::check(server);
    shutdown::check(server);

    server.eviction.check();
    server.scripts.check();
    server.stats.check();

    assert_eq!(
        server.stats.commands().len(),
        server.commands.len(),
        "the number of commands with statistics"
    );
    server.outbound.check();
    assert_eq!(
        server.clients.get(LOADER).is_some(),
        server.is_loading(),
        "whether there is a client for the commands of the AOF"
    );
}

/// Asserts that the databases know exactly the keys that clients watch or wait for.
fn check_keys(server: &ServerState) {
    // After a start from a checkpoint, the store has its values before their records are loaded.
    if !server.is_loading() {
        server.keyspace.check_tier();
    }
    let conns = server.clients.all();
    let watched = conns.flat_map(|conn| {
        conn.session()
            .transaction()
            .watched()
            .iter()
            .map(|key| (conn.id(), key))
    });
    server
        .keyspace
        .check(&watched.collect::<Vec<_>>(), &server.blocked.waiters());
}
