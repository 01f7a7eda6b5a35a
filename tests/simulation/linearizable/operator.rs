//! What operators do to a shard: they found it from existing servers, restore it, change its members, and lose its DNS.

use crate::clusters::run_more;
use dovetail_base::Micros;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId, ServerProgram};
use dovetail_tests::sim::{SimDisk, SimDns};
use std::path::PathBuf;

const LOOK: Micros = Micros::from_millis(20);
const LIMIT: Micros = Micros::from_secs(15);
/// Members that could elect a primary would have done so after this time.
const ELECTION: Micros = Micros::from_secs(1);
const MEMBERS: &str = "quorum-members s0:6379 s1:6379 s2:6379";
const FOLLOW_FIRST: &str = "replicaof s0 6379";
const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
const CONFLICT: &str = "READONLY The members have different data";
const TOO_FEW_STAY: &str = "must be a majority before and after the change";

/// Servers with the host names `s0`, `s1` and so on.
struct Site<'a> {
    cluster: &'a mut Cluster,
    dns: SimDns,
    servers: Vec<(NodeId, SimDisk)>,
}

fn with_site(test: impl Fn(&mut Site<'_>)) {
    run_more(2, 20, &|cluster| {
        test(&mut Site {
            cluster,
            dns: SimDns::default(),
            servers: Vec::new(),
        });
        Ok(())
    });
}

fn path(name: &str) -> PathBuf {
    [SimDisk::HOME, name].iter().collect()
}

fn config(line: &str) -> String {
    let common = "protected-mode no\nsave \"\"\ndatabases 1\nappendonly yes\nappendfsync always\n\
                  repl-diskless-sync-delay 0";
    format!("{common}\n{line}\n")
}

fn list_of(members: &[usize]) -> String {
    let addresses: Vec<_> = members.iter().map(|it| format!("s{it}:6379")).collect();
    addresses.join(" ")
}

impl Site<'_> {
    /// Starts another server with this line in its configuration.
    fn add(&mut self, line: &str) {
        let name = format!("s{}", self.servers.len());
        let program = ServerProgram::new(self.cluster.rng().bits(), &[&config(line)]);
        let disk = program.disk();
        let program = Box::new(program.with_dns(&self.dns));
        let node = self.cluster.add(&name, program);
        self.dns.set(&name, self.cluster.address(node).ip());
        self.servers.push((node, disk));
    }

    fn stop(&mut self, server: usize) {
        let node = self.servers[server].0;
        if self.cluster.is_alive(node) {
            self.cluster.kill(node, CrashKind::Process);
        }
    }

    /// Restarts a server with `line` in place of its former one.
    fn restart(&mut self, server: usize, line: &str) {
        self.stop(server);
        let (node, disk) = &self.servers[server];
        let text = format!("dir {}\n{}", SimDisk::HOME, config(line));
        disk.delete_file(&path("dovetail.conf"));
        disk.put_file(&path("dovetail.conf"), text.as_bytes());
        self.cluster.start(*node);
    }

    /// Stops a server, and leaves it only these files.
    fn replace_files(&mut self, server: usize, files: &[(&str, &[u8])]) {
        self.stop(server);
        let disk = &self.servers[server].1;
        ServerProgram::wipe(disk);
        for (name, bytes) in files {
            disk.put_file(&path(name), bytes);
        }
    }

    fn file(&self, server: usize, name: &str) -> Vec<u8> {
        self.servers[server]
            .1
            .peek(&path(name))
            .expect("the file exists")
    }

    fn call(&mut self, server: usize, words: &[&str]) -> String {
        let node = self.servers[server].0;
        let is_alive = self.cluster.is_alive(node);
        let reply = is_alive.then(|| self.cluster.ask(node, words)).flatten();
        match reply {
            Some(Value::Integer(number)) => number.to_string(),
            reply => reply.as_ref().map(Value::text).unwrap_or_default(),
        }
    }

    fn say(&mut self, server: usize, request: &str) -> String {
        self.call(server, &request.split(' ').collect::<Vec<_>>())
    }

    fn info(&mut self, server: usize, name: &str) -> String {
        self.cluster
            .field(self.servers[server].0, "replication", name)
    }

    fn shows(&mut self, server: usize, name: &str, value: &str) -> bool {
        let node = self.servers[server].0;
        self.cluster.is_alive(node)
            && self
                .cluster
                .shows(node, "replication persistence", name, value)
    }

    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.cluster.now().plus(LIMIT);
        while !holds(self) {
            assert!(self.cluster.now() < deadline, "in vain: {what}");
            self.cluster.run_for(LOOK);
        }
    }

    fn await_reply(&mut self, server: usize, request: &str, start: &str) {
        let what = format!("s{server} answers {request} with {start}");
        self.until(&what, |site| site.say(server, request).starts_with(start));
    }

    /// Waits until all of `members` have a durable vote, and one of them acknowledges a write. Returns that one.
    fn primary(&mut self, members: &[usize]) -> usize {
        let mut primary = None;
        self.until("the shard serves", |site| {
            let mut all = members.iter().copied();
            primary = all.find(|it| site.say(*it, "SET probe 1") == "OK");
            let votes = |it: &usize| {
                site.shows(*it, "quorum_has_vote", "1") && site.shows(*it, "quorum_durable", "1")
            };
            primary.is_some() && members.iter().all(votes)
        });
        primary.expect("a member serves")
    }

    /// Asks the primary of the first three servers.
    fn ask_shard(&mut self, request: &str) -> String {
        let primary = self.primary(&[0, 1, 2]);
        self.say(primary, request)
    }

    /// Sends `server` a new list of members, and returns the reply.
    fn set_members(&mut self, server: usize, members: &[usize]) -> String {
        self.call(
            server,
            &["CONFIG", "SET", "quorum-members", &list_of(members)],
        )
    }

    fn start_shard(&mut self) -> usize {
        (0..3).for_each(|_| self.add(MEMBERS));
        self.primary(&[0, 1, 2])
    }

    /// Starts an asynchronous primary `s0` with two replicas, which have all its keys.
    fn start_group(&mut self) {
        for line in ["", FOLLOW_FIRST, FOLLOW_FIRST] {
            self.add(line);
        }
        self.await_reply(0, "MSET a 1 b 1 c 1 d 1 price early", "OK");
        for replica in [1, 2] {
            self.await_reply(replica, "GET price", "early");
            self.until("the AOF is written", |site| {
                site.shows(replica, "aof_rewrite_in_progress", "0")
                    && site.shows(replica, "aof_rewrite_scheduled", "0")
            });
        }
    }

    fn convert(&mut self) {
        (0..3).for_each(|server| self.restart(server, MEMBERS));
    }

    fn ensure_conflict(&mut self, servers: &[usize]) {
        self.cluster.run_for(ELECTION);
        for server in servers {
            self.await_reply(*server, "GET price", CONFLICT);
        }
    }
}

