//! Cases for streams: taking over pending entries, and deleting with references.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# xclaim xautoclaim
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XADD s 1-4 a 4
"1-4"
> XGROUP CREATE s g 0
+OK
> XREADGROUP GROUP g alice COUNT 3 STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]}
> XCLAIM s g bob 0 1-1
[["1-1", ["a", "1"]]]
> XCLAIM s g bob 0 1-1 1-4 JUSTID
["1-1"]
> XCLAIM s g bob 0 1-4 FORCE JUSTID
["1-4"]
> XCLAIM s g bob 100000000 1-2
[]
> XCLAIM s g bob 0 1-2 RETRYCOUNT 7
[["1-2", ["a", "2"]]]
> XPENDING s g - + 10
[["1-1", "bob", :{n}, :2], ["1-2", "bob", :{n}, :7], ["1-3", "alice", :{n}, :1], ["1-4", "bob", :{n}, :1]]
> XDEL s 1-3
:1
> XCLAIM s g bob 0 1-3
[]
> XPENDING s g - + 10
[["1-1", "bob", :{n}, :2], ["1-2", "bob", :{n}, :7], ["1-4", "bob", :{n}, :1]]
> XCLAIM s g bob 0 1-1 FOO
-ERR Unrecognized XCLAIM option 'FOO'
> XCLAIM s g bob x 1-1
-ERR Invalid min-idle-time argument for XCLAIM
> XCLAIM s g bob 0 1-1 IDLE x
-ERR Invalid IDLE option argument for XCLAIM
> XCLAIM s nog bob 0 1-1
-NOGROUP No such key 's' or consumer group 'nog'
> XDEL s 1-1
:1
> XAUTOCLAIM s g carol 0 0 COUNT 1
["1-2", [], ["1-1"]]
> XAUTOCLAIM s g carol 0 0 COUNT 1
["1-4", [["1-2", ["a", "2"]]], []]
> XAUTOCLAIM s g carol 0 1-3 JUSTID
["0-0", ["1-4"], []]
> XAUTOCLAIM s g carol 100000000 -
["0-0", [], []]
> XAUTOCLAIM s g carol 0 x
-ERR Invalid stream ID specified as stream command argument
> XAUTOCLAIM s g carol 0 0 COUNT 0
-ERR COUNT must be > 0
> XAUTOCLAIM s nog carol 0 0
-NOGROUP No such key 's' or consumer group 'nog'
> XPENDING s g
[:2, "1-2", "1-4", [["carol", "2"]]]

# xdelex xackdel
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XADD s 1-4 a 4
"1-4"
> XGROUP CREATE s g 0
+OK
> XGROUP CREATE s h 0
+OK
> XREADGROUP GROUP g c COUNT 3 STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]}
> XREADGROUP GROUP h c COUNT 2 STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XDELEX s ACKED IDS 3 1-1 1-4 9-9
[:2, :2, :2]
> XDELEX s IDS 1 1-1
[:1]
> XDELEX s DELREF IDS 2 1-2 1-2
[:1, :-1]
> XPENDING s g
[:2, "1-1", "1-3", [["c", "2"]]]
> XACKDEL s g ACKED IDS 2 1-3 1-3
[:2, :-1]
> XACKDEL s g IDS 2 1-1 1-4
[:1, :-1]
> XACKDEL s h DELREF IDS 1 1-1
[:1]
> XACKDEL s nog IDS 1 1-1
[:-1]
> XACKDEL missing g IDS 1 1-1
[:-1]
> XDELEX missing IDS 1 1-1
[:-1]
> XRANGE s - +
[["1-3", ["a", "3"]], ["1-4", ["a", "4"]]]
> XDELEX s IDS 0 1-1
-ERR Number of IDs must be a positive integer
> XDELEX s IDS 2 1-1
-ERR The `numids` parameter must match the number of arguments
> XDELEX s IDS 1 1-1 1-2
-ERR syntax error
> XDELEX s KEEPREF ACKED IDS 1 1-1
-ERR syntax error
> XDELEX s FOO IDS 1 1-1
-ERR syntax error
> XDELEX s IDS 1 x
-ERR Invalid stream ID specified as stream command argument
> SET str x
+OK
> XDELEX str IDS 1 1-1
-WRONGTYPE Operation against a key holding the wrong kind of value
> XACKDEL str g IDS 1 1-1
-WRONGTYPE Operation against a key holding the wrong kind of value

# xtrim and xadd: references
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XADD s 1-4 a 4
"1-4"
> XGROUP CREATE s g 0
+OK
> XREADGROUP GROUP g c STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]], ["1-4", ["a", "4"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]], ["1-4", ["a", "4"]]]}
> XACK s g 1-2
:1
> XTRIM s MAXLEN 1 ACKED
:1
> XRANGE s - + COUNT 1
[["1-1", ["a", "1"]]]
> XTRIM s DELREF MAXLEN 1
:2
> XPENDING s g
[:1, "1-4", "1-4", [["c", "1"]]]
> XADD s ACKED MAXLEN 1 1-5 a 5
"1-5"
> XLEN s
:2
> XADD s KEEPREF 1-6 a 6
"1-6"
> XTRIM s MAXLEN 1 ACKED ACKED
-ERR syntax error
"##;
