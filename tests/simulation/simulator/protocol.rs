//! The protocol of the program `dovetail-simulator`.

use dovetail_tests::Value;
use dovetail_tests::value::request;

/// Sends the requests, whose words are separated by `|`. Returns the elapsed time and the result of each.
fn talk(requests: &[&str]) -> Vec<(i64, String)> {
    let encode = |line: &&str| request(&line.split('|').collect::<Vec<_>>());
    let input: Vec<u8> = requests.iter().flat_map(encode).collect();
    let mut output = Vec::new();
    dovetail_simulator::serve(&input[..], &mut output).expect("the input is RESP");

    let replies = Value::decode_all(&output).expect("the output is RESP");
    let parts = |reply: Value| {
        let parts = reply.items().expect("a reply is an array");
        (
            parts[0].integer().expect("it starts with the time"),
            show(&parts[2]),
        )
    };
    replies.into_iter().map(parts).collect()
}

fn show(value: &Value) -> String {
    match value {
        Value::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        Value::Error(line) => String::from_utf8_lossy(line).split(' ').take(1).collect(),
        Value::Integer(number) => number.to_string(),
        other => other.text(),
    }
}

#[test]
fn each_request_has_its_documented_reply() {
    let dialogue = [
        ("CREATE|7|2000000000000000", "1"),
        (
            "GROUP|1|async|2|1",
            "[1 [[server1 233.252.0.1 6379] [server2 233.252.0.2 6379]] [[sentinel1 233.252.0.3 26379]]]",
        ),
        ("CLIENT|1|app", "[app 233.252.0.4 0]"),
        ("PRIMARY|1|1", "[server1 233.252.0.1 6379]"),
        ("START-CONNECT|1|app|233.252.0.1:6379", "1"),
        ("WAIT|1|none|1|r|1|w", "[1]"),
        ("FINISH-CONNECT|1|1|0", "OK"),
        ("RECV|1|1|0|100", "WOULDBLOCK"),
        ("SEND|1|1|none|PING\r\n", "6"),
        ("RECV|1|1|1000000|5", "+PONG"),
        ("KEEPALIVE|1|1|1000000|1000000|0", "MISUSE"),
        ("KEEPALIVE|1|1|1000000|1000000|3", "OK"),
        ("KEEPALIVE|1|1", "OK"),
        ("CLOSE|1|1", "OK"),
        ("CLOSE|1|1", "MISUSE"),
        ("CONNECT|1|app|233.252.0.1:6379|none", "2"),
        ("CALL|1|2|none|NONSENSE", "REPLY"),
        ("LOSE-NEXT-REPLY|1|app|INCR", "OK"),
        ("CALL|1|2|none|INCR|n", "CLOSED"),
        ("PARTITION|1|1|app|server1|server2", "OK"),
        ("CONNECT|1|app|233.252.0.1:6379|1000", "TIMEDOUT"),
        ("HEAL|1", "OK"),
        ("KILL|1|server1|now", "MISUSE"),
        ("KILL|1|server1", "OK"),
        ("ALIVE|1|server1", "0"),
        ("CONNECT|1|app|233.252.0.1:6379|none", "REFUSED"),
        (
            "WAIT-FAILOVER|1|1|server1|60000000",
            "[server2 233.252.0.2 6379]",
        ),
        ("CREATE|8", "2"),
        (
            "CLUSTER|2|async|2|0",
            "[1 [[1 [[server1 233.252.0.1 6379]] []] [2 [[server2 233.252.0.2 6379]] []]]]",
        ),
        ("SHARD-OF|2|1|a", "2"),
        ("SERVER|2|nonsense", "CONFIG"),
        ("DROP|1", "OK"),
        ("HEAL|1", "MISUSE"),
        ("NONSENSE|2", "MISUSE"),
    ];

    let replies = talk(&dialogue.map(|(request, _)| request));
    assert_eq!(replies.len(), dialogue.len());
    for ((request, expected), (_, reply)) in dialogue.iter().zip(replies) {
        assert_eq!(reply, *expected, "{request}");
    }
}

#[test]
fn each_reply_has_the_time_even_an_error() {
    let replies = talk(&["CREATE|1", "ADVANCE|1|1500", "ADVANCE|1|-1"]);
    assert_eq!(
        replies[1..],
        [(1500, "OK".to_owned()), (1500, "MISUSE".to_owned())]
    );
}

#[test]
fn input_that_is_not_resp_ends_the_program() {
    assert!(dovetail_simulator::serve(&b"hello\r\n"[..], Vec::new()).is_err());
}
