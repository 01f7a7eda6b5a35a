//! Fetching takes a bounded amount of memory, whatever the clients ask for.

use super::behaviour::Rig;
use dovetail_base::Micros;
use dovetail_tests::Value;

/// The keys `k0` and so on have 6 MB together.
const KEYS: usize = 100;
const VALUE_BYTES: i64 = 60_000;
/// The server has 300 KB of `maxmemory`. Lua and the buffers of clients and of the store need some more.
const GROWTH_MAX: u64 = 1 << 20;

fn with_long_values(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    for number in 0..KEYS {
        rig.ask(&format!("SETRANGE k{number} {} x", VALUE_BYTES - 1));
    }
    rig.ask("EVAL return(1) 0");
    rig.ask("CONFIG SET maxmemory 600kb");
    rig.spill_all();
    rig
}

fn all_keys() -> String {
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k{number}")).collect();
    keys.join(" ")
}

/// Lets each of `clients` send its commands, and checks the peak of the memory. Returns the last reply of each.
fn ask_within_memory(rig: &mut Rig, clients: &[Vec<String>]) -> Vec<Value> {
    let conns: Vec<_> = clients.iter().map(|_| rig.node.connect()).collect();
    let before = rig.node.meter.used();
    rig.node.meter.take_peak();
    for (conn, commands) in conns.iter().zip(clients) {
        rig.node.send(*conn, commands);
    }
    rig.pass(Micros::from_secs(1));
    let growth = rig.node.meter.take_peak().saturating_sub(before);
    assert!(growth < GROWTH_MAX, "memory has grown by {growth} bytes");
    let last = |conn| rig.node.take_replies(conn).pop().expect("a reply");
    conns.into_iter().map(last).collect()
}

#[test]
fn a_script_fetches_its_declared_keys_only_as_far_as_it_needs_them() {
    let mut rig = with_long_values("");
    let count = i64::try_from(KEYS).expect("few keys");
    for (command, sum) in [("exists", count), ("strlen", count * VALUE_BYTES)] {
        let script = format!(
            "n={{0}};for\ti=1,#KEYS\tdo\tn[1]=n[1]+redis.call('{command}',KEYS[i])end;return(n[1])"
        );
        let request = format!("EVAL local\t{script} {KEYS} {}", all_keys());
        let replies = ask_within_memory(&mut rig, &[vec![request]]);
        assert_eq!(replies, [Value::Integer(sum)]);
        if command == "exists" {
            assert!(rig.metric("tiered_total_fetches") < 10);
        }
    }
}

#[test]
fn transactions_pipelines_and_many_clients_fetch_within_memory() {
    let mut rig = with_long_values("");
    let reads: Vec<String> = (0..KEYS).map(|it| format!("STRLEN k{it}")).collect();
    let length = Value::Integer(VALUE_BYTES);

    let transaction = [&["MULTI".to_owned()], &reads[..], &["EXEC".to_owned()]].concat();
    let replies = ask_within_memory(&mut rig, &[transaction]);
    assert_eq!(replies, [Value::Array(vec![length.clone(); KEYS])]);

    let replies = ask_within_memory(&mut rig, std::slice::from_ref(&reads));
    assert_eq!(replies, std::slice::from_ref(&length));

    let clients: Vec<_> = reads.into_iter().map(|it| vec![it]).collect();
    assert_eq!(ask_within_memory(&mut rig, &clients), vec![length; KEYS]);
}

#[test]
fn a_command_whose_values_do_not_fit_together_is_refused_before_it_reads_any() {
    let mut rig = with_long_values("");
    let reply = rig.ask(&format!("MGET {}", all_keys()));
    assert!(reply.text().starts_with("OOM the cold values"), "{reply}");
    assert_eq!(rig.metric("tiered_total_fetches"), 0);
    let reply = rig.ask(&format!("BITOP OR both{}", " k0 k1".repeat(KEYS / 2)));
    assert_eq!(reply, Value::Integer(VALUE_BYTES));
}

#[test]
fn a_single_value_is_fetched_however_long_it_is() {
    let mut rig = Rig::new("tiered-page-size 0");
    rig.ask("SETRANGE long 4999999 x");
    rig.spill_all();
    assert_eq!(rig.ask("STRLEN long"), Value::Integer(5_000_000));
}
