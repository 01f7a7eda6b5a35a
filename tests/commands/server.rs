//! Cases for server commands: CONFIG, COMMAND, SLOWLOG, DEBUG and others.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# bgsave cancel: forgets a scheduled save
> MULTI
+OK
> BGSAVE
+QUEUED
> BGSAVE CANCEL
+QUEUED
> EXEC
[+"Background saving scheduled", +"Scheduled background saving cancelled"]
> BGSAVE CANCEL
-ERR Background saving is currently not in progress or scheduled

# dbsize flushdb flushall
> MSET a 1 b 2
+OK
> DBSIZE
:2
> FLUSHDB
+OK
> DBSIZE
:0
> SET a 1
+OK
> SELECT 1
+OK
> SET b 1
+OK
> FLUSHDB ASYNC
+OK
> SELECT 0
+OK
> DBSIZE
:1
> FLUSHALL SYNC
+OK
> DBSIZE
:0
> FLUSHDB FOO
-ERR syntax error
> FLUSHALL FOO
-ERR syntax error
> FLUSHALL ASYNC SYNC
-ERR syntax error

# swapdb
> SET a 1
+OK
> SWAPDB 0 1
+OK
> GET a
nil
> SELECT 1
+OK
> GET a
"1"
> SWAPDB 0 0
+OK
> SWAPDB 0 16
-ERR DB index is out of range
> SWAPDB -1 0
-ERR DB index is out of range
> SWAPDB x 0
-ERR invalid first DB index
> SWAPDB 0 x
-ERR invalid second DB index
> SWAPDB 0
-ERR wrong number of arguments for 'swapdb' command

# config get
> CONFIG GET maxmemory-policy
{"maxmemory-policy" => "noeviction"}
> CONFIG GET MAXMEMORY-POLICY
{"MAXMEMORY-POLICY" => "noeviction"}
> CONFIG GET nosuch
{}
> CONFIG GET databases
{"databases" => "16"}
> CONFIG GET
-ERR wrong number of arguments for 'config|get' command

# config set
> CONFIG SET timeout 10 hz 20
+OK
> CONFIG GET timeout
{"timeout" => "10"}
> CONFIG SET timeout 0 hz 10
+OK
> CONFIG SET timeout x
-ERR CONFIG SET failed (possibly related to argument 'timeout') - argument couldn't be parsed into an integer (CONFIG INFO timeout describes it)
> CONFIG SET timeout -1
-ERR CONFIG SET failed (possibly related to argument 'timeout') - argument must be between 0 and 2147483647 inclusive (CONFIG INFO timeout describes it)
> CONFIG SET timeout 1 nosuch 1
-ERR Unknown option or number of arguments for CONFIG SET - 'nosuch' (CONFIG INFO * describes all directives)
> CONFIG GET timeout
{"timeout" => "0"}
> CONFIG SET timeout 1 timeout 2
-ERR CONFIG SET failed (possibly related to argument 'timeout') - duplicate parameter
> CONFIG SET nosuch 1
-ERR Unknown option or number of arguments for CONFIG SET - 'nosuch' (CONFIG INFO * describes all directives)
> CONFIG SET timeout
-ERR wrong number of arguments for 'config|set' command
> CONFIG SET tls-port 7000
-ERR CONFIG SET failed (possibly related to argument 'tls-port') - tls-port needs a certificate: set tls-cert-file and tls-key-file
> CONFIG SET tls-replication yes
-ERR CONFIG SET failed (possibly related to argument 'tls-replication') - tls-replication and tls-cluster need tls-ca-cert-file or tls-ca-cert-dir, to verify the certificates of other servers
> CONFIG SET tls-port 0 tls-replication no tls-cluster no
+OK
> CONFIG SET databases 3
-ERR CONFIG SET failed (possibly related to argument 'databases') - can't set immutable config
> CONFIG SET maxmemory 100mb
+OK
> CONFIG GET maxmemory
{"maxmemory" => "104857600"}
> CONFIG SET maxmemory 1tb
-ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value (CONFIG INFO maxmemory describes it)
> CONFIG SET maxmemory 0
+OK
> CONFIG SET appendfsync sometimes
-ERR CONFIG SET failed (possibly related to argument 'appendfsync') - argument(s) must be one of the following: everysec, always, no (CONFIG INFO appendfsync describes it)
> CONFIG SET lazyfree-lazy-expire maybe
-ERR CONFIG SET failed (possibly related to argument 'lazyfree-lazy-expire') - argument must be 'yes' or 'no' (CONFIG INFO lazyfree-lazy-expire describes it)
> CONFIG SET hz 100000
+OK
> CONFIG GET hz
{"hz" => "500"}
> CONFIG SET hz 10
+OK
> CONFIG FOO
-ERR unknown subcommand 'FOO'. Try CONFIG HELP.
> CONFIG
-ERR wrong number of arguments for 'config' command
> CONFIG REWRITE x
-ERR wrong number of arguments for 'config|rewrite' command

