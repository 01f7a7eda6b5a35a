//! Cases for keyspace notifications.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# keyspace events of restore
> CONFIG SET notify-keyspace-events Eg
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> RESTORE k 0 "\x00\x03bar\n\x00\xe6\xbeI`\xeef\xfd\x17"
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:restore", "k"]
> RESTORE k 1 "\x00\x03bar\n\x00\xe6\xbeI`\xeef\xfd\x17" ABSTTL REPLACE
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:del", "k"]
> CONFIG SET notify-keyspace-events ""
+OK

# keyspace events of strings
> CONFIG SET notify-keyspace-events KEA
+OK
2> PSUBSCRIBE __key*__:*
>["psubscribe", "__key*__:*", :1]
> SET k v
+OK
2<
>["pmessage", "__key*__:*", "__keyspace@0__:k", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "k"]
> SET k v EX 100
+OK
2<
>["pmessage", "__key*__:*", "__keyspace@0__:k", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "k"]
>["pmessage", "__key*__:*", "__keyspace@0__:k", "expire"]
>["pmessage", "__key*__:*", "__keyevent@0__:expire", "k"]
> APPEND k x
:2
2<
>["pmessage", "__key*__:*", "__keyspace@0__:k", "append"]
>["pmessage", "__key*__:*", "__keyevent@0__:append", "k"]
> SETRANGE k 3 y
:4
2<
>["pmessage", "__key*__:*", "__keyspace@0__:k", "setrange"]
>["pmessage", "__key*__:*", "__keyevent@0__:setrange", "k"]
> INCR n
:1
2<
>["pmessage", "__key*__:*", "__keyspace@0__:n", "incrby"]
>["pmessage", "__key*__:*", "__keyevent@0__:incrby", "n"]
> INCRBYFLOAT n 1.5
"2.5"
2<
>["pmessage", "__key*__:*", "__keyspace@0__:n", "incrbyfloat"]
>["pmessage", "__key*__:*", "__keyevent@0__:incrbyfloat", "n"]
> MSET a 1 b 2
+OK
2<
>["pmessage", "__key*__:*", "__keyspace@0__:a", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "a"]
>["pmessage", "__key*__:*", "__keyspace@0__:b", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "b"]
> GETEX a EX 100
"1"
2<
>["pmessage", "__key*__:*", "__keyspace@0__:a", "expire"]
>["pmessage", "__key*__:*", "__keyevent@0__:expire", "a"]
> GETEX a PERSIST
"1"
2<
>["pmessage", "__key*__:*", "__keyspace@0__:a", "persist"]
>["pmessage", "__key*__:*", "__keyevent@0__:persist", "a"]
> SETNX z 1
:1
2<
>["pmessage", "__key*__:*", "__keyspace@0__:z", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "z"]
> GETSET z 2
"1"
2<
>["pmessage", "__key*__:*", "__keyspace@0__:z", "set"]
>["pmessage", "__key*__:*", "__keyevent@0__:set", "z"]
> GETDEL z
"2"
2<
>["pmessage", "__key*__:*", "__keyspace@0__:z", "del"]
>["pmessage", "__key*__:*", "__keyevent@0__:del", "z"]
> CONFIG SET notify-keyspace-events ""
+OK

# keyspace events of keys
> CONFIG SET notify-keyspace-events EA
+OK
> SET k v
+OK
2> PSUBSCRIBE __key*__:*
>["psubscribe", "__key*__:*", :1]
> EXPIRE k 100
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:expire", "k"]
> PERSIST k
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:persist", "k"]
> RENAME k k2
+OK
2<
>["pmessage", "__key*__:*", "__keyevent@0__:rename_from", "k"]
>["pmessage", "__key*__:*", "__keyevent@0__:rename_to", "k2"]
> COPY k2 k3
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:copy_to", "k3"]
> MOVE k3 1
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:move_from", "k3"]
>["pmessage", "__key*__:*", "__keyevent@1__:move_to", "k3"]
> DEL k2
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:del", "k2"]
> EXPIRE missing 1
:0
> SET t 1
+OK
2<
>["pmessage", "__key*__:*", "__keyevent@0__:set", "t"]
> UNLINK t
:1
2<
>["pmessage", "__key*__:*", "__keyevent@0__:del", "t"]
> CONFIG SET notify-keyspace-events ""
+OK

# keyspace events of expiry, misses and new keys
> DEBUG SET-ACTIVE-EXPIRE 0
+OK
> SET t 1 PX 1
+OK
> DEBUG SLEEP 0.005
+OK
> CONFIG SET notify-keyspace-events Exmn
+OK
2> PSUBSCRIBE __key*__:*
>["psubscribe", "__key*__:*", :1]
> GET t
nil
2<
>["pmessage", "__key*__:*", "__keyevent@0__:expired", "t"]
>["pmessage", "__key*__:*", "__keyevent@0__:keymiss", "t"]
> GET missing
nil
2<
>["pmessage", "__key*__:*", "__keyevent@0__:keymiss", "missing"]
> SINTERCARD 2 missing mass
:0
2<
>["pmessage", "__key*__:*", "__keyevent@0__:keymiss", "missing"]
2<
>["pmessage", "__key*__:*", "__keyevent@0__:keymiss", "mass"]
> SET brandnew 1
+OK
2<
>["pmessage", "__key*__:*", "__keyevent@0__:new", "brandnew"]
> SET brandnew 2
+OK
> CONFIG SET notify-keyspace-events ""
+OK
> DEBUG SET-ACTIVE-EXPIRE 1
+OK

# a command that replaces a value says so before its own event
> CONFIG SET notify-keyspace-events Eoc$
+OK
> RPUSH k 1
:1
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> SET k 1
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:overwritten", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:type_changed", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:set", "k"]
> CONFIG SET notify-keyspace-events ""
+OK

# the type changes between the values of two modules, and not between two of the same type
> JSON.SET doc $ 1
+OK
> JSON.SET k $ 2
+OK
> BF.ADD filter a
2| :1
3| #t
> CONFIG SET notify-keyspace-events Eoc
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> COPY doc k REPLACE
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:overwritten", "k"]
> RENAME filter k
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:overwritten", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:type_changed", "k"]
> CONFIG SET notify-keyspace-events ""
+OK

# notify-keyspace-events: all flags
> CONFIG SET notify-keyspace-events KExg$
+OK
> CONFIG GET notify-keyspace-events
{"notify-keyspace-events" => "g$xKE"}
> CONFIG SET notify-keyspace-events KA
+OK
> CONFIG GET notify-keyspace-events
{"notify-keyspace-events" => "AK"}
> CONFIG SET notify-keyspace-events Q
-ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'. (CONFIG INFO notify-keyspace-events describes it)
> CONFIG SET notify-keyspace-events ""
+OK
"##;
