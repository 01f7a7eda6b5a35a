//! Cases for the keyspace notifications of the newer commands.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# keyspace events of newer commands
> CONFIG SET notify-keyspace-events Eg$lz
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> INCREX k EX 100
[:1, :1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:incrby", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:expire", "k"]
> INCREX k PERSIST
[:2, :1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:incrby", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:persist", "k"]
> INCREX k UBOUND 1
[:2, :0]
> INCREX k EXAT 1
[:3, :1]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "k"]
> INCREX k EXAT 1
[:1, :1]
> MSETEX 1 k v EX 100
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:expire", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:set", "k"]
> SET k v IFNE w
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:set", "k"]
> DELEX k IFNE w
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "k"]
> RPUSH l 1 2 3
:3
2<
>["pmessage", "__keyevent*", "__keyevent@0__:rpush", "l"]
> LMOVEM l m LEFT RIGHT COUNT 9 BULK
["1", "2", "3"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:rpush", "m"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:lpop", "l"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "l"]
> ZADD z 1 a
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:zadd", "z"]
> ZMOVE z y MIN
[["a", double"1"]]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:zadd", "y"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:zrem", "z"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "z"]
> ZMOVEMEMBER y z MEMBERS 1 a
[["a", double"1"]]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:zadd", "z"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:zrem", "y"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "y"]
> SET k v
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:set", "k"]
> MOVE k 1 REPLACE
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:move_from", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@1__:move_to", "k"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;

/// The cases for notifications that name the fields of hashes. Redis 8.8 gives the same replies.
pub(crate) const FIELD_CASES: &str = r##"
# subkey notifications: the four kinds of channels
> CONFIG SET notify-keyspace-events hSTIV
+OK
2> PSUBSCRIBE __sub*
>["psubscribe", "__sub*", :1]
> HSET h f1 a f,2 b
:2
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hset|2:f1,3:f,2"]
2<
>["pmessage", "__sub*", "__subkeyevent@0__:hset", "1:h|2:f1,3:f,2"]
2<
>["pmessage", "__sub*", "__subkeyspaceitem@0__:h\nf1", "hset"]
2<
>["pmessage", "__sub*", "__subkeyspaceitem@0__:h\nf,2", "hset"]
2<
>["pmessage", "__sub*", "__subkeyspaceevent@0__:hset|h", "2:f1,3:f,2"]
> CONFIG SET notify-keyspace-events hIV
+OK
> HSET "a\nb" "" 1
:1
2<
>["pmessage", "__sub*", "__subkeyspaceevent@0__:hset|a\nb", "0:"]
> CONFIG SET notify-keyspace-events ""
+OK

# subkey notifications: only the fields that a command has changed, and none without the class h
> CONFIG SET notify-keyspace-events gsS
+OK
2> PSUBSCRIBE __sub*
>["psubscribe", "__sub*", :1]
> HSET h a 1 b 2 c 3
:3
> CONFIG SET notify-keyspace-events AS
+OK
> SADD s a
:1
> HDEL h a a missing
:1
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hdel|1:a"]
> HSETEX h EX 1000 FIELDS 1 x 1
:1
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hset|1:x"]
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hexpire|1:x"]
> HINCRBY h x 1
:2
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hincrby|1:x"]
> HPERSIST h FIELDS 2 b x
[:-1, :1]
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hpersist|1:x"]
> HSETEX h EXAT 1 FIELDS 2 x 1 y 2
:1
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hset|1:x,1:y"]
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hdel|1:x,1:y"]
> HSETEX h PX 300 FIELDS 1 b 2
:1
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hset|1:b"]
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hexpire|1:b"]
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hexpired|1:b"]
> HDEL h c b
:1
2<
>["pmessage", "__sub*", "__subkeyspace@0__:h", "hdel|1:c"]
> EXISTS h
:0
> CONFIG SET notify-keyspace-events ""
+OK
"##;
