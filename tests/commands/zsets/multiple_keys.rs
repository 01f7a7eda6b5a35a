//! Cases for sorted sets: pop and blocking commands, and commands with several keys.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# zpopmin zpopmax: a flat reply without a count, pairs with a count
> ZADD z 1 a 2 b 3 c 4 d 5 e
:5
> ZPOPMIN z
["a", double"1"]
> ZPOPMAX z
["e", double"5"]
> ZPOPMIN z 2
2| ["b", "2", "c", "3"]
3| [["b", double"2"], ["c", double"3"]]
> ZPOPMAX z 0
[]
> ZPOPMAX z 9
2| ["d", "4"]
3| [["d", double"4"]]
> EXISTS z
:0
> ZPOPMIN missing
[]
> ZPOPMAX missing 2
[]
> ZPOPMIN z -1
-ERR value is out of range, must be positive
> ZPOPMIN z x
-ERR value is out of range, must be positive
> ZPOPMIN z 1 2
-ERR syntax error
> SET s v
+OK
> ZPOPMIN s
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZPOPMAX s 0
-WRONGTYPE Operation against a key holding the wrong kind of value

# zadd of a new key: members in any order, and one of them twice
> ZADD z 2 b 1 10 2 a 1 9 -0 y 0 x
:6
> ZRANGE z 0 -1
["x", "y", "10", "9", "a", "b"]
> ZADD twice CH 1 a 2 b 3 a
:3
> ZRANGE twice 0 -1
["b", "a"]
> ZADD first NX 1 a 2 b 3 a
:2
> ZRANGE first 0 -1
["a", "b"]

# zunion zdiff: an integer member is the same in every encoding
> ZADD small 1 7 2 a
:2
> ZADD large 5 7 1 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx
:2
> SADD ints 7 8
:2
> ZUNIONSTORE all 3 small large ints
:4
> ZSCORE all 7
double"7"
> ZDIFF 4 all large ints missing
["a"]

# zmpop: uses the first key that exists
> ZADD z 1 a 2 b 3 c
:3
> ZMPOP 2 missing z MIN
["z", [["a", double"1"]]]
> ZMPOP 1 z MAX COUNT 5
["z", [["c", double"3"], ["b", double"2"]]]
> ZMPOP 1 z MIN
nil-array
> ZMPOP 0 z MIN
-ERR numkeys should be greater than 0
> ZMPOP x z MIN
-ERR numkeys should be greater than 0
> ZMPOP 2 z MIN
-ERR syntax error
> ZMPOP 1 z foo
-ERR syntax error
> ZMPOP 1 z MIN COUNT 0
-ERR count should be greater than 0
> ZMPOP 1 z MIN COUNT 1 COUNT 2
-ERR syntax error
> SET s v
+OK
> ZMPOP 1 s MIN
-WRONGTYPE Operation against a key holding the wrong kind of value

# bzpopmin bzpopmax bzmpop: reply at once if a key exists
> ZADD z 1 a 2 b 3 c 4 d
:4
> BZPOPMIN missing z 0
["z", "a", double"1"]
> BZPOPMAX z 0
["z", "d", double"4"]
> BZMPOP 0 2 missing z MIN COUNT 5
["z", [["b", double"2"], ["c", double"3"]]]
> BZPOPMIN z 0.001
nil-array
> BZPOPMAX z 0.001
nil-array
> BZMPOP 0.001 1 z MAX
nil-array
> BZPOPMIN z x
-ERR timeout is not a float or out of range
> BZPOPMAX z -1
-ERR timeout is negative
> BZMPOP x 1 z MIN
-ERR timeout is not a float or out of range
> BZMPOP 0 0 z MIN
-ERR numkeys should be greater than 0
> SET s v
+OK
> BZPOPMIN s 0
-WRONGTYPE Operation against a key holding the wrong kind of value
> MULTI
+OK
> BZPOPMIN z 0
+QUEUED
> BZMPOP 0 1 z MIN
+QUEUED
> EXEC
[nil-array, nil-array]

