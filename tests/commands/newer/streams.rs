//! Cases for streams: entries that consumers take over or release, and limits for whole replies.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# idempotent ids: IDMPAUTO recognizes the id that earlier versions of Dovetail derived
> XADD s 99999999999999-1 f v g w
"99999999999999-1"
> XIDMPRECORD s p "\x27\x47\x31\x35\x5b\x41\xeb\xb3\xe5\xb1\x73\x36\x5d\x37\xa2\x0a" 99999999999999-1
+OK
> XADD s IDMPAUTO p * g w f v
"99999999999999-1"

# xreadgroup: claim
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XGROUP CREATE s g 0
+OK
> XREADGROUP GROUP g alice COUNT 2 STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XREADGROUP GROUP g bob CLAIM 100000000 STREAMS s >
2| [["s", [["1-3", ["a", "3"], :0, :0]]]]
3| {"s" => [["1-3", ["a", "3"], :0, :0]]}
> XREADGROUP GROUP g bob CLAIM 100000000 STREAMS s >
nil-array
> XREADGROUP GROUP g bob COUNT 2 CLAIM 0 NOACK STREAMS s >
2| [["s", [["1-1", ["a", "1"], :{n}, :1], ["1-2", ["a", "2"], :{n}, :1]]]]
3| {"s" => [["1-1", ["a", "1"], :{n}, :1], ["1-2", ["a", "2"], :{n}, :1]]}
> XPENDING s g - + 10
[["1-1", "bob", :{n}, :2], ["1-2", "bob", :{n}, :2], ["1-3", "bob", :{n}, :1]]
> XREADGROUP GROUP g alice CLAIM 0 STREAMS s 0
2| [["s", []]]
3| {"s" => []}
> XADD s 1-4 a 4
"1-4"
> XDEL s 1-3
:1
> XREADGROUP GROUP g alice CLAIM -5 NOACK STREAMS s >
-ERR min-idle-time must be a positive integer
> XPENDING s g
[:3, "1-1", "1-3", [["bob", "3"]]]
> XREADGROUP GROUP g alice CLAIM x STREAMS s >
-ERR min-idle-time is not an integer or out of range
> XREADGROUP GROUP g alice CLAIM STREAMS s >
-ERR min-idle-time is not an integer or out of range
> XREAD CLAIM 5 STREAMS s 0
-ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead.

# xnack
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
> XNACK s g SILENT IDS 1 1-2
:1
> XNACK s g fail ids 3 1-1 1-2 1-4
:2
> XNACK s g FATAL IDS 1 1-3
:1
> XPENDING s g - + 10
[["1-1", "", :-1, :1], ["1-2", "", :-1, :0], ["1-3", "", :-1, :9223372036854775807]]
> XPENDING s g IDLE 100000000 - + 10
[["1-1", "", :-1, :1], ["1-2", "", :-1, :0], ["1-3", "", :-1, :9223372036854775807]]
> XPENDING s g
[:3, "1-1", "1-3", []]
> XREADGROUP GROUP g alice STREAMS s 0
2| [["s", []]]
3| {"s" => []}
> XREADGROUP GROUP g bob CLAIM 100000000 COUNT 2 STREAMS s >
2| [["s", [["1-1", ["a", "1"], :{n}, :1], ["1-2", ["a", "2"], :{n}, :0]]]]
3| {"s" => [["1-1", ["a", "1"], :{n}, :1], ["1-2", ["a", "2"], :{n}, :0]]}
> XAUTOCLAIM s g carol 100000000 0 JUSTID
["0-0", ["1-3"], []]
> XNACK s g FAIL IDS 1 1-1 RETRYCOUNT 7
:1
> XCLAIM s g carol 100000000 1-1
[["1-1", ["a", "1"]]]
> XPENDING s g - + 1
[["1-1", "carol", :{n}, :8]]
> XNACK s g FAIL IDS 1 1-4 FORCE
:1
> XNACK s g FAIL IDS 1 9-9 FORCE
:0
> XPENDING s g 1-4 + 1
[["1-4", "", :-1, :0]]
> XREADGROUP GROUP g bob CLAIM 100000000 STREAMS s >
2| [["s", [["1-4", ["a", "4"], :{n}, :0], ["1-4", ["a", "4"], :0, :0]]]]
3| {"s" => [["1-4", ["a", "4"], :{n}, :0], ["1-4", ["a", "4"], :0, :0]]}
> XCLAIM s g "" 0 1-4 TIME 0 JUSTID
["1-4"]
> XGROUP DELCONSUMER s g ""
:1
> XDEL s 1-1
:1
> XNACK s g FAIL IDS 1 1-1
:1
> XACK s g 1-1
:0
> XNACK s nog FAIL IDS 1 1-1
-NOGROUP No such key 's' or consumer group 'nog'
> XNACK missing g FAIL IDS 1 1-1
-NOGROUP No such key 'missing' or consumer group 'g'
> XNACK s g FOO IDS 1 1-1
-ERR mode must be SILENT, FAIL, or FATAL
> XNACK s g FAIL FOO 1 1-1
-ERR Unrecognized XNACK option 'FOO'
> XNACK s g FAIL IDS 0 1-1
-ERR numids must be a positive integer
> XNACK s g FAIL IDS 2 1-1
-ERR number of IDs doesn't match numids
> XNACK s g FAIL IDS 1 1-1 1-2
-ERR Unrecognized XNACK option '1-2'
> XNACK s g FAIL IDS 1 1-1 RETRYCOUNT
-ERR Unrecognized XNACK option 'RETRYCOUNT'
> XNACK s g FAIL IDS 1 1-1 RETRYCOUNT x
-ERR value is not an integer or out of range
> XNACK s g FAIL IDS 1 1-1 RETRYCOUNT -1
-ERR Invalid RETRYCOUNT value, must be >= 0
> XNACK s g FAIL IDS 1 x
-ERR Invalid stream ID specified as stream command argument
> XNACK s g FAIL IDS 1
-ERR wrong number of arguments for 'xnack' command
> SET str x
+OK
> XNACK str g FAIL IDS 1 1-1
-WRONGTYPE Operation against a key holding the wrong kind of value

