//! Cases for XREAD.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# xread
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD t 3-1 b 1
"3-1"
> XREAD STREAMS s 0
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XREAD COUNT 1 STREAMS s t 0 0
2| [["s", [["1-1", ["a", "1"]]]], ["t", [["3-1", ["b", "1"]]]]]
3| {"s" => [["1-1", ["a", "1"]]], "t" => [["3-1", ["b", "1"]]]}
> XREAD STREAMS s t 1-2 0
2| [["t", [["3-1", ["b", "1"]]]]]
3| {"t" => [["3-1", ["b", "1"]]]}
> XREAD STREAMS s $
nil-array
> XREAD STREAMS s t missing + + +
2| [["s", [["1-2", ["a", "2"]]]], ["t", [["3-1", ["b", "1"]]]]]
3| {"s" => [["1-2", ["a", "2"]]], "t" => [["3-1", ["b", "1"]]]}
> XREAD BLOCK 1 STREAMS s 1-2
nil-array
> XREAD BLOCK -1 STREAMS s 0
-ERR timeout is negative
> XREAD BLOCK x STREAMS s 0
-ERR timeout is not an integer or out of range
> XREAD STREAMS s t 0
-ERR Unbalanced 'xread' list of streams: for each stream key an ID, '+', or '$' must be specified.
> XREAD FOO STREAMS s 0
-ERR syntax error
> XREAD STREAMS s x
-ERR Invalid stream ID specified as stream command argument
> XREAD STREAMS s >
-ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.
> XREAD GROUP g c STREAMS s 0
-ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.
> XREAD NOACK STREAMS s 0
-ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.
> SET str x
+OK
> XREAD STREAMS str 0
-WRONGTYPE Operation against a key holding the wrong kind of value
> MULTI
+OK
> XREAD BLOCK 0 STREAMS s $
+QUEUED
> EXEC
[nil-array]
"##;
