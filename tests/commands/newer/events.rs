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
>["pmessage", "__keyevent*", "__keyevent@0__:incrby", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "k"]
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