# config resetstat
> CONFIG RESETSTAT
+OK
> CONFIG RESETSTAT x
-ERR wrong number of arguments for 'config|resetstat' command

# hotkeys
> HOTKEYS GET
nil
> HOTKEYS START METRICS 2 CPU NET SAMPLE 1
+OK
> SET key 12345
+OK
> HOTKEYS START METRICS 1 CPU
-ERR hotkey tracking session already in progress
> HOTKEYS GET
[{"tracking-active" => :1, "sample-ratio" => :1, "selected-slots" => [[:0, :16383]],
  "all-commands-all-slots-us" => :{n}, "net-bytes-all-commands-all-slots" => :38,
  "collection-start-time-unix-ms" => :{n}, "collection-duration-ms" => :{n}, "total-cpu-time-user-ms" => :{n},
  "total-cpu-time-sys-ms" => :{n}, "total-net-bytes" => :38, "by-cpu-time-us" => ["key", :{n}],
  "by-net-bytes" => ["key", :38]}]
> HOTKEYS RESET
-ERR hotkey tracking session in progress, stop tracking first
> HOTKEYS STOP
+OK
> HOTKEYS STOP
nil
> HOTKEYS RESET
+OK
> HOTKEYS GET
nil
> HOTKEYS START METRICS 2 CPU COUNT
-ERR METRICS no valid metrics passed. Supported: CPU|NET
> HOTKEYS START METRICS 1 CPU SLOTS 1 5
-ERR SLOTS parameter cannot be used in non-cluster mode

# config: client-output-buffer-limit
> CONFIG GET client-output-buffer-limit
{"client-output-buffer-limit" => "normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"}
> CONFIG SET client-output-buffer-limit "normal 1mb 0 0"
+OK
> CONFIG GET client-output-buffer-limit
{"client-output-buffer-limit" => "normal 1048576 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60"}
> CONFIG SET client-output-buffer-limit "normal 0 0 0"
+OK
> CONFIG SET client-output-buffer-limit "wrong 0 0 0"
-ERR CONFIG SET failed (possibly related to argument 'client-output-buffer-limit') - Invalid client class specified in buffer limit configuration. (CONFIG INFO client-output-buffer-limit describes it)
> CONFIG SET client-output-buffer-limit "normal 0 0"
-ERR CONFIG SET failed (possibly related to argument 'client-output-buffer-limit') - Wrong number of arguments in buffer limit configuration. (CONFIG INFO client-output-buffer-limit describes it)
> CONFIG SET client-output-buffer-limit "normal x 0 0"
-ERR CONFIG SET failed (possibly related to argument 'client-output-buffer-limit') - Error in hard, soft or soft_seconds setting in buffer limit configuration. (CONFIG INFO client-output-buffer-limit describes it)

