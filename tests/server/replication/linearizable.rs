//! `replication-mode quorum`: whoever is made the primary, and whatever restarts, no reply shows old data.

use crate::shard::{Shard, await_serving, await_value, ensure_same_digests, start_elsewhere};
use anyhow::{Result, ensure};
use dovetail_tests::durable::{copy_with, last_increment};
use dovetail_tests::process::TempDir;
use dovetail_tests::setup::Setup;
use dovetail_tests::{Launch, Node, one_poller, until};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;

one_poller! {
    commands_without_data_need_no_majority,
    a_deposed_primary_answers_no_read,
    a_nominee_that_is_behind_copies_the_writes_that_it_lacks,
    a_replica_answers_reads_only_if_old_data_are_accepted,
    a_client_that_quits_gets_its_replies,
    requests_before_psync_need_a_majority_too,
    migrate_sends_no_key_without_a_majority,
    a_primary_that_is_demoted_during_migrate_keeps_the_keys,
    a_nominee_evicts_no_keys,
    a_slow_command_does_not_use_up_the_time_of_the_replicas,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_server_that_restarts_from_an_older_snapshot_has_no_vote,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_majority_that_restarts_from_synced_aofs_serves_again,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    servers_that_may_have_lost_writes_wait_for_all_members,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_primary_that_has_lost_its_disk_gets_the_data_back,
    a_clean_restart_keeps_the_vote_and_a_later_crash_does_not,
    a_clean_shutdown_does_not_vouch_for_an_aof_that_was_truncated_afterwards,
    a_restored_copy_of_a_stopped_member_has_no_vote,
    a_member_that_cannot_read_how_far_it_had_synced_has_no_vote,
    a_new_replica_takes_the_place_of_a_lost_one,
    failover_swaps_the_roles_without_a_full_resync,
    an_operator_can_go_on_without_a_majority,
    a_replica_in_another_mode_does_not_count_and_is_reported,
    a_copy_of_the_file_with_the_vote_is_noticed,
    nothing_can_make_the_data_of_a_replica_differ,
}

const OK: &str = "+OK\r\n";
const BOB: &str = "$3\r\nbob\r\n";

fn start(launch: Launch) -> Result<Shard> {
    let shard = Shard::start(launch, "quorum")?;
    shard.servers[0].client()?.expect("SET owner ann", OK)?;
    Ok(shard)
}

/// Makes `primary` the primary of `replicas`, as Sentinel would.
fn nominate(primary: &Node, replicas: &[&Node]) -> Result<()> {
    primary.client()?.expect("REPLICAOF NO ONE", OK)?;
    replicas
        .iter()
        .try_for_each(|it| it.follow(primary.public_address()))
}

fn ensure_error(server: &Node, request: &str, beginning: &str) -> Result<()> {
    let reply = server.client()?.say(request)?.text();
    ensure!(reply.starts_with(beginning), "{request}: {reply}");
    Ok(())
}

/// Kills all servers, and starts them again with their files, each as a primary.
fn restart_all(mut shard: Shard) -> Result<Vec<Node>> {
    shard.servers.iter_mut().try_for_each(Node::crash)?;
    shard.servers.iter_mut().try_for_each(Node::restart)?;
    Ok(shard.servers)
}

/// Shuts a server down, and returns its files.
fn stop(mut server: Node) -> Result<TempDir> {
    server.stop()?;
    Ok(server.into_dir())
}

fn a_deposed_primary_answers_no_read(setup: &Setup) -> Result<()> {
    for lease in ["0", "300"] {
        let shard = start(setup.launch().option("quorum-lease-ms", lease))?;
        let [old, new, other] = [0, 1, 2].map(|at| &shard.servers[at]);
        let mut reader = old.client()?;
        reader.expect("GET owner", "$3\r\nann\r\n")?;
        shard.reach(&[false, false]);
        nominate(new, &[other])?;
        await_serving(new)?;
        new.client()?.expect("SET owner bob", OK)?;
        reader.send(&["GET", "owner"])?;
        old.follow(new.public_address())?;
        let reply = reader.read()?.text();
        ensure!(reply.starts_with("READONLY "), "lease {lease}: {reply}");
        let mut reader = old.client()?;
        for request in ["WATCH owner", "MULTI"] {
            reader.expect(request, OK)?;
        }
        let reply = reader.say("EXEC")?.text();
        ensure!(reply.starts_with("EXECABORT "), "{reply}");
        ensure_same_digests(&[new, old, other])?;
    }
    Ok(())
}

