//! Tests of whether a primary has lost data.

use super::*;

const OWN: &str = "1111111111111111111111111111111111111111";
const NEW: &str = "2222222222222222222222222222222222222222";
const OTHER: &str = "3333333333333333333333333333333333333333";

fn id(text: &str) -> ReplicationId {
    ReplicationId::parse(text.as_bytes()).unwrap()
}

/// INFO of a primary that continues `previous` until an offset, with this many keys.
fn report(own: &str, previous: Option<(&str, u64)>, keys: u64) -> ServerReport {
    let (before, first) = match previous {
        Some((id, end)) => (id.to_owned(), (end + 1).to_string()),
        None => ("0".repeat(40), "-1".to_owned()),
    };
    let info = format!(
        "# Server\r\nrun_id:{own}\r\n# Replication\r\nrole:master\r\nmaster_replid:{own}\r\n\
         master_replid2:{before}\r\nsecond_repl_offset:{first}\r\n# Keyspace\r\n\
         db0:keys={keys},expires=1,avg_ttl=0\r\ndb12:keys=1,expires=0,avg_ttl=0\r\n"
    );
    ServerReport::read(info.as_bytes()).unwrap()
}

/// A replica with 100 keys and all changes before offset 500.
fn dataset_summary() -> DatasetSummary {
    DatasetSummary {
        source: None,
        position: Some((id(OWN), 500)),
        ancestors: Ancestors::default(),
        tail_dropped_at: Some(0),
        keys: 100,
        keys_min_percent: 50,
        are_acknowledged: false,
    }
}

fn verdict(dataset_summary: &DatasetSummary, other: &ServerReport) -> Option<bool> {
    let loss = dataset_summary.loss(other, DataLossPolicy::Nothing);
    loss.map(|loss| loss.can_be_offered)
}

#[test]
fn a_report_has_the_history_and_all_keys() {
    let known = report(NEW, Some((OWN, 500)), 7);
    assert_eq!(known.run_id, NEW.as_bytes());
    assert_eq!(known.history.id, id(NEW));
    assert_eq!(known.history.previous, Some((id(OWN), 500)));
    assert_eq!((known.keys, known.is_primary), (8, true));
    let mut ancestors = Ancestors::default();
    ancestors.add(id(OTHER), 5);
    ancestors.add(id(OWN), 7);
    let info = format!("master_replid:{NEW}\r\nmaster_replid_ancestors:{ancestors}\r\n");
    let known = ServerReport::read(info.as_bytes()).unwrap();
    assert_eq!(known.ancestors, ancestors);
    assert_eq!(report(NEW, None, 0).history.previous, None);
    assert_eq!(ServerReport::read(b"run_id:1\r\n"), None);
}

#[test]
fn data_are_given_up_only_for_those_of_a_server_that_has_them_all() {
    let cases = [
        // The same history, or one that continues it behind the last change.
        (report(OWN, None, 0), None),
        (report(NEW, Some((OWN, 500)), 0), None),
        // An older state: the other server can have the newer one.
        (report(NEW, Some((OWN, 499)), 100), Some(true)),
        // Data of another origin.
        (report(NEW, Some((OTHER, 500)), 100), Some(false)),
        // A restart from an AOF, and one without any data.
        (report(NEW, None, 49), None),
        (report(NEW, None, 48), Some(true)),
    ];
    for (other, expected) in cases {
        assert_eq!(verdict(&dataset_summary(), &other), expected, "{other:?}");
    }
}

#[test]
fn an_older_state_is_known_after_several_restarts_of_the_primary() {
    let dataset_summary = dataset_summary();
    let restarted = report(NEW, Some((OWN, 500)), 100);
    let mut later = DatasetSummary {
        position: Some((id(NEW), 700)),
        ancestors: dataset_summary.ancestors_of(&restarted),
        ..dataset_summary
    };
    later.ancestors = later.ancestors_of(&report(OTHER, Some((NEW, 700)), 100));
    later.position = Some((id(OTHER), 900));
    for (end, expected) in [(500, Some(true)), (501, Some(false))] {
        let other = report(
            "4444444444444444444444444444444444444444",
            Some((OWN, end)),
            100,
        );
        assert_eq!(verdict(&later, &other), expected, "{end}");
    }
}

/// The report of a Dovetail primary with 100 keys and these earlier IDs.
fn descendant(ancestors: &str) -> ServerReport {
    let ancestors = Ancestors::read(ancestors.as_bytes());
    let last = ancestors.ids().next_back().unwrap();
    let previous = (last.to_string(), ancestors.end_of(last).unwrap());
    ServerReport {
        ancestors,
        ..report(NEW, Some((&previous.0, previous.1)), 99)
    }
}

#[test]
fn a_promotion_gives_up_the_last_writes_and_a_restart_does_not() {
    let cases = [
        (format!("{OWN}:499:promoted"), None),
        // The promoted server has restarted since, or was replaced in turn.
        (format!("{OWN}:499:promoted,{OTHER}:600"), None),
        (format!("{OWN}:499:promoted,{OTHER}:600:promoted"), None),
        // The promotion is not what has cost the writes.
        (format!("{OTHER}:300:promoted,{OWN}:499"), Some(true)),
        (format!("{OWN}:499,{OTHER}:600:promoted"), Some(false)),
    ];
    for (ancestors, expected) in cases {
        let other = descendant(&ancestors);
        assert_eq!(other.ancestors.to_string(), ancestors);
        assert_eq!(verdict(&dataset_summary(), &other), expected, "{ancestors}");
    }
}

