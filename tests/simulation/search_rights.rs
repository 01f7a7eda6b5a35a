//! A query that runs in slices follows the present rules of its user.

use crate::recovery::server::{SimServer, at};
use dovetail_config::{Config, SavePoints};
use dovetail_tests::sim::SimDisk;

const NOW: u64 = 1_000_000;
const FILL: &str = "EVAL for\ti=1,6000\tdo\tredis.call('hset','doc:'..i,'n',i,'g',i)\tend 0";

fn send(server: &mut SimServer, conn: usize, line: &str) {
    let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    server.deliver(at(NOW), conn, &crate::request(&words));
}

/// Runs turns until `conn` gets a reply.
fn reply(server: &mut SimServer, conn: usize) -> String {
    let mut replies = (0..crate::ITERATIONS_MAX).flat_map(|_| server.tick(at(NOW)));
    let (_, reply) = replies.find(|it| it.0 == conn).expect("a reply");
    String::from_utf8_lossy(&reply).into_owned()
}

#[test]
fn a_query_ends_when_its_user_loses_the_right_to_the_documents() {
    let mut config = Config::default();
    config.process.dir = SimDisk::HOME.into();
    config.persistence.save = SavePoints(Vec::new());
    let server = &mut SimServer::begin(&SimDisk::new(1), config, 100, at(NOW));
    server.load(at(NOW));
    let [admin, client] = [(); 2].map(|()| server.connect(at(NOW)));
    let call = |server: &mut SimServer, conn, line| {
        send(server, conn, line);
        let reply = reply(server, conn);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    };
    call(
        server,
        admin,
        "FT.CREATE i PREFIX 1 doc: SCHEMA n NUMERIC g TAG v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
    );
    call(server, admin, FILL);
    call(server, admin, "ACL SETUSER u on nopass +@all");
    call(server, client, "AUTH u any");
    for query in [
        "FT.SEARCH i * LIMIT 0 6000",
        "FT.AGGREGATE i * LOAD 1 n",
        "FT.HYBRID i SEARCH * VSIM @v a",
        "FT.TAGVALS i g",
    ] {
        call(server, admin, "ACL SETUSER u ~doc:*");
        send(server, client, query);
        send(server, admin, "ACL SETUSER u resetkeys");
        let reply = reply(server, client);
        assert!(reply.starts_with("-NOPERM"), "{query}: {reply:.80}");
    }
}