fn a_nominee_that_is_behind_copies_the_writes_that_it_lacks(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let [old, ahead, behind] = [0, 1, 2].map(|at| &shard.servers[at]);
    shard.reach(&[true, false]);
    old.client()?.expect("SET owner bob", OK)?;
    old.server()?.signal("KILL")?;
    nominate(behind, &[])?;
    ensure_error(behind, "GET owner", "READONLY No majority")?;
    ahead.follow(behind.public_address())?;
    await_serving(behind)?;
    behind.client()?.expect("GET owner", BOB)?;
    for server in [ahead, behind] {
        ensure!(server.info()?.number("sync_full")? == 0);
    }
    Ok(())
}

fn a_replica_answers_reads_only_if_old_data_are_accepted(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    shard.await_sync()?;
    let replica = &shard.servers[1];
    for read in ["GET owner", "DBSIZE", "EVAL_RO return(1) 0"] {
        ensure_error(replica, read, "READONLY This server is a replica")?;
    }
    let mut client = replica.client()?;
    client.expect("READONLY", OK)?;
    client.expect("STRLEN owner", ":3\r\n")?;
    client.expect("CONFIG SET quorum-replica-reads yes", OK)?;
    replica.client()?.expect("STRLEN owner", ":3\r\n")
}

fn a_client_that_quits_gets_its_replies(setup: &Setup) -> Result<()> {
    for lease in ["0", "10000"] {
        let shard = start(setup.launch().option("quorum-lease-ms", lease))?;
        for (request, reply) in [
            ("GET owner", "ann"),
            ("SET other 1", "OK"),
            ("PING", "PONG"),
        ] {
            let mut client = shard.servers[0].client()?;
            client.send_raw(format!("{request}\r\nQUIT\r\n").as_bytes())?;
            ensure!([client.read()?.text(), client.read()?.text()] == [reply, "OK"]);
            ensure!(client.read_to_close()?.is_empty());
        }
    }
    Ok(())
}

fn requests_before_psync_need_a_majority_too(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    shard.reach(&[false, false]);
    let mut client = shard.servers[0].client()?;
    client.send_raw(b"GET owner\r\nPSYNC ? -1\r\n")?;
    let mut ruler = shard.servers[0].client()?;
    shard.servers[0].await_field("connected_slaves", "3")?;
    ruler.expect("CONFIG SET repl-ack-timeout-ms 1", OK)?;
    let reply = client.read()?.text();
    ensure!(reply.starts_with("READONLY No majority"), "{reply}");
    Ok(())
}

fn migrate_sends_no_key_without_a_majority(setup: &Setup) -> Result<()> {
    let (shard, target) = (start(setup.launch())?, setup.start()?);
    let migrate = |timeout| format!("MIGRATE 127.0.0.1 {} owner 0 {timeout} COPY", target.port());
    let mut client = shard.servers[0].client()?;
    client.expect(&migrate(60_000), OK)?;
    target.client()?.expect("DEL owner", ":1\r\n")?;

    // No majority can confirm the first half of a transaction or a script.
    let refusal = "MIGRATE is not allowed in a transaction or a script";
    client.expect("MULTI", OK)?;
    ensure!(client.say(&migrate(60_000))?.text().contains(refusal));
    client.expect("DISCARD", OK)?;
    let script = "return redis.call('MIGRATE', '127.0.0.1', 1, 'owner', 0, 1)";
    ensure!(
        client
            .call(&["EVAL", script, "0"])?
            .text()
            .contains(refusal)
    );

    client.expect("CONFIG SET repl-ack-timeout-ms 1000", OK)?;
    shard.reach(&[false, false]);
    ensure_error(&shard.servers[0], &migrate(300), "READONLY No majority")?;
    target.client()?.expect("DBSIZE", ":0\r\n")
}

fn a_primary_that_is_demoted_during_migrate_keeps_the_keys(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let [old, new, other] = [0, 1, 2].map(|at| &shard.servers[at]);
    let target = TcpListener::bind("127.0.0.1:0")?;
    let port = target.local_addr()?.port();
    let mut client = old.client()?;
    client.expect("SET second 1", OK)?;
    client.send_raw(
        format!("MIGRATE 127.0.0.1 {port} \"\" 0 600000 KEYS owner second\r\n").as_bytes(),
    )?;
    // The target accepts SELECT and the first key, and then is silent.
    let (mut link, _) = target.accept()?;
    let mut received = Vec::new();
    while !received.windows(6).any(|it| it == b"second") {
        let mut byte = [0];
        link.read_exact(&mut byte)?;
        received.extend(byte);
    }
    link.write_all(b"+OK\r\n+OK\r\n")?;
    old.client()?.expect("PING", "+PONG\r\n")?;
    nominate(new, &[other, old])?;
    await_serving(new)?;
    ensure!(client.read()?.is_error());
    ensure_same_digests(&[new, old, other])
}