# xread and xreadgroup: maxcount and maxsize
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XADD t 1-1 b 1
"1-1"
> XADD t 1-2 b 2
"1-2"
> XREAD MAXCOUNT 4 COUNT 3 STREAMS s t 0 0
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]], ["t", [["1-1", ["b", "1"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]], "t" => [["1-1", ["b", "1"]]]}
> XREAD MAXSIZE 1 STREAMS s t 0 0
2| [["s", [["1-1", ["a", "1"]]]]]
3| {"s" => [["1-1", ["a", "1"]]]}
> XGROUP CREATE s g 0
+OK
> XGROUP CREATE t g 0
+OK
> XREADGROUP GROUP g c MAXCOUNT 4 STREAMS s t > >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]], ["t", [["1-1", ["b", "1"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]], "t" => [["1-1", ["b", "1"]]]}
> XREADGROUP GROUP g c MAXSIZE 1 STREAMS s t > >
2| [["t", [["1-2", ["b", "2"]]]]]
3| {"t" => [["1-2", ["b", "2"]]]}
> XREADGROUP GROUP g c MAXCOUNT 3 STREAMS t s 1-2 0
2| [["t", []], ["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]]]
3| {"t" => [], "s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]], ["1-3", ["a", "3"]]]}
> XREADGROUP GROUP g c MAXCOUNT 1 CLAIM 0 STREAMS s t > >
2| [["s", [["1-1", ["a", "1"], :{n}, :2]]]]
3| {"s" => [["1-1", ["a", "1"], :{n}, :2]]}
> XPENDING t g
[:2, "1-1", "1-2", [["c", "2"]]]
> XREAD MAXCOUNT 0 STREAMS s 0
-ERR MAXCOUNT must be a positive integer
> XREAD MAXSIZE 0 STREAMS s 0
-ERR MAXSIZE must be a positive integer
> XREAD MAXSIZE x STREAMS s 0
-ERR value is not an integer or out of range
> XREAD MAXCOUNT 2 COUNT 3 STREAMS s 0
-ERR MAXCOUNT must be greater than or equal to COUNT
> XREAD MAXCOUNT 2 COUNT 0 STREAMS s 0
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XREAD MAXCOUNT
-ERR wrong number of arguments for 'xread' command

# xread: maxsize with several streams
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD t 1-1 b 1
"1-1"
> XREAD MAXSIZE 43 STREAMS s t 0 0
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XREAD COUNT 1 MAXSIZE 58 STREAMS s t 0 0
2| [["s", [["1-1", ["a", "1"]]]], ["t", [["1-1", ["b", "1"]]]]]
3| {"s" => [["1-1", ["a", "1"]]], "t" => [["1-1", ["b", "1"]]]}
"##;