# command
> COMMAND FOO
-ERR unknown subcommand 'FOO'. Try COMMAND HELP.
> COMMAND COUNT x
-ERR wrong number of arguments for 'command|count' command
> COMMAND INFO nosuch
[nil]
> COMMAND GETKEYS GET a
["a"]
> COMMAND GETKEYS MSET a 1 b 2
["a", "b"]
> COMMAND GETKEYS PING
-ERR The command has no key arguments
> COMMAND GETKEYS
-ERR wrong number of arguments for 'command|getkeys' command
> COMMAND GETKEYS GET
-ERR Invalid number of arguments specified for command
> COMMAND GETKEYS nosuch x
-ERR Invalid command specified
> COMMAND GETKEYSANDFLAGS SET a 1
[["a", ~[+OW, +update]]]
> COMMAND GETKEYSANDFLAGS COPY a b
[["a", ~[+RO, +access]], ["b", ~[+OW, +update]]]
> COMMAND GETKEYSANDFLAGS SET a 1 GET
[["a", ~[+RW, +access, +update]]]
> COMMAND DOCS nosuch
{}
> COMMAND LIST FILTERBY MODULE nosuch
[]
> COMMAND LIST FILTERBY ACLCAT nosuch
[]
> COMMAND LIST FILTERBY PATTERN nosuch*
[]
> COMMAND LIST FILTERBY PATTERN getse?
["getset"]
> COMMAND LIST FILTERBY FOO x
-ERR syntax error
> COMMAND LIST FILTERBY
-ERR syntax error

# slowlog
> SLOWLOG RESET
+OK
> SLOWLOG GET
[]
> SLOWLOG LEN
:0
> SLOWLOG GET 10
[]
> SLOWLOG GET -1
[]
> SLOWLOG GET -2
-ERR count should be greater than or equal to -1
> SLOWLOG GET x
-ERR count should be greater than or equal to -1
> SLOWLOG TIMES
[]
> SLOWLOG TIMES -2
-ERR count should be greater than or equal to -1
> SLOWLOG TIMES 1 2
-ERR unknown subcommand or wrong number of arguments for 'TIMES'. Try SLOWLOG HELP.
> SLOWLOG FOO
-ERR unknown subcommand 'FOO'. Try SLOWLOG HELP.
> SLOWLOG
-ERR wrong number of arguments for 'slowlog' command
> SLOWLOG LEN x
-ERR wrong number of arguments for 'slowlog|len' command

# slowlog: what it records
> CONFIG SET slowlog-log-slower-than 0
+OK
> SLOWLOG RESET
+OK
> PING
+PONG
> SLOWLOG GET 1
[[:{n}, :{n}, :{n}, ["PING"], "127.0.0.1:{n}", ""]]
> CONFIG SET slowlog-log-slower-than 10000
+OK

# commandlog
> COMMANDLOG RESET slow
+OK
> COMMANDLOG LEN slow
:0
> COMMANDLOG LEN large-request
:0
> COMMANDLOG LEN large-reply
:0
> COMMANDLOG GET 10 slow
[]
> COMMANDLOG GET -1 large-reply
[]
> COMMANDLOG LEN x
-ERR type should be one of the following: slow, large-request, large-reply
> COMMANDLOG GET -2 slow
-ERR count should be greater than or equal to -1
> COMMANDLOG GET x slow
-ERR count should be greater than or equal to -1
> COMMANDLOG GET 10 foo
-ERR type should be one of the following: slow, large-request, large-reply
> COMMANDLOG RESET x
-ERR type should be one of the following: slow, large-request, large-reply
> COMMANDLOG FOO
-ERR unknown subcommand 'FOO'. Try COMMANDLOG HELP.
> COMMANDLOG
-ERR wrong number of arguments for 'commandlog' command

# latency
> LATENCY RESET
:0
> LATENCY LATEST
[]
> LATENCY HISTORY nosuch
[]
> LATENCY RESET nosuch
:0
> LATENCY GRAPH nosuch
-ERR No samples available for event 'nosuch'
> LATENCY HISTOGRAM nosuch
{}
> LATENCY FOO
-ERR unknown subcommand 'FOO'. Try LATENCY HELP.
> LATENCY
-ERR wrong number of arguments for 'latency' command
> LATENCY HISTORY
-ERR wrong number of arguments for 'latency|history' command

# memory
> MEMORY USAGE missing
nil
> SET k v
+OK
> MEMORY USAGE k
:{n}
> MEMORY USAGE k SAMPLES 5
:{n}
> MEMORY USAGE k SAMPLES x
-ERR value is not an integer or out of range
> MEMORY USAGE k SAMPLES -1
-ERR syntax error
> MEMORY USAGE k FOO
-ERR syntax error
> MEMORY FOO
-ERR unknown subcommand 'FOO'. Try MEMORY HELP.
> MEMORY USAGE
-ERR wrong number of arguments for 'memory|usage' command
> MEMORY PURGE
+OK