fn a_nominee_evicts_no_keys(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    shard.await_sync()?;
    nominate(&shard.servers[1], &[])?;
    let mut client = shard.servers[1].client()?;
    client.expect("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1", OK)?;
    client.expect("PING", "+PONG\r\n")?;
    ensure!(client.info()?.number("evicted_keys")? == 0);
    ensure!(client.info()?.number("quorum_has_vote")? == 0);
    Ok(())
}

fn a_slow_command_does_not_use_up_the_time_of_the_replicas(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let mut client = shard.servers[0].client()?;
    client.expect("CONFIG SET repl-ack-timeout-ms 1000", OK)?;
    // On a slow machine the replicas may really be late.
    until("a reply after a slow command", || {
        client.send_raw(b"DEBUG SLEEP 1.1\r\nGET owner\r\n")?;
        Ok((client.read_many(2)?[1].text() == "ann").then_some(()))
    })
}

fn a_server_that_restarts_from_an_older_snapshot_has_no_vote(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    shard.await_sync()?;
    let mut client = shard.servers[1].client()?;
    client.expect("SAVE", OK)?;
    client.expect("CONFIG SET appendonly yes appendfsync always", OK)?;
    shard.servers[1].await_field("quorum_durable", "1")?;
    let servers = restart_all(shard)?;
    let mut client = servers[1].client()?;
    ensure!(client.info()?.number("quorum_complete")? == 0);
    Ok(())
}

fn a_majority_that_restarts_from_synced_aofs_serves_again(setup: &Setup) -> Result<()> {
    for preamble in ["yes", "no"] {
        let launch = setup.launch().option("appendonly", "yes");
        let launch = launch.option("aof-use-rdb-preamble", preamble);
        let shard = start(launch.option("appendfsync", "always"))?;
        for server in shard.all() {
            server.await_field("quorum_durable", "1")?;
        }
        shard.reach(&[true, false]);
        shard.servers[0].client()?.expect("SET owner bob", OK)?;
        // Then the only marker is that of the base file.
        let mut ahead = shard.servers[1].client()?;
        let rewrites = ahead.info()?.number("aof_rewrites")?;
        ahead.say("BGREWRITEAOF")?;
        shard.servers[1].await_field("aof_rewrites", &(rewrites + 1).to_string())?;
        shard.servers[1].await_field("aof_rewrite_in_progress", "0")?;
        let servers = restart_all(shard)?;
        nominate(&servers[2], &[&servers[1]])?;
        await_serving(&servers[2])?;
        servers[2].client()?.expect("GET owner", BOB)?;
    }
    Ok(())
}

fn servers_that_may_have_lost_writes_wait_for_all_members(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch().option("appendonly", "yes"))?;
    for field in ["aof_rewrite_scheduled", "aof_rewrite_in_progress"] {
        for server in shard.all() {
            server.await_field(field, "0")?;
        }
    }
    shard.servers[0].client()?.expect("SET owner bob", OK)?;
    let servers = restart_all(shard)?;
    nominate(&servers[1], &[&servers[2]])?;
    servers[2].await_field("quorum_epoch", "2")?;
    ensure_error(&servers[1], "GET owner", "READONLY No majority")?;
    servers[0].follow(servers[1].public_address())?;
    await_serving(&servers[1])?;
    servers[1].await_log("A majority has confirmed this server")?;
    servers[1].client()?.expect("GET owner", BOB)
}

/// Starts a shard whose servers sync their AOFs once a second.
fn start_with_aofs(setup: &Setup) -> Result<Shard> {
    let shard = start(setup.launch().option("appendonly", "yes"))?;
    for server in shard.all() {
        server.await_field("aof_rewrite_scheduled", "0")?;
        server.await_field("aof_rewrite_in_progress", "0")?;
    }
    Ok(shard)
}

