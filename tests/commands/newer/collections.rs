//! Cases for the newer commands and options for lists, sets and sorted sets.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# lmovem: one element without a count
> RPUSH src 1 2 3
:3
> LMOVEM src dst LEFT RIGHT
["1"]
> LMOVEM src dst RIGHT LEFT
["3"]
> LRANGE dst 0 -1
["3", "1"]
> LMOVEM missing dst LEFT RIGHT
nil-array

# lmovem: one by one or as a whole, to every end
> RPUSH a 1 2 3 4
:4
> LMOVEM a b LEFT LEFT COUNT 2 OBO
["2", "1"]
> LMOVEM a b LEFT LEFT COUNT 9 BULK
["3", "4"]
> EXISTS a
:0
> LRANGE b 0 -1
["3", "4", "2", "1"]
> LMOVEM b c RIGHT RIGHT COUNT 2 OBO
["1", "2"]
> LMOVEM b c RIGHT RIGHT COUNT 2 BULK
["3", "4"]
> LMOVEM c d RIGHT LEFT COUNT 2 OBO
["3", "4"]
> LMOVEM c d LEFT RIGHT COUNT 2 BULK
["1", "2"]
> LRANGE d 0 -1
["3", "4", "1", "2"]

# lmovem: exactly as many as wanted
> RPUSH src a b
:2
> LMOVEM src dst LEFT RIGHT EXACTLY 3 BULK
nil-array
> LMOVEM missing dst LEFT RIGHT EXACTLY 1 BULK
nil-array
> LLEN src
:2
> LMOVEM src dst LEFT RIGHT EXACTLY 2 OBO
["a", "b"]
> EXISTS src
:0

# lmovem: within one list
> RPUSH l 1 2 3 4
:4
> EXPIRE l 100
:1
> LMOVEM l l LEFT LEFT COUNT 3 BULK
["1", "2", "3"]
> LMOVEM l l LEFT LEFT COUNT 3 OBO
["3", "2", "1"]
> LRANGE l 0 -1
["3", "2", "1", "4"]
> LMOVEM l l RIGHT RIGHT COUNT 9 OBO
["4", "1", "2", "3"]
> LMOVEM l l LEFT RIGHT COUNT 9 OBO
["4", "1", "2", "3"]
> LMOVEM l l LEFT RIGHT COUNT 3 OBO
["4", "1", "2"]
> LRANGE l 0 -1
["3", "4", "1", "2"]
> TTL l
:{~100}

# lmovem: errors
> SET s v
+OK
> RPUSH l a
:1
> LMOVEM s l LEFT LEFT
-WRONGTYPE Operation against a key holding the wrong kind of value
> LMOVEM l s LEFT LEFT
-WRONGTYPE Operation against a key holding the wrong kind of value
> LMOVEM l d LEFT UP
-ERR syntax error
> LMOVEM l d LEFT LEFT COUNT
-ERR syntax error
> LMOVEM l d LEFT LEFT COUNT 2
-ERR syntax error
> LMOVEM l d LEFT LEFT COUNT 2 OBO BULK
-ERR syntax error
> LMOVEM l d LEFT LEFT OBO
-ERR syntax error
> LMOVEM l d LEFT LEFT COUNT 0 OBO
-ERR count should be greater than 0
> LMOVEM l d LEFT LEFT COUNT x OBO
-ERR count should be greater than 0
> LMOVEM l d LEFT
-ERR wrong number of arguments for 'lmovem' command
> BLMOVEM l d LEFT LEFT
-ERR wrong number of arguments for 'blmovem' command
> BLMOVEM l d LEFT LEFT x
-ERR timeout is not a float or out of range
> LLEN l
:1

# blmovem: waits until there are enough elements, and does not hold up others
> BLMOVEM q all LEFT RIGHT 0 EXACTLY 3 BULK
3> PING
+PONG
2> BLMOVEM q some LEFT RIGHT 0 COUNT 2 BULK
3> PING
+PONG
3> RPUSH q a
:1
2<
["a"]
3> RPUSH q b c
:2
3> RPUSH q d e
:4
1<
["b", "c", "d"]
3> LRANGE q 0 -1
["e"]

