//! What operators see of search indexes and of full memory: INFO, `/metrics`, the status page and the alerts.

use crate::monitoring::{Visitor, start};
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Setup, one_poller};

one_poller! {
    info_shows_the_indexes_that_the_user_may_read,
    http_clients_see_names_only_if_allowed_and_never_values,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_index_that_waits_for_memory_raises_an_alert,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    memory_beyond_the_limit_raises_an_alert_under_any_policy,
}

const OK: &str = "+OK\r\n";

fn ensure_all(text: &str, parts: &[&str]) -> Result<()> {
    for part in parts {
        ensure!(text.contains(part), "{part} is not in:\n{text}");
    }
    Ok(())
}

/// Creates two indexes. `a,b` has two documents, three queries and a query error. `secret` has a failure.
fn use_indexes(client: &mut Client) -> Result<()> {
    for line in [
        "FT.CREATE a,b PREFIX 1 a: SCHEMA t TEXT",
        "FT.CREATE secret PREFIX 1 s: SCHEMA t TEXT n NUMERIC",
        "FT.ALIASADD alias a,b",
        "HSET a:1 t one",
        "HSET a:2 t two",
        "HSET s:hidden n hidden",
        "FT.SEARCH a,b one",
        "FT.AGGREGATE alias *",
        "FT.SEARCH a,b (",
        "FT.SEARCH missing *",
    ] {
        client.say(line)?;
    }
    Ok(())
}

fn info_shows_the_indexes_that_the_user_may_read(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    use_indexes(&mut client)?;
    let totals = [
        "search_errors_indexing_failures:1\r",
        "search_total_query_commands:4\r",
        "search_total_query_errors:2\r",
    ];
    for section in ["search", "modules", "everything"] {
        let info = client.say(&format!("INFO {section}"))?.text();
        ensure_all(&info, &totals)?;
        ensure_all(
            &info,
            &[
                "search_number_of_indexes:2\r",
                "search_index0:name=secret,documents=1,",
                ",last_error=a NUMERIC field has refused a value\r",
                "search_index1:name=a%2Cb,documents=2,",
                ",progress_percent=100,indexing_failures=0,queries=3,query_errors=1,",
            ],
        )?;
    }
    for request in ["INFO", "INFO all", "INFO unknown"] {
        ensure!(
            !client.say(request)?.text().contains("# search"),
            "{request}"
        );
    }
    let mut limited = server.client()?;
    limited.expect("ACL SETUSER limited on nopass +@all ~a:*", OK)?;
    limited.expect("AUTH limited any", OK)?;
    let info = limited.say("INFO search")?.text();
    ensure!(
        info.contains("name=a%2Cb") && !info.contains("secret"),
        "{info}"
    );
    // The totals are counters, and a new index begins at 0.
    client.expect("FLUSHALL", OK)?;
    client.expect("FT.CREATE a,b SCHEMA t TEXT", OK)?;
    let info = client.say("INFO search")?.text();
    ensure_all(&info, &totals)?;
    ensure_all(&info, &[",queries=0,"])
}

fn http_clients_see_names_only_if_allowed_and_never_values(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch())?;
    let mut client = server.client()?;
    use_indexes(&mut client)?;
    client.await_condition("index-failures", true)?;
    let mut visitor = Visitor::connect(port)?;
    let mut documents =
        || anyhow::Ok(visitor.get("/metrics")?.1 + &visitor.get("/overview.json")?.1);
    let text = documents()?;
    ensure!(
        !text.contains("secret") && !text.contains("hidden"),
        "{text}"
    );
    ensure_all(
        &text,
        &[
            "\ndovetail_search_indexes 2\n",
            "\ndovetail_search_documents 3\n",
            "\ndovetail_search_queries_total 4\n",
            "\ndovetail_search_progress_ratio 1.00\n",
            "dovetail_condition{name=\"index-failures\"} 1\n",
            "dovetail_condition{name=\"index-waits-for-memory\"} 0\n",
        ],
    )?;
    let dashboard = include_str!("../../../docs/grafana-dashboard.json");
    for rest in dashboard.split("dovetail_search_").skip(1) {
        let name = rest.split('{').next().unwrap_or_default();
        ensure_all(&text, &[&format!("# TYPE dovetail_search_{name} ")])?;
    }
    client.expect("CONFIG SET metrics-max-names 1", OK)?;
    let text = documents()?;
    ensure!(
        !text.contains("a%2Cb") && !text.contains("hidden"),
        "{text}"
    );
    ensure_all(
        &text,
        &[
            "dovetail_search_index_indexing_failures_total{index=\"secret\"} 1\n",
            "\"last_error\":\"a NUMERIC field has refused a value\"",
        ],
    )
}

/// Writes 1,000 hashes and 4 MB, and sets a limit far below that.
fn exceed_memory(client: &mut Client, policy: &str) -> Result<()> {
    client.call(&[
        "EVAL",
        "for n = 1, 1000 do redis.call('HSET', n, 'n', n) end",
        "0",
    ])?;
    client.expect("FT.CREATE i SCHEMA n TAG", OK)?;
    client.expect("SETRANGE ballast 3999999 x", ":4000000\r\n")?;
    client.expect(
        &format!("CONFIG SET maxmemory-policy {policy} maxmemory 1mb"),
        OK,
    )
}

fn an_index_that_waits_for_memory_raises_an_alert(setup: &Setup) -> Result<()> {
    let server = setup.launch().without("tiered-store").start()?;
    let mut client = server.client()?;
    exceed_memory(&mut client, "noeviction")?;
    client.expect("DEBUG RELOAD", OK)?;
    client.await_condition("index-waits-for-memory", true)?;
    let info = client.say("INFO search")?.text();
    ensure_all(
        &info,
        &[
            "search_OOM_indexing_failures_indexes_count:1\r",
            "search_number_of_active_indexes_indexing:1\r",
        ],
    )?;
    ensure!(!info.contains("progress_percent=100"), "{info}");
    client.expect("CONFIG SET maxmemory 0", OK)?;
    client.await_condition("index-waits-for-memory", false)
}

fn memory_beyond_the_limit_raises_an_alert_under_any_policy(setup: &Setup) -> Result<()> {
    let server = setup.launch().without("tiered-store").start()?;
    let mut client = server.client()?;
    exceed_memory(&mut client, "volatile-lru")?;
    client.await_condition("memory-full", true)?;

    // Now any key may go, but the pause holds eviction back.
    client.expect("CLIENT PAUSE 600000 WRITE", OK)?;
    client.expect("CONFIG SET maxmemory-policy allkeys-lru", OK)?;
    client.await_condition("memory-exceeded", true)?;
    client.expect("CONFIG SET maxmemory 1gb", OK)?;
    client.await_condition("memory-exceeded", false)
}