fn a_clean_restart_keeps_the_vote_and_a_later_crash_does_not(setup: &Setup) -> Result<()> {
    let mut shard = start_with_aofs(setup)?;
    drop(shard.servers.pop());
    shard.servers[0].client()?.expect("SET owner bob", OK)?;

    // Both remaining servers are needed for a majority. The last write of the primary is not confirmed yet.
    let replica = stop(shard.servers.remove(1))?;
    let mut primary = shard.servers.remove(0);
    let mut client = primary.client()?;
    client.send_raw(b"SET unconfirmed 1\r\nSHUTDOWN NOW\r\n")?;
    primary.await_stop()?;
    let primary = start_elsewhere(&shard.launch, primary.into_dir())?;
    let replica = start_elsewhere(&shard.launch, replica)?;
    replica.follow(primary.public_address())?;
    await_serving(&primary)?;
    primary.client()?.expect("GET owner", BOB)?;

    // The second start shows that a clean shutdown does not bring back a vote that was lost.
    for server in [primary, replica] {
        let crashed = start_elsewhere(&shard.launch, server.into_dir())?;
        ensure!(crashed.info()?.number("quorum_complete")? == 0);
        let stopped = start_elsewhere(&shard.launch, stop(crashed)?)?;
        ensure!(stopped.info()?.number("quorum_complete")? == 0);
    }
    Ok(())
}

fn a_clean_shutdown_does_not_vouch_for_an_aof_that_was_truncated_afterwards(
    setup: &Setup,
) -> Result<()> {
    let mut shard = start_with_aofs(setup)?;
    shard.servers[0].client()?.expect("SET owner cat", OK)?;
    let path = last_increment(shard.servers[0].dir())?;
    let older = std::fs::read(&path)?;
    shard.servers[0].client()?.expect("SET owner bob", OK)?;

    let dir = stop(shard.servers.remove(0))?;
    std::fs::write(&path, older)?;
    let server = start_elsewhere(&shard.launch, dir)?;
    server.await_log("The AOF has lost writes")?;
    ensure!(server.info()?.number("quorum_complete")? == 0);
    Ok(())
}

fn a_member_that_cannot_read_how_far_it_had_synced_has_no_vote(setup: &Setup) -> Result<()> {
    let mut shard = start_with_aofs(setup)?;
    shard.servers[0].client()?.expect("SET owner bob", OK)?;
    let dir = stop(shard.servers.remove(0))?;

    // Not even root can read a link to itself.
    let path = dir.path().join("quorum.conf.synced");
    std::fs::remove_file(&path)?;
    std::os::unix::fs::symlink(&path, &path)?;
    let server = start_elsewhere(&shard.launch, dir)?;
    server.await_log("Can't check whether the AOF has lost writes")?;
    ensure!(server.info()?.number("quorum_complete")? == 0);
    Ok(())
}

fn a_restored_copy_of_a_stopped_member_has_no_vote(setup: &Setup) -> Result<()> {
    let mut shard = start_with_aofs(setup)?;
    shard.servers[0].client()?.expect("SET owner bob", OK)?;
    let dir = stop(shard.servers.remove(0))?;
    let promise = std::fs::read(dir.path().join("quorum.conf"))?;
    let copy = copy_with(dir.path(), "quorum.conf", &promise)?;

    let original = start_elsewhere(&shard.launch, dir)?;
    ensure!(original.info()?.number("quorum_complete")? == 1);
    drop(original);

    // The original may have acknowledged writes that the copy lacks.
    let restored = start_elsewhere(&shard.launch, copy)?;
    restored.await_log("was copied or changed after the shutdown")?;
    ensure!(restored.info()?.number("quorum_complete")? == 0);
    Ok(())
}

fn a_primary_that_has_lost_its_disk_gets_the_data_back(setup: &Setup) -> Result<()> {
    let mut shard = start(setup.launch())?;
    shard.await_sync()?;
    shard.servers[0].client()?.expect("SET owner bob", OK)?;
    let primary = &mut shard.servers[0];
    primary.crash()?;
    std::fs::remove_dir_all(primary.dir())?;
    std::fs::create_dir(primary.dir())?;
    primary.restart()?;
    await_serving(&shard.servers[0])?;
    shard.servers[0].client()?.expect("GET owner", BOB)?;
    await_membership(&shard.servers[0], &shard.servers[0])
}

/// Waits until `server` is a member, and `witness` knows that the change is complete.
fn await_membership(server: &Node, witness: &Node) -> Result<()> {
    let id = server.info()?.text("quorum_id")?.to_owned();
    await_value(witness, "quorum_members", |members| {
        members.contains(&id) && !members.contains('>')
    })
}