# blmovem: null after the timeout and in transactions
> BLMOVEM q d LEFT RIGHT 0.01
nil-array
> RPUSH q a
:1
> BLMOVEM q d LEFT RIGHT 0.01 EXACTLY 2 OBO
nil-array
> MULTI
+OK
> BLMOVEM q d LEFT RIGHT 0 EXACTLY 2 OBO
+QUEUED
> BLMOVEM q d LEFT RIGHT 0
+QUEUED
> BLMOVEM q d LEFT RIGHT 0
+QUEUED
> EXEC
[nil-array, ["a"], nil-array]

# sunioncard sdiffcard
> SADD a 1 2 3 x
:4
> SADD b 2 3 y
:3
> SADD c 3 z z2
:3
> SUNIONCARD 3 a b c
:7
> SUNIONCARD 4 a a missing b
:5
> SUNIONCARD 1 missing
:0
> SUNIONCARD 3 a b c LIMIT 3
:3
> SUNIONCARD 3 a b c LIMIT 6
:6
> SUNIONCARD 3 a b c LIMIT 0
:7
> SUNIONCARD 9 a b c a b c a b c
:7
> SUNIONCARD 9 a b c a b c a b c LIMIT 5
:5
> SUNIONCARD 3 a b c APPROX
:7
> SUNIONCARD 3 a b c LIMIT 5 APPROX
:5
> SUNIONCARD 2 missing missing APPROX LIMIT 0
:0
> SDIFFCARD 1 a APPROX
-ERR syntax error
> SDIFFCARD 1 a
:4
> SDIFFCARD 2 a b
:2
> SDIFFCARD 3 a b c
:2
> SDIFFCARD 3 a b c LIMIT 1
:1
> SDIFFCARD 2 a b LIMIT 1
:1
> SDIFFCARD 2 a a
:0
> SDIFFCARD 2 missing a
:0
> SDIFFCARD 2 a missing
:4
> SDIFFCARD 2 b a LIMIT 0
:1
> SET s v
+OK
> SUNIONCARD 2 a s
-WRONGTYPE Operation against a key holding the wrong kind of value
> SDIFFCARD 2 missing s
-WRONGTYPE Operation against a key holding the wrong kind of value
> SUNIONCARD 0 a
-ERR numkeys should be greater than 0
> SDIFFCARD x a
-ERR numkeys should be greater than 0
> SDIFFCARD 3 a b
-ERR Number of keys can't be greater than number of args
> SUNIONCARD 1 a LIMIT -1
-ERR LIMIT can't be negative
> SUNIONCARD 1 a LIMIT
-ERR syntax error
> SDIFFCARD 1 a b
-ERR syntax error
> SUNIONCARD 1
-ERR wrong number of arguments for 'sunioncard' command

# sismember xx: tells a missing key from a missing member
> SADD s a
:1
> SISMEMBER s a XX
:1
> SISMEMBER s b XX
:0
> SISMEMBER missing a XX
:-1
> SISMEMBER missing a
:0
> SISMEMBER s a NX
-ERR wrong number of arguments for 'sismember' command
> SISMEMBER s a XX XX
-ERR wrong number of arguments for 'sismember' command

# aggregate count: how many inputs hold the member
> ZADD a 5 x 7 y
:2
> ZADD b -3 y 4 z
:2
> SADD s y
:1
> ZUNION 3 a b s AGGREGATE COUNT WITHSCORES
2| ["x", "1", "z", "1", "y", "3"]
3| [["x", double"1"], ["z", double"1"], ["y", double"3"]]
> ZINTERSTORE d 2 a b WEIGHTS 2 0.5 AGGREGATE COUNT
:1
> ZSCORE d y
double"2.5"
> ZUNIONSTORE d 2 a b AGGREGATE COUNT
:3
> ZUNIONSTORE d 1 missing AGGREGATE COUNT
:0
> EXISTS d
:0
> ZUNION 1 a AGGREGATE AVG
-ERR syntax error