# zunion zinter zdiff: weights and aggregates
> ZADD a 1 x 2 y 3 z
:3
> ZADD b 10 y 20 z 30 w
:3
> SADD p y q
:2
> ZUNION 2 a b WITHSCORES
2| ["x", "1", "y", "12", "z", "23", "w", "30"]
3| [["x", double"1"], ["y", double"12"], ["z", double"23"], ["w", double"30"]]
> ZUNION 2 a b WEIGHTS 2 0.5 AGGREGATE MAX WITHSCORES
2| ["x", "2", "y", "5", "z", "10", "w", "15"]
3| [["x", double"2"], ["y", double"5"], ["z", double"10"], ["w", double"15"]]
> ZINTER 2 a b
["y", "z"]
> ZINTER 2 a b AGGREGATE MIN WITHSCORES
2| ["y", "2", "z", "3"]
3| [["y", double"2"], ["z", double"3"]]
> ZINTER 2 a p WEIGHTS 1 5 WITHSCORES
2| ["y", "7"]
3| [["y", double"7"]]
> ZINTER 2 a missing
[]
> ZDIFF 2 a b
["x"]
> ZDIFF 3 a p missing WITHSCORES
2| ["x", "1", "z", "3"]
3| [["x", double"1"], ["z", double"3"]]
> ZDIFF 2 missing a
[]
> ZUNION 2 a a WEIGHTS inf -inf WITHSCORES
2| ["x", "0", "y", "0", "z", "0"]
3| [["x", double"0"], ["y", double"0"], ["z", double"0"]]
> ZUNION 0 a
-ERR at least 1 input key is needed for 'zunion' command
> ZINTER x a
-ERR value is not an integer or out of range
> ZDIFF 0 a
-ERR at least 1 input key is needed for 'zdiff' command
> ZUNION 3 a b
-ERR syntax error
> ZUNION 2 a b WEIGHTS 1
-ERR syntax error
> ZUNION 2 a b WEIGHTS 1 x
-ERR weight value is not a float
> ZUNION 2 a b AGGREGATE foo
-ERR syntax error
> ZDIFF 2 a b WEIGHTS 1 2
-ERR syntax error
> SET s v
+OK
> ZUNION 2 a s
-WRONGTYPE Operation against a key holding the wrong kind of value

# zunionstore zinterstore zdiffstore: onto an input key, and with an empty result
> ZADD a 1 x 2 y
:2
> ZADD b 10 y 20 z
:2
> ZUNIONSTORE d 2 a b
:3
> ZRANGE d 0 -1 WITHSCORES
2| ["x", "1", "y", "12", "z", "20"]
3| [["x", double"1"], ["y", double"12"], ["z", double"20"]]
> ZINTERSTORE d 2 a b WEIGHTS 1 2
:1
> ZRANGE d 0 -1 WITHSCORES
2| ["y", "22"]
3| [["y", double"22"]]
> ZDIFFSTORE a 2 a b
:1
> ZRANGE a 0 -1 WITHSCORES
2| ["x", "1"]
3| [["x", double"1"]]
> SET s v
+OK
> ZUNIONSTORE s 1 a
:1
> TYPE s
+zset
> ZINTERSTORE s 2 a missing
:0
> EXISTS s
:0
> ZUNIONSTORE d 0 a
-ERR at least 1 input key is needed for 'zunionstore' command
> ZINTERSTORE d 0 a
-ERR at least 1 input key is needed for 'zinterstore' command
> ZDIFFSTORE d 0 a
-ERR at least 1 input key is needed for 'zdiffstore' command
> ZUNIONSTORE d 1 a WITHSCORES
-ERR syntax error

# zintercard: with a limit
> ZADD a 1 x 2 y 3 z
:3
> ZADD b 10 y 20 z 30 w
:3
> ZINTERCARD 2 a b
:2
> ZINTERCARD 2 a b LIMIT 1
:1
> ZINTERCARD 2 a b LIMIT 0
:2
> ZINTERCARD 2 a missing
:0
> ZINTERCARD 1 a LIMIT -1
-ERR LIMIT can't be negative
> ZINTERCARD 1 a LIMIT x
-ERR LIMIT can't be negative
> ZINTERCARD 0 a
-ERR at least 1 input key is needed for 'zintercard' command
> ZINTERCARD 1 a foo
-ERR syntax error

# bzpopmin: serves clients in the order in which they blocked
> BZPOPMIN z 0
4> PING
+PONG
2> BZPOPMAX k z 0
4> PING
+PONG
3> BZMPOP 0 2 k z MIN COUNT 2
4> PING
+PONG
4> ZADD z 1 a 2 b 3 c
:3
1<
["z", "a", double"1"]
2<
["z", "c", double"3"]
3<
["z", [["b", double"2"]]]
4> EXISTS z
:0

# bzpopmin: served by store commands, rename and copy
> ZADD src 5 m
:1
2> BZPOPMIN z 0
4> PING
+PONG
> ZUNIONSTORE z 1 src
:1
2<
["z", "m", double"5"]
2> BZPOPMIN z 0
4> PING
+PONG
> COPY src z
:1
2<
["z", "m", double"5"]
2> BZMPOP 0 1 z MAX
4> PING
+PONG
> RENAME src z
+OK
2<
["z", [["m", double"5"]]]
> EXISTS z
:0

# bzpopmin: not served by a key of another type or one that is deleted again
> BZPOPMIN z 0
4> PING
+PONG
2> RPUSH z x
:1
2> DEL z
:1
2> MULTI
+OK
2> ZADD z 1 a
+QUEUED
2> ZREM z a
+QUEUED
2> EXEC
[:1, :1]
2> ZINCRBY z 1.5 b
double"1.5"
1<
["z", "b", double"1.5"]

# bzpopmin: timeout
> BZPOPMIN z 0.01
nil-array
> BZPOPMAX z k 0.01
nil-array
> BZMPOP 0.01 1 z MIN
nil-array

# sorted sets: bounds in old number formats
> ZADD z 0x10 a
:1
> ZSCORE z a
double"16"
> ZCOUNT z (0x0f 0x1p5
:1
> ZCOUNT z " 1" 20
:1
> ZRANGE z -inf +inf BYSCORE LIMIT -1 1
[]
"##;