#[test]
fn a_promotion_is_a_loss_if_it_costs_acknowledged_writes_or_most_keys() {
    let promoted = descendant(&format!("{OWN}:499:promoted"));
    let acknowledged = DatasetSummary {
        are_acknowledged: true,
        ..dataset_summary()
    };
    assert_eq!(verdict(&acknowledged, &promoted), Some(true));

    let small = ServerReport {
        keys: 49,
        ..promoted
    };
    let loss = dataset_summary().loss(&small, DataLossPolicy::Nothing);
    assert!(loss.is_some_and(|loss| loss.is_given_up && !loss.can_be_offered));
}

#[test]
fn a_server_that_has_restarted_yields_to_a_promoted_one_unless_it_was_promoted_too() {
    let promoted = descendant(&format!("{OTHER}:300:promoted"));
    for (ending, expected) in [("", None), (":promoted", Some(true))] {
        let own = DatasetSummary {
            ancestors: Ancestors::read(format!("{OTHER}:310{ending}").as_bytes()),
            ..dataset_summary()
        };
        assert_eq!(verdict(&own, &promoted), expected, "{ending}");
    }
}

#[test]
fn the_server_that_a_promoted_one_has_replaced_lacks_its_writes() {
    let promoted = DatasetSummary {
        ancestors: Ancestors::read(format!("{OTHER}:310:promoted").as_bytes()),
        ..dataset_summary()
    };
    assert_eq!(verdict(&promoted, &report(OTHER, None, 99)), Some(false));
}

#[test]
fn a_redis_primary_was_promoted_if_its_process_has_been_a_replica() {
    for (bytes, expected) in [(0, Some(true)), (171, None)] {
        let info = format!(
            "total_net_repl_input_bytes:{bytes}\r\nrole:master\r\nmaster_replid:{NEW}\r\n\
             master_replid2:{OWN}\r\nsecond_repl_offset:500\r\ndb0:keys=100\r\n"
        );
        let other = ServerReport::read(info.as_bytes()).unwrap();
        assert_eq!(verdict(&dataset_summary(), &other), expected, "{bytes}");
    }
}

#[test]
fn new_keys_of_a_primary_that_has_started_empty_do_not_replace_the_old_ones() {
    let started_empty = |id| ServerReport {
        has_started_empty: true,
        ..report(id, None, 1000)
    };
    assert_eq!(verdict(&dataset_summary(), &started_empty(NEW)), Some(true));
    assert_eq!(verdict(&dataset_summary(), &started_empty(OWN)), None);
}

#[test]
fn acknowledged_writes_need_a_server_that_surely_has_them() {
    let dataset_summary = DatasetSummary {
        are_acknowledged: true,
        ..dataset_summary()
    };
    assert_eq!(
        verdict(&dataset_summary, &report(NEW, None, 1000)),
        Some(true)
    );
    assert_eq!(
        verdict(&dataset_summary, &report(NEW, Some((OWN, 500)), 9)),
        None
    );
}

#[test]
fn a_process_that_was_followed_before_has_deleted_what_is_missing() {
    let dataset_summary = DatasetSummary {
        source: Some(NEW.into()),
        ..dataset_summary()
    };
    assert_eq!(verdict(&dataset_summary, &report(NEW, None, 0)), None);
    assert_eq!(
        verdict(&dataset_summary, &report(OTHER, None, 0)),
        Some(true)
    );
}

#[test]
fn after_a_failover_the_last_writes_may_go_and_after_an_order_everything() {
    let older = report(NEW, Some((OWN, 499)), 100);
    let empty = report(NEW, None, 0);
    let loss = |other, data_loss_policy| dataset_summary().loss(other, data_loss_policy).is_some();
    assert!(!loss(&older, DataLossPolicy::LastWrites));
    assert!(loss(&empty, DataLossPolicy::LastWrites));
    assert!(!loss(&empty, DataLossPolicy::Everything));
}

#[test]
fn each_kind_of_evidence_is_recognized_and_has_its_reason() {
    let unknown = report(NEW, None, 99);
    let dropped = ServerReport {
        tail_dropped_at: 1,
        ..unknown.clone()
    };
    let empty = ServerReport {
        has_started_empty: true,
        ..unknown.clone()
    };
    let cases = [
        (dropped, "it has dropped the damaged end of its AOF"),
        (empty, "it has restarted without data"),
        (
            report(NEW, Some((OWN, 499)), 99),
            "it has come back with older data",
        ),
        (report(NEW, Some((OTHER, 499)), 99), "it has other data"),
        (
            unknown,
            "it has restarted, and may lack acknowledged writes",
        ),
    ];
    let own = DatasetSummary {
        are_acknowledged: true,
        ..dataset_summary()
    };
    for (other, reason) in cases {
        assert_eq!(
            own.loss(&other, DataLossPolicy::Nothing).unwrap().reason,
            reason
        );
    }

    let own = DatasetSummary {
        position: None,
        ..own
    };
    let loss = own.loss(&report(NEW, None, 9), DataLossPolicy::Nothing);
    assert_eq!(
        loss.unwrap().reason,
        "it has only 10 keys, and this server has 100"
    );
}

#[test]
fn only_a_stream_beyond_the_election_shows_that_a_primary_was_restored() {
    let elected = report(NEW, Some((OWN, 500)), 1);
    let ends = [
        (OWN, 500),
        (OWN, 501),
        (OTHER, 400),
        (OTHER, 501),
        (NEW, 900),
    ];
    let verdicts = ends.map(|(stream, offset)| elected.has_forked_before(id(stream), offset));
    assert_eq!(verdicts, [false, true, false, true, false]);
}