# zmove: by either end or by score
> ZADD src 1 a 2 b 3 c 4 d 5 e 5 f
:6
> ZADD dst 9 a
:1
> ZMOVE src dst MIN
[["a", double"1"]]
> ZMOVE src dst MAX COUNT 2
[["f", double"5"], ["e", double"5"]]
> ZMOVE src dst BYSCORE (2 +inf COUNT 1
[["c", double"3"]]
> ZMOVE src dst BYSCORE 7 8
nil-array
> ZMOVE src dst MIN COUNT 0
nil-array
> ZMOVE src src MIN
nil-array
> ZMOVE missing dst MIN
nil-array
> ZRANGE dst 0 -1
["a", "c", "e", "f"]
> ZMOVE src dst BYSCORE -inf +inf
[["b", double"2"], ["d", double"4"]]
> EXISTS src
:0
> SET s v
+OK
> ZMOVE s dst MIN
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZMOVE dst s MIN
-WRONGTYPE Operation against a key holding the wrong kind of value
> ZMOVE missing s MIN
nil-array
> ZMOVE dst d FIRST
-ERR syntax error
> ZMOVE dst d MIN COUNT
-ERR syntax error
> ZMOVE dst d MIN COUNT -1
-ERR value is out of range, must be positive
> ZMOVE dst d MIN COUNT 1 x
-ERR syntax error
> ZMOVE dst d BYSCORE a 1
-ERR min or max is not a float
> ZMOVE dst d BYSCORE 1
-ERR syntax error
> ZMOVE dst d
-ERR wrong number of arguments for 'zmove' command
> ZCARD dst
:6

# bzmove: waits for a member
2> BZMOVE src dst MAX 0 COUNT 2
> PING
+PONG
> ZADD src 1 a 2 b 3 c
:3
2<
[["c", double"3"], ["b", double"2"]]
> BZMOVE missing dst MIN 0.01
nil-array
> BZMOVE src dst MIN 0 COUNT 0
-ERR count should be greater than 0
> BZMOVE src dst BYSCORE 0
-ERR syntax error
> BZMOVE src dst MIN x
-ERR timeout is not a float or out of range
> BZMOVE src dst MIN
-ERR wrong number of arguments for 'bzmove' command

# zmovemember: by name, in the order of the request
> ZADD src 1 a 2 b 3 c 4 d
:4
> ZADD dst 9 b
:1
> ZMOVEMEMBER src dst NX MEMBERS 4 d b missing d
[["d", double"4"]]
> ZMOVEMEMBER src dst XX MEMBERS 2 a b
[["b", double"2"]]
> ZMOVEMEMBER src dst MEMBERS 1 d
nil-array
> ZMOVEMEMBER src src MEMBERS 1 a
nil-array
> ZMOVEMEMBER missing dst MEMBERS 1 a
nil-array
> ZMOVEMEMBER src dst MEMBERS 2 c a
[["c", double"3"], ["a", double"1"]]
> EXISTS src
:0
> ZMOVEMEMBER dst d MEMBERS 0 a
-ERR Number of members must be a positive integer
> ZMOVEMEMBER dst d MEMBERS 2 a
-ERR The `nummembers` parameter must match the number of arguments
> ZMOVEMEMBER dst d NX XX MEMBERS 1 a
-ERR syntax error
> ZMOVEMEMBER dst d MEMBER 1 a
-ERR syntax error
> ZMOVEMEMBER dst d MEMBERS 1
-ERR wrong number of arguments for 'zmovemember' command

# xx: the ranges of a missing sorted set are null
> ZADD z 1 a
:1
> ZRANGE missing 0 -1 XX
nil-array
> ZRANGE missing 0 -1
[]
> ZRANGE z 5 9 XX
[]
> ZREVRANGE missing 0 -1 XX
nil-array
> ZRANGEBYSCORE missing 0 1 XX LIMIT 0 1
nil-array
> ZREVRANGEBYSCORE missing 1 0 XX
nil-array
> ZRANGEBYLEX missing - + XX
nil-array
> ZREVRANGEBYLEX missing + - XX
nil-array
> ZRANGESTORE d missing 0 -1 XX
-ERR syntax error
"##;