# time lastsave
> TIME
["{n}", "{n}"]
> TIME x
-ERR wrong number of arguments for 'time' command
> LASTSAVE
:{n}

# debug protocol in every type
> DEBUG PROTOCOL STRING
"Hello World"
> DEBUG PROTOCOL INTEGER
:12345
> DEBUG PROTOCOL DOUBLE
double"3.141"
> DEBUG PROTOCOL NULL
nil
> DEBUG PROTOCOL ARRAY
[:0, :1, :2]
> DEBUG PROTOCOL SET
~[:0, :1, :2]
> DEBUG PROTOCOL MAP
2| [:0, :0, :1, :1, :2, :0]
3| {:0 => #f, :1 => #t, :2 => #f}
> DEBUG PROTOCOL ATTRIB
2| raw $39
2| raw Some real reply following the attribute
3| raw |1
3| raw $14
3| raw key-popularity
3| raw *2
3| raw $7
3| raw key:123
3| raw :90
3| raw $39
3| raw Some real reply following the attribute
> DEBUG PROTOCOL PUSH
2| -ERR RESP2 is not supported by this command
3| "Some real reply following the push reply"
3| >["server-cpu-usage", :42]
> DEBUG PROTOCOL VERBATIM
txt"This is a verbatim\nstring"
> DEBUG PROTOCOL TRUE
2| :1
3| #t
> DEBUG PROTOCOL FALSE
2| :0
3| #f
> DEBUG PROTOCOL BIGNUM
2| "1234567999999999999999999999999999999"
3| (1234567999999999999999999999999999999
> DEBUG PROTOCOL FOO
-ERR Wrong protocol type name. Please use one of the following: string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false

# debug
> DEBUG SLEEP 0
+OK
> DEBUG STRINGMATCH-LEN 10 *
-ERR unknown subcommand or wrong number of arguments for 'STRINGMATCH-LEN'. Try DEBUG HELP.
> DEBUG SET-ACTIVE-EXPIRE 1
+OK
> DEBUG ERROR "MY error text"
-MY error text
> DEBUG OBJECT missing
-ERR no such key
> DEBUG POPULATE 3
+OK
> MGET key:0 key:1 key:2
["value:0", "value:1", "value:2"]
> DEBUG POPULATE 2 p 5
+OK
> STRLEN p:1
:5
> DEBUG POPULATE x
-ERR value is out of range, must be positive
> DEBUG FOO
-ERR unknown subcommand or wrong number of arguments for 'FOO'. Try DEBUG HELP.
> DEBUG
-ERR wrong number of arguments for 'debug' command

# debug digest of an empty dataset
> DEBUG DIGEST
+0000000000000000000000000000000000000000
> DEBUG DIGEST-VALUE missing
[+0000000000000000000000000000000000000000]

# info lolwut shutdown: errors
> INFO nosuch
2| ""
3| txt""
> LOLWUT VERSION x
-ERR value is not an integer or out of range
> SHUTDOWN FOO
-ERR syntax error
> SHUTDOWN SAVE NOSAVE
-ERR syntax error
> SHUTDOWN ABORT
-ERR No shutdown in progress.

# unknown commands
> NOSUCH
-ERR unknown command 'NOSUCH'
> NOSUCH a "b b" c
-ERR unknown command 'NOSUCH', with args beginning with: 'a' 'b b' 'c'\x20
> nosuch "x\r\ny"
-ERR unknown command 'nosuch', with args beginning with: 'x  y'\x20

# monitor
> PING
+PONG
2> MONITOR
+OK
> SET k "a\r\nb\x00\""
+OK
2<
+{n}.{n} [0 127.0.0.1:{n}] "SET" "k" "a\\r\\nb\\x00\\""
> SELECT 3
+OK
2<
+{n}.{n} [3 127.0.0.1:{n}] "SELECT" "3"
> PING
+PONG
2<
+{n}.{n} [3 127.0.0.1:{n}] "PING"
2> RESET
+RESET
"##;
