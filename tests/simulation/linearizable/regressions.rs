//! Faults that random seeds have found.

use super::script::{await_reply, nominate, say, shard};
use crate::clusters::group::Group;
use dovetail_base::Micros;
use dovetail_tests::sim::cluster::{Cluster, CrashKind};

const SECOND: Micros = Micros::from_secs(1);

#[test]
fn replicaof_an_empty_server_does_not_give_up_the_data() {
    let cluster = &mut Cluster::new(0);
    let [primary, empty, other] = shard(cluster, &[]);
    assert_eq!(say(cluster, primary, "SET k v"), "+OK");
    cluster.kill(empty, CrashKind::Process);
    Group::command(cluster, primary, Some(empty));
    cluster.start(empty);
    Group::command(cluster, other, Some(empty));
    cluster.run_for(SECOND);
    nominate(cluster, empty, &[primary, other]);
    await_reply(cluster, empty, "GET k", "$1 v");
}
