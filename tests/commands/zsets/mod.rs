//! Cases for sorted sets: members, scores, ZSCAN, ZRANDMEMBER and encodings.

pub(crate) mod multiple_keys;
pub(crate) mod ranges;

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# zadd: all options, and forbidden combinations
> ZADD z 1 a 2 b 1 c
:3
> ZADD z 1 a
:0
> ZADD z 3 a 4 d
:1
> ZADD z CH 3 a 5 d 6 e
:2
> ZADD z NX 9 a 7 f
:1
> ZADD z XX 9 a 7 g
:0
> ZADD z GT CH 8 a 8 b
:1
> ZADD z LT CH 8 a 1 b 10 h
:3
> ZADD z XX GT CH 9 a 9 new
:1
> ZADD z INCR 1.5 a
double"10.5"
> ZADD z NX INCR 1 a
nil
> ZADD z XX INCR 1 missing
nil
> ZADD z GT INCR -1 a
nil
> ZADD z LT INCR -1 a
double"9.5"
> ZRANGE z 0 -1 WITHSCORES
2| ["b", "1", "c", "1", "d", "5", "e", "6", "f", "7", "a", "9.5", "h", "10"]
3| [["b", double"1"], ["c", double"1"], ["d", double"5"], ["e", double"6"], ["f", double"7"], ["a", double"9.5"],
  ["h", double"10"]]
> ZADD missing XX 1 a
:0
> EXISTS missing
:0
> ZADD z NX XX 1 a
-ERR XX and NX options at the same time are not compatible
> ZADD z NX GT 1 a
-ERR GT, LT, and/or NX options at the same time are not compatible
> ZADD z GT LT 1 a
-ERR GT, LT, and/or NX options at the same time are not compatible
> ZADD z INCR 1 a 2 b
-ERR INCR option supports a single increment-element pair
> ZADD z 1
-ERR wrong number of arguments for 'zadd' command
> ZADD z 1 a 2
-ERR syntax error
> ZADD z NX
-ERR wrong number of arguments for 'zadd' command
> ZADD z x a
-ERR value is not a valid float
> ZADD z 1 a nan b
-ERR value is not a valid float
> ZADD z 1e400 a
-ERR value is not a valid float
> ZADD z INCR inf a
double"inf"
> ZADD z INCR -inf a
-ERR resulting score is not a number (NaN)
> SET s v
+OK
> ZADD s x a
-ERR value is not a valid float
> ZADD s 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value

# zincrby: adds to the score, also of a missing member
> ZINCRBY z 2 a
double"2"
> ZINCRBY z -0.5 a
double"1.5"
> ZINCRBY z inf b
double"inf"
> ZINCRBY z -inf b
-ERR resulting score is not a number (NaN)
> ZINCRBY z x a
-ERR value is not a valid float
> ZINCRBY z 1
-ERR wrong number of arguments for 'zincrby' command
> SET s v
+OK
> ZINCRBY s 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value

# zrem: removing the last member deletes the key
> ZADD z 1 a 2 b 3 c
:3
> ZREM z a x b
:2
> ZREM z x
:0
> ZREM z c c
:1
> EXISTS z
:0
> ZREM z a
:0
> ZREM z
-ERR wrong number of arguments for 'zrem' command
> SET s v
+OK
> ZREM s a
-WRONGTYPE Operation against a key holding the wrong kind of value

# zmscore: more members than a batch of lookups
> ZADD z 1 a 2 b 3 xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx
:3
> ZMSCORE z a - - - - - - - - - - - - - - b a - b
[double"1", nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, double"2", double"1", nil, double"2"]

# zscore zmscore zcard: formats of scores
> ZADD z 1 a 0.1 b 1e17 c 1e22 d 0.00001 e 123456789.123456789 f inf g -inf h 5e-324 i -3.5 j
:10
> ZMSCORE z a b c d e f g h i j missing
[double"1", double"0.1", double"100000000000000000", double"1e+22", double"0.00001", double"1.2345678912345679e+8",
  double"inf", double"-inf", double"5e-324", double"-3.5", nil]
> ZSCORE z b
double"0.1"
> ZSCORE z missing
nil
> ZSCORE missing a
nil
> ZMSCORE missing a b
[nil, nil]
> ZCARD z
:10
> ZCARD missing
:0
> SET s v
+OK
> ZSCORE s a
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZMSCORE s a
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZCARD s
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZSCORE z
-ERR wrong number of arguments for 'zscore' command
> ZMSCORE z
-ERR wrong number of arguments for 'zmscore' command
> ZCARD z a
-ERR wrong number of arguments for 'zcard' command

# zrandmember: all members, and errors
> ZADD z 1 a
:1
> ZRANDMEMBER z
"a"
> ZRANDMEMBER z 5
["a"]
> ZRANDMEMBER z -3 WITHSCORES
2| ["a", "1", "a", "1", "a", "1"]
3| [["a", double"1"], ["a", double"1"], ["a", double"1"]]
> ZRANDMEMBER z 0
[]
> ZRANDMEMBER missing
nil
> ZRANDMEMBER missing 3
[]
> ZRANDMEMBER z x
-ERR value is not an integer or out of range
> ZRANDMEMBER z 1 foo
-ERR syntax error
> ZRANDMEMBER z -9223372036854775808
-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807
> ZRANDMEMBER z -9223372036854775807 WITHSCORES
-ERR value is out of range
> SET s v
+OK
> ZRANDMEMBER s
-WRONGTYPE Operation against a key holding the wrong kind of value

# zscan: all members, patterns, noscores
> ZADD z 1 a 0.1 b 3 cc
:3
> ZSCAN z 0
["0", ["b", "0.1", "a", "1", "cc", "3"]]
> ZSCAN z 0 MATCH c* COUNT 5
["0", ["cc", "3"]]
> ZSCAN z 0 NOSCORES
["0", ["b", "a", "cc"]]
> ZSCAN missing 0
["0", []]
> ZSCAN z x
-ERR invalid cursor
> ZSCAN z 0 COUNT 0
-ERR syntax error
> ZSCAN z 0 foo
-ERR syntax error
> ZSCAN z 0 NOVALUES
-ERR NOVALUES option can only be used in HSCAN
> SET s v
+OK
> ZSCAN s 0
-WRONGTYPE Operation against a key holding the wrong kind of value

# encodings of sorted sets
> CONFIG SET zset-max-listpack-entries 3 zset-max-listpack-value 5
+OK
> ZADD z 1 a 2 b 3 c
:3
> OBJECT ENCODING z
"listpack"
> ZADD z 1 d
:1
> OBJECT ENCODING z
"skiplist"
> ZREM z a b c
:3
> OBJECT ENCODING z
"skiplist"
> ZUNIONSTORE d 1 z
:1
> OBJECT ENCODING d
"listpack"
> ZADD d 1 longer
:1
> OBJECT ENCODING d
"skiplist"
> ZSCORE d longer
double"1"
> ZRANGE d 0 -1 REV WITHSCORES
2| ["longer", "1", "d", "1"]
3| [["longer", double"1"], ["d", double"1"]]
> ZSCAN d 0 MATCH lo* COUNT 100
["0", ["longer", "1"]]
> TYPE d
+zset
> CONFIG SET zset-max-listpack-entries 128 zset-max-listpack-value 64
+OK
"##;