fn a_new_replica_takes_the_place_of_a_lost_one(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let [old, kept, lost] = [0, 1, 2].map(|at| &shard.servers[at]);
    lost.server()?.signal("KILL")?;
    let new = Node::start(&shard.launch)?;
    new.follow(old.public_address())?;
    await_membership(&new, kept)?;
    old.client()?.expect("SET owner bob", OK)?;
    old.server()?.signal("KILL")?;
    nominate(&new, &[kept])?;
    await_serving(&new)?;
    new.client()?.expect("GET owner", BOB)
}

fn failover_swaps_the_roles_without_a_full_resync(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let [old, new, other] = [0, 1, 2].map(|at| &shard.servers[at]);
    let request = format!("FAILOVER TO 127.0.0.1 {}", new.port());
    old.client()?.expect(&request, OK)?;
    await_serving(new)?;
    new.client()?.expect("SET owner bob", OK)?;
    ensure_same_digests(&[new, old, other])?;
    ensure!(new.info()?.number("sync_full")? == 0);
    old.await_log("Alert (members-chained)")?;
    ensure_error(old, "GET owner", "READONLY ")
}

fn an_operator_can_go_on_without_a_majority(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    shard.await_sync()?;
    let last = &shard.servers[2];
    for lost in &shard.servers[..2] {
        lost.server()?.signal("KILL")?;
    }
    nominate(last, &[])?;
    let mut client = last.client()?;
    client.expect("CONFIG SET replication-mode async", OK)?;
    client.expect("SET owner bob", OK)?;
    let replicas = [Node::start(&shard.launch)?, Node::start(&shard.launch)?];
    nominate(last, &replicas.each_ref())?;
    client.expect("CONFIG SET replication-mode quorum", OK)?;
    await_serving(last)?;
    client.expect("GET owner", BOB)
}

fn a_replica_in_another_mode_does_not_count_and_is_reported(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let stranger = Node::start(&setup.launch())?;
    stranger.follow(shard.servers[0].public_address())?;
    stranger.await_field("master_link_status", "up")?;
    shard.servers[0].await_log("Alert (not-linearizable)")?;
    shard.reach(&[false, false]);
    let mut client = shard.servers[0].client()?;
    client.send(&["SET", "owner", "bob"])?;
    await_value(&stranger, "rdb_changes_since_last_save", |it| it != "0")?;
    let mut ruler = shard.servers[0].client()?;
    ruler.expect("CONFIG SET repl-ack-timeout-ms 1", OK)?;
    let reply = client.read()?.text();
    ensure!(
        reply.starts_with("UNCERTAIN ") || reply.starts_with("READONLY "),
        "{reply}"
    );
    Ok(())
}

fn a_copy_of_the_file_with_the_vote_is_noticed(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    let file = shard.servers[0].dir().join("quorum.conf");
    let dir = TempDir::new()?;
    std::fs::copy(file, dir.path().join("quorum.conf"))?;
    let clone = start_elsewhere(&shard.launch, dir)?;
    clone.follow(shard.servers[0].public_address())?;
    clone.await_log("MASTER has the same quorum ID")
}

fn nothing_can_make_the_data_of_a_replica_differ(setup: &Setup) -> Result<()> {
    let shard = start(setup.launch())?;
    for directive in ["replica-read-only", "replica-ignore-maxmemory"] {
        let request = format!("CONFIG SET {directive} no");
        ensure_error(&shard.servers[1], &request, "ERR CONFIG SET failed")?;
    }
    let mut client = shard.servers[0].client()?;
    for request in ["MULTI", "REPLICAOF 127.0.0.1 1", "SET owner bob"] {
        client.say(request)?;
    }
    let reply = client.say("EXEC")?.text();
    ensure!(reply.starts_with("EXECABORT "), "{reply}");
    client.expect("GET owner", "$3\r\nann\r\n")
}

fn commands_without_data_need_no_majority(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("replication-mode", "quorum");
    let server = launch.option("repl-ack-timeout-ms", "1000000000").start()?;
    let mut client = server.client()?;

    let refusal = client.say("SET k v")?.text();
    ensure!(refusal.starts_with("READONLY No majority"), "{refusal}");
    client.expect("PUBLISH news x", ":0\r\n")?;
    client.expect("PING", "+PONG\r\n")
}
