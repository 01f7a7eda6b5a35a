//! Cases for HyperLogLogs. The bytes are those of Redis 7.0.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# pfadd: 1 if the estimate may have changed
> PFADD k
:1
> PFADD k
:0
> GET k
"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f\xff"
> PFADD k a b
:1
> PFADD k b a a
:0
> GET k
"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80q\xa6\x84K\xfb\x80BZ"
> TYPE k
+string
> OBJECT ENCODING k
"raw"
> PFADD
-ERR wrong number of arguments for 'pfadd' command

# pfadd keeps the expire time
> PFADD k a
:1
> EXPIRE k 100
:1
> PFADD k b
:1
> PFCOUNT k
:2
> PFMERGE k
+OK
> TTL k
:{~100}

# pfcount of one key stores the estimate, of several keys the union
> PFCOUNT k
:0
> EXISTS k
:0
> PFADD k a b
:1
> PFADD l b c
:1
> PFCOUNT k l missing
:3
> GETRANGE k 8 15
"\x00\x00\x00\x00\x00\x00\x00\x80"
> PFCOUNT k
:2
> GETRANGE k 8 15
"\x02\x00\x00\x00\x00\x00\x00\x00"
> PFADD k c
:1
> GETRANGE k 8 15
"\x02\x00\x00\x00\x00\x00\x00\x80"
> PFCOUNT k
:3
> PFCOUNT
-ERR wrong number of arguments for 'pfcount' command

# pfcount aborts a transaction only if it stores the estimate
> PFADD k a
:1
> WATCH k
+OK
2> PFCOUNT k
:1
> MULTI
+OK
> PING
+QUEUED
> EXEC
nil-array
> WATCH k
+OK
2> PFCOUNT k
:1
> MULTI
+OK
> PING
+QUEUED
> EXEC
[+PONG]

# pfmerge adds to the target and creates it
> PFMERGE new
+OK
> GET new
"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80\x7f\xff"
> PFADD k a
:1
> PFADD l b
:1
> PFMERGE new k l missing
+OK
> GET new
"HYLL\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x80q\xa6\x84K\xfb\x80BZ"
> PFMERGE k l
+OK
> PFCOUNT k
:2
> PFDEBUG TODENSE l
:1
> PFMERGE k l
+OK
> PFDEBUG ENCODING k
+dense
> STRLEN k
:12304
> PFCOUNT k
:2
> PFMERGE
-ERR wrong number of arguments for 'pfmerge' command

# the dense form begins when the sparse one is too long
> CONFIG SET hll-sparse-max-bytes 0
+OK
> PFADD k
:1
> PFDEBUG ENCODING k
+sparse
> PFADD k a
:1
> PFDEBUG ENCODING k
+dense
> PFADD k a
:0
> PFADD k b
:1
> PFCOUNT k
:2
> CONFIG SET hll-sparse-max-bytes 3000
+OK

# other values are refused
> RPUSH list a
:1
> SET text abc
+OK
> SET number 5
+OK
> PFADD k a
:1
> PFADD list a
-WRONGTYPE Operation against a key holding the wrong kind of value
> PFCOUNT list
-WRONGTYPE Operation against a key holding the wrong kind of value
> PFMERGE k list
-WRONGTYPE Operation against a key holding the wrong kind of value
> PFADD text a
-WRONGTYPE Key is not a valid HyperLogLog string value.
> PFCOUNT number
-WRONGTYPE Key is not a valid HyperLogLog string value.
> PFCOUNT k text
-WRONGTYPE Key is not a valid HyperLogLog string value.
> PFMERGE new k text
-WRONGTYPE Key is not a valid HyperLogLog string value.
> PFDEBUG ENCODING text
-WRONGTYPE Key is not a valid HyperLogLog string value.
> EXISTS new
:0

# a damaged value is an error, and stays as it is
> PFADD k a b
:1
> PFCOUNT k
:2
> APPEND k 0
:25
> PFCOUNT k
:2
> PFCOUNT k missing
-INVALIDOBJ Corrupted HLL object detected
> PFMERGE new k
-INVALIDOBJ Corrupted HLL object detected
> PFDEBUG TODENSE k
-INVALIDOBJ Corrupted HLL object detected
> PFDEBUG DECODE k
"Z:12711 v:2,1 Z:3068 v:1,1 Z:603 z:49"
> SETRANGE k 16 "\x00\x00\x00\x00\x00\x00\x00\x00"
:25
> PFADD k a
-INVALIDOBJ Corrupted HLL object detected
> EXISTS new
:0

# pfdebug and pfselftest
> PFADD k a
:1
> PFDEBUG DECODE k
"Z:12711 v:2,1 Z:3672"
> PFDEBUG encoding k
+sparse
> PFDEBUG TODENSE k
:1
> PFDEBUG TODENSE k
:0
> PFDEBUG DECODE k
-ERR HLL encoding is not sparse
> PFDEBUG foo k
-ERR Unknown PFDEBUG subcommand 'foo'
> PFDEBUG foo missing
-ERR The specified key does not exist
> PFSELFTEST
+OK

# hyperloglogs in scripts
> EVAL "return {redis.call('PFADD', KEYS[1], 'a', 'b'), redis.call('PFCOUNT', KEYS[1])}" 1 k
[:1, :2]
> EVAL_RO "return redis.pcall('PFCOUNT', KEYS[1])" 1 k
-ERR Write commands are not allowed from read-only scripts.{*}

# keyspace events of hyperloglogs
> CONFIG SET notify-keyspace-events E$nm
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> PFCOUNT k
:0
2<
>["pmessage", "__keyevent*", "__keyevent@0__:keymiss", "k"]
> PFADD k a
:1
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:pfadd", "k"]
> PFADD k a
:0
> PFCOUNT k
:1
> PFMERGE k
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:pfadd", "k"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;