#[test]
fn the_newest_data_found_the_shard_whatever_the_priorities_and_restarts() {
    with_site(|site| {
        site.start_group();
        site.stop(1);
        site.stop(2);
        // The stale replicas have more keys.
        site.say(0, "DEL a b c d");
        assert_eq!(site.say(0, "SET price late"), "OK");
        site.stop(0);

        for _ in 0..2 {
            site.restart(1, &format!("{MEMBERS}\nreplica-priority 1"));
            site.await_reply(1, "PING", "PONG");
        }
        site.restart(2, MEMBERS);
        site.restart(0, &format!("{MEMBERS}\nreplica-priority 0"));
        assert_eq!(site.ask_shard("GET price"), "late");
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn deleted_keys_do_not_return_from_a_stale_replica() {
    with_site(|site| {
        site.start_group();
        site.stop(1);
        assert_eq!(site.say(0, "FLUSHALL"), "OK");
        site.convert();
        assert_eq!(site.ask_shard("EXISTS price"), "0");
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_primary_that_has_lost_its_files_does_not_found_the_shard() {
    with_site(|site| {
        site.start_group();
        site.replace_files(0, &[]);
        site.convert();
        assert_eq!(site.ask_shard("GET price"), "early");
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn functions_and_indexes_are_data_too() {
    let index = ["FT.CREATE", "index", "SCHEMA", "name", "TEXT"];
    let cases = [
        (&["FUNCTION", "LOAD", LIBRARY][..], "FCALL one 0", "1"),
        (&index, "FT.DROPINDEX index", "OK"),
    ];
    for (create, request, reply) in cases {
        with_site(|site| {
            (0..3).for_each(|_| site.add(""));
            site.await_reply(0, "PING", "PONG");
            site.call(0, create);
            site.convert();
            site.restart(0, &format!("{MEMBERS}\nreplica-priority 200"));
            assert_eq!(site.ask_shard(request), reply);
        });
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_former_primary_that_has_diverged_stops_the_founding_until_it_is_emptied() {
    with_site(|site| {
        site.start_group();
        site.say(1, "REPLICAOF NO ONE");
        site.stop(2);
        assert_eq!(site.say(0, "SET price old"), "OK");
        assert_eq!(site.say(1, "SET price new"), "OK");
        site.convert();
        site.ensure_conflict(&[0, 1, 2]);

        site.replace_files(0, &[]);
        site.restart(0, MEMBERS);
        assert_eq!(site.ask_shard("GET price"), "new");
    });
}

/// Like the AOF of Redis, that of a server without replicas has no position.
#[test]
fn unrelated_datasets_found_no_shard() {
    with_site(|site| {
        (0..3).for_each(|_| site.add(""));
        site.await_reply(0, "SET price one", "OK");
        site.await_reply(1, "SET price other", "OK");
        site.convert();
        site.ensure_conflict(&[0, 1, 2]);

        for (server, price) in [(0, "one"), (1, "other")] {
            site.restart(server, "");
            site.await_reply(server, "GET price", price);
        }
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn replicaof_does_not_found_a_shard_from_stale_data() {
    with_site(|site| {
        site.start_group();
        site.stop(1);
        site.stop(2);
        assert_eq!(site.say(0, "SET price late"), "OK");
        (0..3).for_each(|server| site.restart(server, "replication-mode quorum"));

        site.await_reply(0, "REPLICAOF s1 6379", "OK");
        site.await_reply(2, "REPLICAOF s1 6379", "OK");
        site.cluster.run_for(ELECTION);
        assert_eq!(site.info(1, "quorum_state"), "nominee");

        site.say(0, "REPLICAOF NO ONE");
        site.say(1, "REPLICAOF s0 6379");
        site.say(2, "REPLICAOF s0 6379");
        assert_eq!(site.ask_shard("GET price"), "late");
    });
}

#[test]
fn a_restored_backup_is_kept_and_is_served_once_the_other_members_are_empty() {
    for keeps_vote in cases_by_depth(1, [false, true]) {
        with_site(|site| {
            let restored = site.start_shard();
            for request in ["SET price right", "SAVE", "SET price wrong"] {
                assert_eq!(site.say(restored, request), "OK");
            }
            let backup = site.file(restored, "dump.rdb");
            let vote = site.file(restored, "quorum.conf");
            let files = [("dump.rdb", &backup[..]), ("quorum.conf", &vote[..])];
            site.replace_files(restored, &files[..=usize::from(keeps_vote)]);
            site.restart(restored, MEMBERS);

            let others = [(restored + 1) % 3, (restored + 2) % 3];
            let primary = site.primary(&others);
            site.ensure_conflict(&[restored]);
            assert_eq!(site.say(primary, "GET price"), "wrong");

            others.iter().for_each(|it| site.replace_files(*it, &[]));
            others.iter().for_each(|it| site.restart(*it, MEMBERS));
            assert_eq!(site.ask_shard("GET price"), "right");
        });
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn old_command_lines_do_not_shrink_the_shard() {
    with_site(|site| {
        let old = format!("{MEMBERS} s3:6379");
        (0..4).for_each(|_| site.add(&old));
        let primary = site.primary(&[0, 1, 2, 3]);
        let absent = (primary + 1) % 4;
        site.stop(absent);
        let list = "s0:6379 s1:6379 s2:6379 s3:6379 s4:6379";
        site.add(&format!("quorum-members {list}"));
        let reply = site.call(primary, &["CONFIG", "SET", "quorum-members", list]);
        assert_eq!(reply, "OK");

        // It has missed the change.
        site.restart(absent, &old);
        let all = [0, 1, 2, 3, 4];
        site.primary(&all);
        let members = site.info(primary, "quorum_members");

        all.iter().for_each(|it| site.stop(*it));
        all.iter().for_each(|it| site.restart(*it, &old));
        site.primary(&all);
        site.cluster.run_for(ELECTION);
        for server in all {
            assert_eq!(site.info(server, "quorum_members"), members);
            assert!(site.info(server, "quorum_member4").contains("s4:6379"));
        }
    });
}

#[test]
fn a_replaced_member_does_not_return_with_an_old_command_line() {
    with_site(|site| {
        site.start_shard();
        site.stop(2);
        let list = "s0:6379 s1:6379 s3:6379";
        site.add(&format!("quorum-members {list}"));
        let reply = site.call(0, &["CONFIG", "SET", "quorum-members", list]);
        assert_eq!(reply, "OK");
        site.primary(&[0, 1, 3]);

        site.stop(0);
        site.restart(1, MEMBERS);
        site.primary(&[1, 3]);
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_copy_of_a_member_confirms_no_write_in_its_name() {
    with_site(|site| {
        let primary = site.start_shard();
        let (original, other) = ((primary + 1) % 3, (primary + 2) % 3);
        let promise = site.file(original, "quorum.conf");
        site.add("");
        site.replace_files(3, &[("quorum.conf", &promise)]);
        site.restart(3, MEMBERS);
        site.until("the copy follows", |site| {
            site.shows(3, "master_link_status", "up")
        });

        site.stop(original);
        site.stop(other);
        assert_ne!(site.say(primary, "SET owner ann"), "OK");
    });
}

#[test]
fn a_copy_outside_the_list_confirms_no_write_of_a_primary_that_has_never_met_the_original() {
    with_site(|site| {
        site.start_shard();
        (0..3).for_each(|member| site.stop(member));
        (0..2).for_each(|member| site.restart(member, MEMBERS));
        let primary = site.primary(&[0, 1]);

        let promise = site.file(2, "quorum.conf");
        site.add("");
        site.replace_files(3, &[("quorum.conf", &promise)]);
        let follow = format!("replication-mode quorum\nreplicaof s{primary} 6379");
        site.restart(3, &follow);
        site.until("the copy follows", |site| {
            site.shows(3, "quorum_durable", "1")
        });

        site.stop(1 - primary);
        assert_ne!(site.say(primary, "SET owner ann"), "OK");
    });
}

#[test]
fn an_unlisted_replica_counts_for_neither_wait_nor_min_replicas() {
    with_site(|site| {
        let primary = site.start_shard();
        site.add(&format!(
            "replication-mode quorum\nreplicaof s{primary} 6379"
        ));
        site.until("the outsider follows", |site| {
            site.shows(3, "quorum_durable", "1")
        });
        site.cluster.run_for(ELECTION);

        assert_eq!(site.say(primary, "WAIT 3 100"), "2");
        let node = site.servers[primary].0;
        let on_disk = site.cluster.ask(node, &["WAITAOF", "0", "3", "100"]);
        let expected = vec![Value::Integer(1), Value::Integer(2)];
        assert_eq!(on_disk, Some(Value::Array(expected)));

        site.say(primary, "CONFIG SET min-replicas-to-write 3");
        site.await_reply(primary, "SET owner ann", "NOREPLICAS");
    });
}

#[test]
fn a_member_that_leaves_the_list_is_one_of_all_copies_only_until_it_is_replaced() {
    with_site(|site| {
        (0..3).for_each(|_| site.add(&format!("{MEMBERS}\nreplication-mode all")));
        let primary = site.primary(&[0, 1, 2]);
        let (staying, leaving) = ((primary + 1) % 3, (primary + 2) % 3);
        let members = [primary, staying, 3];
        assert_eq!(site.set_members(primary, &members), "OK");
        site.cluster.run_for(ELECTION);
        assert_eq!(site.say(primary, "SET owner ann"), "OK");

        let list = list_of(&members);
        site.add(&format!("quorum-members {list}\nreplication-mode all"));
        assert_eq!(site.primary(&members), primary);
        site.cluster.run_for(ELECTION);
        assert_eq!(site.info(leaving, "master_link_status"), "up");

        site.stop(staying);
        assert_ne!(site.say(primary, "SET owner bob"), "OK");
    });
}

#[test]
fn a_listed_copy_of_a_member_claims_no_vote_until_it_is_emptied() {
    with_site(|site| {
        let primary = site.start_shard();
        let (original, copy) = ((primary + 1) % 3, (primary + 2) % 3);
        let promise = site.file(original, "quorum.conf");
        site.replace_files(copy, &[("quorum.conf", &promise)]);
        site.restart(copy, MEMBERS);
        site.until("the copy follows", |site| {
            site.shows(copy, "quorum_durable", "1")
        });
        assert_eq!(site.info(copy, "quorum_has_vote"), "0");

        site.replace_files(copy, &[]);
        site.restart(copy, MEMBERS);
        site.primary(&[0, 1, 2]);
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn members_that_leave_the_list_confirm_their_own_removal() {
    with_site(|site| {
        (0..6).for_each(|_| site.add(&format!("{MEMBERS} s3:6379 s4:6379 s5:6379")));
        let primary = site.primary(&[0, 1, 2, 3, 4, 5]);

        let listed = [0, 1, 2, 3].map(|step| (primary + step) % 6);
        assert_eq!(site.set_members(primary, &listed), "OK");

        // Three are no majority of six.
        site.stop(listed[3]);
        site.until("four members are left", |site| {
            site.info(primary, "quorum_members").split(',').count() == 4
        });
        site.primary(&listed[..3]);
    });
}

#[test]
fn two_of_three_members_are_replaced_only_one_after_the_other() {
    with_site(|site| {
        let primary = site.start_shard();
        let staying = (primary + 1) % 3;
        let (halfway, target) = ([staying, primary, 3], [staying, 3, 4]);
        site.cluster.run_for(ELECTION);
        for server in 0..3 {
            assert!(site.set_members(server, &target).contains(TOO_FEW_STAY));
        }

        // The first new member has no vote yet.
        assert_eq!(site.set_members(staying, &halfway), "OK");
        assert!(site.set_members(staying, &target).contains(TOO_FEW_STAY));

        site.add(&format!("quorum-members {}", list_of(&halfway)));
        site.add(&format!("quorum-members {}", list_of(&target)));
        site.until("the second change is accepted", |site| {
            site.set_members(staying, &target) == "OK"
        });
        site.primary(&target);
    });
}

#[test]
fn a_shard_grows_only_as_far_as_its_members_stay_a_majority() {
    with_site(|site| {
        let primary = site.start_shard();
        let reply = site.set_members(primary, &[0, 1, 2, 3, 4, 5]);
        assert!(reply.contains(TOO_FEW_STAY), "{reply}");
        assert_eq!(site.say(primary, "SET owner ann"), "OK");

        let five = [0, 1, 2, 3, 4];
        assert_eq!(site.set_members(primary, &five), "OK");
        assert_eq!(site.say(primary, "SET owner bob"), "OK");
        (0..2).for_each(|_| site.add(&format!("quorum-members {}", list_of(&five))));
        site.primary(&five);
    });
}

#[test]
fn a_working_member_is_not_replaced_while_the_majority_needs_it() {
    with_site(|site| {
        let primary = site.start_shard();
        let (working, down) = ((primary + 1) % 3, (primary + 2) % 3);
        site.stop(down);
        site.cluster.run_for(ELECTION);

        let reply = site.set_members(primary, &[primary, down, 3]);
        assert!(reply.contains(TOO_FEW_STAY), "{reply}");
        site.restart(working, MEMBERS);
        site.primary(&[primary, working]);
    });
}

#[test]
fn a_member_without_a_majority_accepts_new_addresses_for_the_others() {
    with_site(|site| {
        site.start_shard();
        for server in [1, 2] {
            site.stop(server);
            let ip = site.cluster.address(site.servers[server].0).ip();
            site.dns.set(&format!("s1{server}"), ip);
        }
        site.cluster.run_for(ELECTION);

        assert_eq!(site.set_members(0, &[0, 11, 12]), "OK");
        (1..3).for_each(|server| site.restart(server, MEMBERS));
        site.primary(&[0, 1, 2]);
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_member_that_leaves_the_election_and_returns_is_no_copy() {
    with_site(|site| {
        let primary = site.start_shard();
        let replica = (primary + 1) % 3;
        let (_, list) = MEMBERS.split_once(' ').expect("it has a value");
        for value in ["", list] {
            let reply = site.call(replica, &["CONFIG", "SET", "quorum-members", value]);
            assert_eq!(reply, "OK");
        }

        site.cluster.run_for(Micros::from_secs(5));
        assert!(!site.cluster.event_log().contains("may have a copy"));
    });
}

/// The files might be copies, and their originals might still run at the remembered addresses.
#[test]
fn a_configuration_with_only_new_addresses_replaces_the_remembered_list() {
    with_site(|site| {
        site.start_shard();
        for server in 0..3 {
            site.stop(server);
            let ip = site.cluster.address(site.servers[server].0).ip();
            site.dns.set(&format!("t{server}"), ip);
        }

        (0..3).for_each(|it| site.restart(it, "quorum-members t0:6379 t1:6379 t2:6379"));
        let primary = site.primary(&[0, 1, 2]);
        assert!(site.info(primary, "quorum_member0").contains("t0:6379"));
    });
}

#[test]
fn members_fail_over_and_restart_while_names_do_not_resolve() {
    let outages: [fn(&SimDns); 2] = [SimDns::clear, |dns| dns.set_silent(true)];
    for outage in outages {
        with_site(|site| {
            let first = site.start_shard();
            outage(&site.dns);
            site.stop(first);
            let others = [(first + 1) % 3, (first + 2) % 3];
            let second = site.primary(&others);

            site.restart(first, MEMBERS);
            site.restart(second, MEMBERS);
            site.primary(&[0, 1, 2]);
        });
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn members_follow_addresses_that_have_changed_during_an_outage_of_dns() {
    with_site(|site| {
        site.start_shard();
        site.dns.set_silent(true);
        site.convert();
        site.primary(&[0, 1, 2]);

        // Both stored addresses still answer, but now have each other's name.
        let [one, other] = [1, 2].map(|it| site.cluster.address(site.servers[it].0).ip());
        site.dns.set("s1", other);
        site.dns.set("s2", one);
        site.dns.set_silent(false);
        site.until("s1 finds itself under its new name", |site| {
            site.info(1, "quorum_member2").ends_with("myself")
        });

        // A new machine takes over a name.
        site.stop(0);
        site.add(MEMBERS);
        let moved = site.cluster.address(site.servers[3].0).ip();
        site.dns.set("s0", moved);
        site.primary(&[1, 2, 3]);
    });
}
