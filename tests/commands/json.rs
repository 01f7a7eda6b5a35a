//! Cases for the JSON commands.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# json: a document is a key like any other
> JSON.SET k $ {"a":1}
+OK
> TYPE k
+ReJSON-RL
> OBJECT ENCODING k
"raw"
> EXPIRE k 100
:1
> JSON.SET k . [1]
+OK
> TTL k
:{~100}
> COPY k c
:1
> JSON.ARRAPPEND k $ 2
[:2]
> JSON.MGET k c missing $
["[[1,2]]", "[[1]]", nil]
> GET k
-WRONGTYPE Operation against a key holding the wrong kind of value
> SET s x
+OK
> JSON.GET s
-Existing key has wrong Redis type
> JSON.SET s $ 1
-Existing key has wrong Redis type
> JSON.MGET s k [0]
[nil, "1"]

# json.get: dialects, several paths and white space
> JSON.SET k $ {"a":1,"f":1.5,"s":"foo","b":true,"n":null,"o":{"a":2},"l":[1,"two",{"a":3}]}
+OK
> JSON.GET k o
"\{\"a\":2}"
> JSON.GET k ..a
"1"
> JSON.GET k $..a
"[1,2,3]"
> JSON.GET k $.zz
"[]"
> JSON.GET k .zz
-ERR Path does not exist
> JSON.GET k .a .f .a
"\{\".a\":1,\".f\":1.5}"
> JSON.GET k .a $.zz
"\{\".a\":[1],\"$.zz\":[]}"
> JSON.GET k INDENT - $.o NEWLINE | space _ NOESCAPE
"[|-\{|--\"a\":_2|-}|]"
> JSON.GET k $.l.length()
"[3]"
> JSON.DEL k $.l.length()
-ERR computed/projection expressions are only supported by JSON.GET/JSON.MGET/JSON.RESP
> JSON.GET missing $[
nil
> JSON.GET k INDENT
-ERR wrong number of arguments for 'json.get' command
> JSON.GET k FORMAT EXPAND $.l .b
2| -ERR FORMAT argument is not supported on RESP2
3| [[[:1, "two", {"a" => :3}]], [#t]]
> JSON.GET k FORMAT EXPAND1 $.l[*]
2| -ERR FORMAT argument is not supported on RESP2
3| [[:1, "\"two\"", "\{\"a\":3}"]]
> JSON.GET k FORMAT EXPAND $.l $.l[0]]
2| -ERR FORMAT argument is not supported on RESP2
3| -Error at position 6: expected '.', '[' or the end of the path
> JSON.GET k FORMAT STRINGS
2| -ERR FORMAT argument is not supported on RESP2
3| -ERR wrong reply format
> JSON.RESP k $.l
[[+"[", :1, "two", [+"\{", "a", :3]]]
> JSON.RESP k .f
double"1.5"
> JSON.RESP k .b
+true

# json.set: conditions, new members and errors
> JSON.SET k $.a 1
-ERR new objects must be created at the root
> JSON.SET k $ 1 XX
nil
> JSON.SET k $ {"a":{"a":1},"l":[1]} NX
+OK
> JSON.SET k $ 1 NX
nil
> JSON.SET k $.b 2 XX
nil
> JSON.SET k $.b 2 NX FORMAT JSON
+OK
> JSON.SET k $.b 3 NX
nil
> JSON.SET k $.x.y 3
nil
> JSON.SET k $..a {"a":0}
+OK
> JSON.SET k $.l[1] 3
-ERR array index out of range
> JSON.SET k $..new 3
-Err wrong static path
> JSON.SET k $.b [1,]
-trailing comma at line 1 column 4
> JSON.SET k $.b "\"\xff\""
-Couldn't parse as UTF-8 string
> JSON.SET k $.b 1 NX XX
-ERR syntax error
> JSON.GET k
"\{\"a\":\{\"a\":0},\"l\":[1],\"b\":2}"
> JSON.SET k $ {"v":[0.123456,2.0],"w":[0.123456,2]} FPHA FP16
+OK
> JSON.SET k $ [1e9] FPHA FP16
-ERR value out of range for the FPHA type
> JSON.SET k $ [1.0] FPHA FP8
-ERR invalid FPHA type
> JSON.GET k
"\{\"v\":[0.1235,2.0],\"w\":[0.123456,2]}"

# json.mset checks all writes before the first
> JSON.MSET k $ {"a":1} c $ [1]
+OK
> JSON.MSET k $.a 2 c $[0] nope
-expected ident at line 1 column 2
> JSON.MSET k $.a 2 new $.a 1
-ERR new objects must be created at the root
> JSON.MSET k $.a 2 c
-ERR wrong number of arguments for 'json.mset' command
> JSON.MSET k $.b 2 k $.x.y 3 c $[0] 4
+OK
> JSON.MGET k c .
["\{\"a\":1,\"b\":2}", "[4]"]

# json.merge
> JSON.MERGE k $ {"x":null,"a":{"a":{"b":1},"c":2}}
+OK
> JSON.MERGE k $ {"x":null,"n":{"p":null,"q":[null]}}
+OK
> JSON.MERGE k $..a {"c":null,"d":4}
+OK
> JSON.MERGE k $.n.q null
+OK
> JSON.MERGE k $.new {"z":null}
+OK
> JSON.MERGE k $.no.parent 1
nil
> JSON.GET k
"\{\"a\":\{\"a\":\{\"b\":1,\"d\":4},\"d\":4},\"n\":\{\"q\":null},\"new\":\{\"z\":null}}"

# json.del and json.clear
> JSON.SET k $ {"a":1,"f":1.5,"s":"foo","b":true,"n":null,"o":{"a":2},"l":[1,"two",{"a":3}]}
+OK
> JSON.DEL k $..a
:3
> JSON.FORGET k .zz
:0
> JSON.CLEAR k $.*
:2
> JSON.GET k
"\{\"f\":0,\"s\":\"foo\",\"b\":true,\"n\":null,\"o\":\{},\"l\":[]}"
> JSON.DEL k $.*
:6
> EXISTS k
:0
> JSON.DEL k
:0
> JSON.CLEAR k
-ERR could not perform this operation on a key that doesn't exist

# json: numbers, booleans and strings
> JSON.SET k $ {"a":1,"f":1.5,"s":"foo","b":true,"n":null,"o":{"a":2},"l":[1,"two",{"a":3}]}
+OK
> JSON.NUMINCRBY k $["a","f","s"] 1
2| "[2,2.5,null]"
3| [:2, double"2.5", nil]
> JSON.NUMMULTBY k ..a 2
2| "6"
3| [:4, :4, :6]
> JSON.NUMPOWBY k .f 2
2| "6.25"
3| [double"6.25"]
> JSON.NUMINCRBY k .s 1
2| -ERR Path does not exist or does not contains a number
3| [nil]
> JSON.NUMINCRBY k $.a true
-bad input number
> JSON.NUMMULTBY k $..a 2000000000000000000
-ERR numeric overflow
> JSON.NUMMULTBY k $.f 1e308
-ERR result is not a number
> JSON.GET k $..a
"[4,4,6]"
> JSON.TOGGLE k .b
"false"
> JSON.TOGGLE k $["b","a"]
[:1, nil]
> JSON.TOGGLE k .a
-ERR Path does not exist or not a bool
> JSON.STRAPPEND k $["s","a"] "\"\\u00e9\""
[:5, nil]
> JSON.STRAPPEND k .s 1
-WRONGTYPE wrong type of path value - expected string
> JSON.STRAPPEND k "\"x\""
-ERR Path does not exist or not a string
> JSON.STRLEN k .s
:5

# json: arrays
> JSON.SET k $ {"l":[1,2],"a":0}
+OK
> JSON.ARRAPPEND k $.* 3 {"x":1,"y":2}
[:4, nil]
> JSON.ARRINSERT k .l -1 1.0
:5
> JSON.ARRINSERT k .l 6 0
-ERR index out of bounds
> JSON.ARRINSERT k .l x 0
-Couldn't parse as integer
> JSON.ARRINDEX k $.* {"y":2,"x":1}
[:4, nil]
> JSON.ARRINDEX k .l 1.0
:3
> JSON.ARRINDEX k .l 3 0 2
:-1
> JSON.ARRINDEX k .a 3
-WRONGTYPE wrong type of path value - expected array
> JSON.ARRPOP k FORMAT EXPAND $.l 1
2| -ERR FORMAT argument is not supported on RESP2
3| [:2]
> JSON.ARRPOP k FORMAT EXPAND .l
2| -ERR FORMAT argument is not supported on RESP2
3| -Legacy paths are supported only with FORMAT STRINGS
> JSON.SET k $.l [1,2,3,4,5]
+OK
> JSON.ARRPOP k $.* -9
["1", nil]
> JSON.ARRTRIM k .l 1 -2
:2
> JSON.ARRPOP k .l
"4"
> JSON.ARRTRIM k $.l 1 0
[:0]
> JSON.ARRPOP k .l
nil
> JSON.ARRPOP k .a
-ERR Path does not exist or not an array

# json: values that match twice or lie inside another match
> JSON.SET k $ [1,[1,2,3,4,5,6],"s",true]
+OK
> JSON.NUMINCRBY k $[0,0] 1
2| "[2,3]"
3| [:2, :3]
> JSON.ARRPOP k $[1,1] -2
["5", "4"]
> JSON.ARRTRIM k $[1,1] 1 9
[:3, :2]
> JSON.STRAPPEND k $[2,2] "\"x\""
[:2, :3]
> JSON.TOGGLE k $[3,3]
[:0, :1]
> JSON.GET k
"[3,[3,6],\"sxx\",true]"
> JSON.SET k $ {"a":[0,{"a":[1,2]}]}
+OK
> JSON.ARRINSERT k $..a 0 9
[:3, :3]
> JSON.ARRINSERT k $..a 4 9
-ERR index out of bounds
> JSON.ARRPOP k $..a
["\{\"a\":[9,1]}", "2"]
> JSON.GET k
"\{\"a\":[9,0]}"
> JSON.SET k $ [[1,{"a":[2,[3,4]],"b":5},6]]
+OK
> JSON.ARRPOP k $..* 1
["\{\"a\":[2],\"b\":5}", nil, nil, nil, "[3]", nil, nil, "4", nil, nil]

# json: a large array that matches many times is searched once
> EVAL "return redis.call('JSON.SET', 'k', '$', '[[' .. ('0,'):rep(500000) .. '1],[' .. ('1,'):rep(5000) .. '1]]')" 0
+OK
> EVAL "local r = redis.call('JSON.ARRINDEX', 'k', '$[' .. ('0,'):rep(50000) .. '1]', 1) return {#r, r[1], r[50000], r[50001]}" 0
[:50001, :500000, :500000, :0]

# json: descriptions, and what is missing
> JSON.SET k $ {"a":1,"f":1.5,"s":"foo","b":true,"n":null,"o":{"a":2},"l":[1,"two",{"a":3}]}
+OK
> JSON.TYPE k $.*
2| ["integer", "number", "string", "boolean", "null", "object", "array"]
3| [["integer", "number", "string", "boolean", "null", "object", "array"]]
> JSON.TYPE k
2| "object"
3| ["object"]
> JSON.TYPE missing $
2| nil
3| [nil]
> JSON.OBJKEYS k $["o","a"]
[["a"], nil]
> JSON.OBJKEYS k .a
-ERR Path does not exist or not an object
> JSON.OBJLEN k
:7
> JSON.OBJLEN k .zz
nil
> JSON.OBJLEN missing $
-ERR Path does not exist or not an object
> JSON.ARRLEN k $["l","a"]
[:3, nil]
> JSON.ARRLEN k .zz
-ERR Path does not exist
> JSON.ARRLEN missing
nil
> JSON.STRLEN missing $
-ERR could not perform this operation on a key that doesn't exist
> JSON.STRLEN k .a
-WRONGTYPE wrong type of path value - expected string
> JSON.DEBUG MEMORY k $.s
[:4]
> JSON.DEBUG MEMORY missing
:0
> JSON.DEBUG HELP
["MEMORY <key> [path] - reports memory usage", "HELP                - this message"]
> JSON.DEBUG NOPE
-ERR unknown subcommand - try `JSON.DEBUG HELP`

# json: changes are notified, and only changes break a transaction
> JSON.SET k $ {"l":[],"a":1}
+OK
> CONFIG SET notify-keyspace-events Edgn
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> WATCH k
+OK
> JSON.ARRPOP k .l
nil
> JSON.DEL k $.zz
:0
> MULTI
+OK
> JSON.ARRAPPEND k .l 1
+QUEUED
> EXEC
[:1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:json.arrappend", "k"]
> JSON.FORGET k
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:json.del", "k"]
> JSON.MSET k $ 1
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:json.mset", "k"]
> CONFIG SET notify-keyspace-events ""
+OK

# json: a change cannot make a document deeper than 127 levels
> EVAL "return redis.call('JSON.SET', 'k', '$', ('['):rep(126) .. (']'):rep(126))" 0
+OK
> JSON.ARRAPPEND k $..* [[]]
-ERR recursion limit exceeded
> JSON.SET k $[0] [[]]
+OK
> EVAL "return redis.pcall('JSON.SET', 'k', '$[0][0]', ('['):rep(126) .. (']'):rep(126))" 0
-ERR recursion limit exceeded{*}
> EVAL "return redis.pcall('JSON.SET', 'k', '$[0]', ('['):rep(126) .. (']'):rep(126))" 0
+OK

# json: many matches cannot multiply a value or a reply beyond proto-max-bulk-len
> EVAL "return redis.call('JSON.SET', 'k', '$', cjson.encode({('x'):rep(600000), 1}))" 0
+OK
> CONFIG SET proto-max-bulk-len 1mb
+OK
> JSON.GET k $[0,0,0]
-ERR the reply is longer than proto-max-bulk-len or the limits of the client allow
> EVAL "return redis.pcall('JSON.SET', 'k', '$[*]', redis.call('JSON.GET', 'k', '[0]'))" 0
-ERR the command would add more to the document than proto-max-bulk-len allows{*}
> CONFIG SET proto-max-bulk-len 512mb
+OK
> JSON.DEL k $[0]
:1
> JSON.GET k
"[1]"
"##;
