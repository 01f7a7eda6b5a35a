//! Cases for members with deadlines. Fields have the same ones.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# sexpire: replies and conditions
> SADD s a b c
:3
> SEXPIRE s 100 MEMBERS 3 a b nowhere
[:1, :1, :-2]
> STTL s MEMBERS 4 a b c nowhere
[:{~100}, :{~100}, :-1, :-2]
> SEXPIRE s 200 NX MEMBERS 2 a c
[:0, :1]
> SEXPIRE s 300 XX MEMBERS 2 a nowhere
[:1, :-2]
> SEXPIRE s 150 GT MEMBERS 2 a c
[:0, :0]
> SEXPIRE s 400 GT MEMBERS 1 a
[:1]
> SEXPIRE s 500 LT MEMBERS 1 a
[:0]
> SPERSIST s MEMBERS 1 c
[:1]
> SPERSIST s MEMBERS 1 c
[:-1]
> SEXPIRE s 100 GT MEMBERS 1 c
[:0]
> SEXPIRE s 100 LT MEMBERS 1 c
[:1]
> SEXPIRE missing 100 MEMBERS 2 a b
[:-2, :-2]
> STTL missing MEMBERS 2 a b
[:-2, :-2]
> SPERSIST missing MEMBERS 2 a b
[:-2, :-2]
> SPEXPIREAT s 4000000000123 MEMBERS 2 a a
[:1, :1]
> SPEXPIRETIME s MEMBERS 2 a a
[:4000000000123, :4000000000123]
> SEXPIRETIME s MEMBERS 1 a
[:4000000001]
> SEXPIREAT s 4000000000 MEMBERS 1 b
[:1]
> SPEXPIRE s 100000 MEMBERS 1 a
[:1]
> STTL s MEMBERS 1 a
[:{~100}]
> SPERSIST s MEMBERS 4 a b c nowhere
[:1, :1, :1, :-2]
> SADD ints 1 2 3
:3
> SEXPIRE ints 100 MEMBERS 1 2
[:1]
> STTL ints MEMBERS 3 1 2 3
[:-1, :{~100}, :-1]
> OBJECT ENCODING ints
"listpackex"
# sexpire: a time in the past removes members
> SADD s a b c
:3
> SEXPIRE s 0 MEMBERS 2 a a
[:2, :-2]
> SPEXPIREAT s 1 MEMBERS 1 b
[:2]
> SCARD s
:1
> SEXPIREAT s 0 LT MEMBERS 1 c
[:2]
> EXISTS s
:0
# sexpire: wrong arguments
> SADD s a b c
:3
> SET text 1
+OK
> SEXPIRE s 100 MEMBERS 2 a
-ERR wrong number of arguments
> SEXPIRE s 100 MEMBERS 0 a
-ERR Parameter `numFields` should be greater than 0
> SEXPIRE s 100 FIELDS 1 a
-ERR unknown argument: FIELDS
> SEXPIRE s x MEMBERS 1 a
-ERR value is not an integer or out of range
> SEXPIRE s -1 MEMBERS 1 a
-ERR invalid expire time, must be >= 0
> SEXPIRE s 9223372036854775807 MEMBERS 1 a
-ERR invalid expire time in 'sexpire' command
> SEXPIRE text 100 MEMBERS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> SEXPIRE s 100 MEMBERS 1
-ERR wrong number of arguments for 'sexpire' command
> STTL text MEMBERS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> STTL s MEMBERS 2 a
-ERR The `nummembers` parameter must match the number of arguments
> STTL s FOO 1 a
-ERR Mandatory argument MEMBERS is missing or not at the right position
> SPERSIST s MEMBERS 0 a
-ERR Number of fields must be a positive integer
# saddex
> SADDEX s MEMBERS 2 a b
:1
> SADDEX s MEMBERS 2 a b
:0
> SADDEX s EX 100 MEMBERS 2 a c
:1
> STTL s MEMBERS 3 a b c
[:{~100}, :-1, :{~100}]
> SADDEX s KEEPTTL MEMBERS 2 a d
:1
> STTL s MEMBERS 2 a d
[:{~100}, :-1]
> SADDEX s MEMBERS 1 a
:1
> STTL s MEMBERS 1 a
[:-1]
> SADDEX s MNX MEMBERS 2 a z
:0
> SADDEX s MXX MEMBERS 2 a z
:0
> SADDEX s MXX PXAT 4000000000123 MEMBERS 2 a b
:1
> SADDEX s MXX PXAT 4000000000123 MEMBERS 2 a b
:0
> SPEXPIRETIME s MEMBERS 2 a b
[:4000000000123, :4000000000123]
> SADDEX s PXAT 1 MEMBERS 2 a new
:1
> SADDEX s PXAT 1 MEMBERS 1 new
:0
> SMISMEMBER s a new b
[:0, :0, :1]
> SADDEX missing MXX MEMBERS 1 a
:0
> SADDEX missing PXAT 1 MEMBERS 1 a
:0
> EXISTS missing
:0
# saddex: wrong arguments
> SADD s a
:1
> SET text 1
+OK
> SADDEX s MEMBERS 2 a
-ERR wrong number of arguments
> SADDEX s MEMBERS 0 a
-ERR invalid number of members
> SADDEX s MEMBERS x a
-ERR invalid number of members
> SADDEX s EX 10 PX 5 MEMBERS 1 a
-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
> SADDEX s EX 10 KEEPTTL MEMBERS 1 a
-ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified
> SADDEX s PERSIST MEMBERS 1 a
-ERR unknown argument: PERSIST
> SADDEX s MNX MXX MEMBERS 1 a
-ERR Only one of MXX or MNX arguments can be specified
> SADDEX s EX -5 MEMBERS 1 a
-ERR invalid expire time, must be >= 0
> SADDEX s EX x MEMBERS 1 a
-ERR value is not an integer or out of range
> SADDEX s NX MEMBERS 1 a
-ERR unknown argument: NX
> SADDEX text MEMBERS 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
# member deadlines: which writes keep them
> SADD s a b c
:3
> SEXPIRE s 100 MEMBERS 3 a b c
[:1, :1, :1]
> SADD s a
:0
> STTL s MEMBERS 1 a
[:{~100}]
> SREM s a
:1
> SADD s a
:1
> STTL s MEMBERS 2 a b
[:-1, :{~100}]
> SMOVE s t b
:1
> STTL t MEMBERS 1 b
[:-1]
> SUNIONSTORE u s t
:3
> STTL u MEMBERS 3 a b c
[:-1, :-1, :-1]
> COPY s v
:1
> STTL v MEMBERS 2 a c
[:-1, :{~100}]
> RENAME v w
+OK
> STTL w MEMBERS 2 a c
[:-1, :{~100}]
# keyspace events of members with deadlines
> CONFIG SET notify-keyspace-events Eghs
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> SADDEX s EX 100 MEMBERS 1 a
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:sadd", "s"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:sexpire", "s"]
> SPERSIST s MEMBERS 1 a
[:1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:spersist", "s"]
> SPEXPIRE s 1 MEMBERS 1 a
[:1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:sexpire", "s"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:sexpired", "s"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "s"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;
