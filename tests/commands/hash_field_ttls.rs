//! Cases for fields with deadlines. Redis 8.8.0 gives the same replies.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# hexpire: replies and conditions
> HSET h a 1 b 2 c 3
:3
> HEXPIRE h 100 FIELDS 3 a b nowhere
[:1, :1, :-2]
> HTTL h FIELDS 4 a b c nowhere
[:{~100}, :{~100}, :-1, :-2]
> HEXPIRE h 200 NX FIELDS 2 a c
[:0, :1]
> HEXPIRE h 300 XX FIELDS 2 a nowhere
[:1, :-2]
> HEXPIRE h 150 GT FIELDS 2 a c
[:0, :0]
> HEXPIRE h 400 GT FIELDS 1 a
[:1]
> HEXPIRE h 500 LT FIELDS 1 a
[:0]
> HPERSIST h FIELDS 1 c
[:1]
> HPERSIST h FIELDS 1 c
[:-1]
> HEXPIRE h 100 GT FIELDS 1 c
[:0]
> HEXPIRE h 100 LT FIELDS 1 c
[:1]
> HEXPIRE missing 100 FIELDS 2 a b
[:-2, :-2]
> HTTL missing FIELDS 2 a b
[:-2, :-2]
> HPERSIST missing FIELDS 2 a b
[:-2, :-2]
> HPEXPIREAT h 4000000000123 FIELDS 2 a a
[:1, :1]
> HPEXPIRETIME h FIELDS 2 a a
[:4000000000123, :4000000000123]
> HEXPIRETIME h FIELDS 1 a
[:4000000001]
> HEXPIREAT h 4000000000 FIELDS 1 b
[:1]
> HPEXPIRETIME h FIELDS 2 b nowhere
[:4000000000000, :-2]
> HPEXPIRE h 100000 FIELDS 1 a
[:1]
> HTTL h FIELDS 1 a
[:{~100}]
> HPERSIST h FIELDS 4 a b c nowhere
[:1, :1, :1, :-2]
> HPERSIST h FIELDS 2 a a
[:-1, :-1]
# hexpire: a time in the past removes fields
> HSET h a 1 b 2 c 3
:3
> HEXPIRE h 0 FIELDS 2 a a
[:2, :-2]
> HPEXPIREAT h 1 FIELDS 1 b
[:2]
> HLEN h
:1
> HEXPIREAT h 0 LT FIELDS 1 c
[:2]
> EXISTS h
:0
# hexpire: wrong arguments
> HSET h a 1 b 2 c 3
:3
> SET s 1
+OK
> HEXPIRE h 100 FIELDS 2 a
-ERR wrong number of arguments
> HEXPIRE h 100 FIELDS 1 a b
-ERR unknown argument: b
> HEXPIRE h 100 FIELDS 0 a
-ERR Parameter `numFields` should be greater than 0
> HEXPIRE h 100 FIELDS x a
-ERR Parameter `numFields` should be greater than 0
> HEXPIRE h 100 NX FIELDS 2 a
-ERR wrong number of arguments
> HEXPIRE h 100 a b c
-ERR unknown argument: a
> HEXPIRE h 100 FOO FIELDS 1 a
-ERR unknown argument: FOO
> HEXPIRE h 100 NX XX FIELDS 1 a
-ERR Multiple condition flags specified
> HEXPIRE h 100 NX FIELDS 1 a XX
-ERR Multiple condition flags specified
> HEXPIRE h 100 FIELDS 1 a FIELDS 1 b
-ERR FIELDS keyword specified multiple times
> HEXPIRE h 100 NX FIELDS 1
-ERR FIELDS requires at least numfields and one field argument
> HEXPIRE missing 100 NX NX NX
-ERR missing FIELDS argument
> HEXPIRE h 100 FIELDS 2147483648 a
-ERR Parameter `numFields` should be greater than 0
> HEXPIRE h x FIELDS 1 a
-ERR value is not an integer or out of range
> HEXPIRE h -1 FIELDS 1 a
-ERR invalid expire time, must be >= 0
> HEXPIRE h 9223372036854775807 FIELDS 1 a
-ERR invalid expire time in 'hexpire' command
> HEXPIRE h 70368744177 FIELDS 1 a
-ERR invalid expire time in 'hexpire' command
> HPEXPIREAT h 70368744177664 FIELDS 1 a
-ERR invalid expire time in 'hpexpireat' command
> HPEXPIREAT h 70368744177663 FIELDS 1 a
[:1]
> HEXPIRE s 100 FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HEXPIRE s x FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HEXPIRE h 100 FIELDS 1
-ERR wrong number of arguments for 'hexpire' command
> HTTL s FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HTTL h FIELDS 2 a
-ERR The `numfields` parameter must match the number of arguments
> HTTL h FIELDS 0 a
-ERR Number of fields must be a positive integer
> HTTL h FIELDS x a
-ERR Number of fields must be a positive integer
> HTTL h FOO 1 a
-ERR Mandatory argument FIELDS is missing or not at the right position
> HPERSIST s FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HPERSIST h FIELDS 2 a
-ERR The `numfields` parameter must match the number of arguments
> HPERSIST h FIELDS 0 a
-ERR Number of fields must be a positive integer
> HPERSIST h FOO 1 a
-ERR Mandatory argument FIELDS is missing or not at the right position
# hgetex
> HSET h a 1 b 2 c 3
:3
> SET s 1
+OK
> HGETEX h FIELDS 2 a nowhere
["1", nil]
> HTTL h FIELDS 1 a
[:-1]
> HGETEX h EX 100 FIELDS 2 a nowhere
["1", nil]
> HTTL h FIELDS 1 a
[:{~100}]
> HGETEX h FIELDS 1 a
["1"]
> HTTL h FIELDS 1 a
[:{~100}]
> HGETEX h PERSIST FIELDS 2 a b
["1", "2"]
> HTTL h FIELDS 1 a
[:-1]
> HGETEX h PXAT 4000000000123 FIELDS 1 a
["1"]
> HPEXPIRETIME h FIELDS 1 a
[:4000000000123]
> HGETEX missing EX 100 FIELDS 2 a b
[nil, nil]
> HGETEX missing FIELDS 1 a
[nil]
> HGETEX h PXAT 1 FIELDS 3 b c c
["2", "3", nil]
> HGETALL h
{"a" => "1"}
> HGETEX h EX 0 FIELDS 1 a
["1"]
> EXISTS h
:0
# hgetex: wrong arguments
> HSET h a 1
:1
> SET s 1
+OK
> HGETEX h FIELDS 2 a
-ERR wrong number of arguments
> HGETEX h FIELDS 1 a EX
-ERR missing expire time
> HGETEX h EX 5 PX 3 FIELDS 1 a
-ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified
> HGETEX h EX 5 PERSIST FIELDS 1 a
-ERR Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified
> HGETEX h KEEPTTL FIELDS 1 a
-ERR unknown argument: KEEPTTL
> HGETEX h FOO FIELDS 1 a
-ERR unknown argument: FOO
> HGETEX h EX FIELDS 1 a
-ERR value is not an integer or out of range
> HGETEX h EX -1 FIELDS 1 a
-ERR invalid expire time, must be >= 0
> HGETEX h EX x FIELDS 1 a
-ERR value is not an integer or out of range
> HGETEX h PXAT 70368744177664 FIELDS 1 a
-ERR invalid expire time in 'hgetex' command
> HGETEX h EX 5 FIELDS 0 a
-ERR invalid number of fields
> HGETEX h EX 5 FIELDS
-ERR wrong number of arguments for 'hgetex' command
> HGETEX h FIELDS x a
-ERR invalid number of fields
> HGETEX s FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HGETEX s EX x FIELDS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> HGETEX h FIELDS 1
-ERR wrong number of arguments for 'hgetex' command
# options may stand after the fields
> HSETEX cart FIELDS 2 tea 1 milk 2 EX 500
:1
> HSETEX cart KEEPTTL FIELDS 1 tea 3 FNX
:0
> HGETEX cart FIELDS 1 tea PERSIST
["1"]
> HEXPIRE cart 900 FIELDS 2 tea milk NX
[:1, :0]
> HEXPIRE cart 100 LT FIELDS 2 milk NX LT
[:1, :-2]
> HTTL cart FIELDS 2 tea milk
[:{~900}, :{~100}]
> HGETEX missing FIELDS 1 tea EX 5
[nil]
# hgetdel
> HSET h a 1 b 2 c 3
:3
> SET s 1
+OK
> HGETDEL h FIELDS 3 a a nowhere
["1", nil, nil]
> HGETDEL missing FIELDS 2 a b
[nil, nil]
> HGETDEL h FIELDS 2 b
-ERR The `numfields` parameter must match the number of arguments
> HGETDEL h FIELDS 0 b
-ERR Number of fields must be a positive integer
> HGETDEL h FOO 1 b
-ERR Mandatory argument FIELDS is missing or not at the right position
> HGETDEL s FIELDS 1 b
-WRONGTYPE Operation against a key holding the wrong kind of value
> HGETDEL h FIELDS 2 b c
["2", "3"]
> EXISTS h
:0
# hsetex
> HSETEX h FIELDS 2 a 1 b 2
:1
> HSETEX h EX 100 FIELDS 2 a 3 c 4
:1
> HTTL h FIELDS 3 a b c
[:{~100}, :-1, :{~100}]
> HSETEX h KEEPTTL FIELDS 2 a 5 d 6
:1
> HTTL h FIELDS 2 a d
[:{~100}, :-1]
> HSETEX h FIELDS 1 a 7
:1
> HTTL h FIELDS 1 a
[:-1]
> HSETEX h FNX FIELDS 2 a 8 z 9
:0
> HSETEX h FXX FIELDS 2 a 8 z 9
:0
> HSETEX h FXX PXAT 4000000000123 FIELDS 2 a 8 b 9
:1
> HPEXPIRETIME h FIELDS 2 a b
[:4000000000123, :4000000000123]
> HMGET h a b z
["8", "9", nil]
> HSETEX h FNX EX 100 FIELDS 1 z 9
:1
> HSETEX h PXAT 1 FIELDS 2 a 1 new 2
:1
> HMGET h a new
[nil, nil]
> HSETEX missing PXAT 1 FIELDS 1 a 1
:1
> HSETEX missing FXX FIELDS 1 a 1
:0
> EXISTS missing
:0
> HSETEX missing FNX EX 100 FIELDS 2 a 1 a 2
:1
> HGET missing a
"2"
# hsetex: wrong arguments
> HSET h a 1
:1
> SET s 1
+OK
> HSETEX h FIELDS 1 a
-ERR wrong number of arguments for 'hsetex' command
> HSETEX h FIELDS 2 a 1
-ERR wrong number of arguments
> HSETEX h FIELDS 1 a 1 b
-ERR unknown argument: b
> HSETEX h FIELDS 0 a 1
-ERR invalid number of fields
> HSETEX h FIELDS x a 1
-ERR invalid number of fields
> HSETEX h EX 10 PX 5 FIELDS 1 a 1
-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
> HSETEX h EX 10 KEEPTTL FIELDS 1 a 1
-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
> HSETEX h KEEPTTL KEEPTTL FIELDS 1 a 1
-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
> HSETEX h PERSIST FIELDS 1 a 1
-ERR unknown argument: PERSIST
> HSETEX h FNX FXX FIELDS 1 a 1
-ERR Only one of FXX or FNX arguments can be specified
> HSETEX h FNX FNX FIELDS 1 a 1
-ERR Only one of FXX or FNX arguments can be specified
> HSETEX h EX -5 FIELDS 1 a 1
-ERR invalid expire time, must be >= 0
> HSETEX h EX x FIELDS 1 a 1
-ERR value is not an integer or out of range
> HSETEX h EX 99999999999999 FIELDS 1 a 1
-ERR invalid expire time in 'hsetex' command
> HSETEX h FIELDS 1 a 1 EX
-ERR missing expire time
> HSETEX h EX 10 FXX FIELDS 1
-ERR wrong number of arguments
> HSETEX s EX x FIELDS 1 a 1
-ERR value is not an integer or out of range
> HSETEX s FIELDS 1 a 1
-WRONGTYPE Operation against a key holding the wrong kind of value
# field deadlines: which writes keep them
> HSET h a 1 b 2 c 3
:3
> HEXPIRE h 100 FIELDS 3 a b c
[:1, :1, :1]
> HINCRBY h a 5
:6
> HINCRBYFLOAT h b 1.5
"3.5"
> HSETNX h c 9
:0
> HTTL h FIELDS 3 a b c
[:{~100}, :{~100}, :{~100}]
> HSET h a 1 b 2
:0
> HMSET h c 3
+OK
> HTTL h FIELDS 3 a b c
[:-1, :-1, :-1]
> HEXPIRE h 100 FIELDS 2 a b
[:1, :1]
> HDEL h a
:1
> HSET h a 1
:1
> HTTL h FIELDS 2 a b
[:-1, :{~100}]
> RENAME h i
+OK
> COPY i j
:1
> HTTL j FIELDS 2 a b
[:-1, :{~100}]
> HGETALL j
{"b" => "2", "c" => "3", "a" => "1"}
> MOVE j 1
:1
> OBJECT ENCODING i
"listpackex"

# keyspace events of fields with deadlines
> CONFIG SET notify-keyspace-events Eghs
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> HSETEX h EX 100 FIELDS 2 a 1 b 2
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hset", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hexpire", "h"]
> HSETEX h PXAT 1 FIELDS 1 new 1
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hset", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hdel", "h"]
> HEXPIRE h 100 FIELDS 2 a nowhere
[:1, :-2]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hexpire", "h"]
> HGETEX h PERSIST FIELDS 1 a
["1"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hpersist", "h"]
> HGETEX h PERSIST FIELDS 1 a
["1"]
> HPERSIST h FIELDS 1 b
[:1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hpersist", "h"]
> HGETEX h PXAT 1 FIELDS 1 a
["1"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hdel", "h"]
> HPEXPIRE h 1 FIELDS 1 b
[:1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hexpire", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hexpired", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "h"]
> HSETEX h PXAT 1 FIELDS 1 a 1
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hset", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:hdel", "h"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "h"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;
