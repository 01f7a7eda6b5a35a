//! Cases for publish and subscribe, with patterns and shard channels.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# subscribe publish unsubscribe
> SUBSCRIBE a b
>["subscribe", "a", :1]
>["subscribe", "b", :2]
2> PUBLISH a hello
:1
1<
>["message", "a", "hello"]
2> PUBLISH nobody hello
:0
> UNSUBSCRIBE a
>["unsubscribe", "a", :1]
> UNSUBSCRIBE
>["unsubscribe", "b", :0]
2> PUBLISH a hello
:0

# unsubscribe without a subscription
> UNSUBSCRIBE
>["unsubscribe", nil, :0]
> UNSUBSCRIBE x
>["unsubscribe", "x", :0]
> PUNSUBSCRIBE
>["punsubscribe", nil, :0]
> SUNSUBSCRIBE
>["sunsubscribe", nil, :0]
> SUNSUBSCRIBE x
>["sunsubscribe", "x", :0]

# patterns
> PSUBSCRIBE news.* h[ae]llo
>["psubscribe", "news.*", :1]
>["psubscribe", "h[ae]llo", :2]
2> PUBLISH news.art x
:1
1<
>["pmessage", "news.*", "news.art", "x"]
2> PUBLISH hallo y
:1
1<
>["pmessage", "h[ae]llo", "hallo", "y"]
2> PUBLISH hxllo y
:0
> PUNSUBSCRIBE news.* nothing
>["punsubscribe", "news.*", :1]
>["punsubscribe", "nothing", :1]
> PUNSUBSCRIBE
>["punsubscribe", "h[ae]llo", :0]

# one message for a channel and one for a pattern
> SUBSCRIBE a
>["subscribe", "a", :1]
> PSUBSCRIBE a*
>["psubscribe", "a*", :2]
2> PUBLISH a x
:2
1<
>["message", "a", "x"]
>["pmessage", "a*", "a", "x"]

# shard channels are separate from other channels
> SSUBSCRIBE s1 s2
>["ssubscribe", "s1", :1]
>["ssubscribe", "s2", :2]
2> SPUBLISH s1 x
:1
1<
>["smessage", "s1", "x"]
2> PUBLISH s1 x
:0
> SUNSUBSCRIBE s1
>["sunsubscribe", "s1", :1]
> SUNSUBSCRIBE
>["sunsubscribe", "s2", :0]

# pubsub channels numsub numpat
2> SUBSCRIBE a b
>["subscribe", "a", :1]
>["subscribe", "b", :2]
3> SUBSCRIBE a
>["subscribe", "a", :1]
3> PSUBSCRIBE p*
>["psubscribe", "p*", :2]
3> SSUBSCRIBE s
>["ssubscribe", "s", :1]
> PUBSUB CHANNELS b*
["b"]
> PUBSUB CHANNELS nothing*
[]
> PUBSUB NUMSUB a b c
["a", :2, "b", :1, "c", :0]
> PUBSUB NUMSUB
[]
> PUBSUB NUMPAT
:1
> PUBSUB SHARDCHANNELS
["s"]
> PUBSUB SHARDCHANNELS x
[]
> PUBSUB SHARDNUMSUB s a
["s", :1, "a", :0]
> PUBSUB FOO
-ERR unknown subcommand 'FOO'. Try PUBSUB HELP.
> PUBSUB
-ERR wrong number of arguments for 'pubsub' command
> PUBSUB NUMPAT x
-ERR wrong number of arguments for 'pubsub|numpat' command

# commands allowed while subscribed in resp2
> SUBSCRIBE a
>["subscribe", "a", :1]
> PING
2| ["pong", ""]
3| +PONG
> PING hello
2| ["pong", "hello"]
3| "hello"
> GET k
2| -ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| nil
> PUBLISH a x
2| -ERR Can't execute 'publish': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| :1
3| >["message", "a", "x"]
> RESET
+RESET
> PING
+PONG

# all commands are allowed while subscribed in resp3
> SUBSCRIBE a
>["subscribe", "a", :1]
> SET k v
2| -ERR Can't execute 'set': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| +OK
> GET k
2| -ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| "v"
> PUBLISH a self
2| -ERR Can't execute 'publish': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| :1
3| >["message", "a", "self"]
1<
> MULTI
2| -ERR Can't execute 'multi': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| +OK
> PING
2| ["pong", ""]
3| +QUEUED
> EXEC
2| -EXECABORT Transaction discarded because of: Can't execute 'exec': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context
3| [+PONG]

# subscribing twice counts once
> SUBSCRIBE a
>["subscribe", "a", :1]
> SUBSCRIBE a
>["subscribe", "a", :1]
2> PUBLISH a x
:1
1<
>["message", "a", "x"]

# messages keep their order and their bytes
> SUBSCRIBE a
>["subscribe", "a", :1]
2> PUBLISH a "1\r\n\x00"
:1
2> PUBLISH a ""
:1
2> PUBLISH a 3
:1
1<
>["message", "a", "1\r\n\x00"]
>["message", "a", ""]
>["message", "a", "3"]

# wrong numbers of arguments
> PUBLISH a
-ERR wrong number of arguments for 'publish' command
> SPUBLISH a
-ERR wrong number of arguments for 'spublish' command
> SUBSCRIBE
-ERR wrong number of arguments for 'subscribe' command
> PSUBSCRIBE
-ERR wrong number of arguments for 'psubscribe' command
> SSUBSCRIBE
-ERR wrong number of arguments for 'ssubscribe' command

# publish inside multi
2> SUBSCRIBE a
>["subscribe", "a", :1]
> MULTI
+OK
> PUBLISH a 1
+QUEUED
> PUBLISH a 2
+QUEUED
> EXEC
[:1, :1]
2<
>["message", "a", "1"]
>["message", "a", "2"]

# quit while subscribed
> SUBSCRIBE a
>["subscribe", "a", :1]
> QUIT
+OK
<closed>
"##;
