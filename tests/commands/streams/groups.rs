//! Cases for streams: consumer groups.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# xgroup
> XGROUP CREATE s g 0
-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.
> XGROUP CREATE s g $ MKSTREAM
+OK
> XGROUP CREATE s g 0
-BUSYGROUP Consumer Group name already exists
> XGROUP CREATE s h x
-ERR Invalid stream ID specified as stream command argument
> XGROUP CREATE s h 0 FOO
-ERR unknown subcommand or wrong number of arguments for 'CREATE'. Try XGROUP HELP.
> XGROUP CREATE s h 0 ENTRIESREAD -2
-ERR value for ENTRIESREAD must be positive or -1
> XGROUP CREATE s h 0 ENTRIESREAD 3
+OK
> XGROUP SETID s h 5-5
+OK
> XGROUP SETID s h -
+OK
> XGROUP SETID s h +
+OK
> XGROUP SETID s h 5-5
+OK
> XGROUP SETID s nog 5-5
-NOGROUP No such consumer group 'nog' for key name 's'
> XGROUP SETID missing g 0
-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.
> XGROUP CREATECONSUMER s g c
:1
> XGROUP CREATECONSUMER s g c
:0
> XGROUP CREATECONSUMER s nog c
-NOGROUP No such consumer group 'nog' for key name 's'
> XINFO GROUPS s
[{"name" => "g", "consumers" => :1, "pending" => :0, "last-delivered-id" => "0-0", "entries-read" => nil, "lag" => :0},
  {"name" => "h", "consumers" => :0, "pending" => :0, "last-delivered-id" => "5-5", "entries-read" => nil, "lag" => :0}]
> XINFO CONSUMERS s g
[{"name" => "c", "pending" => :0, "idle" => :{n}, "inactive" => :-1}]
> XINFO CONSUMERS s nog
-NOGROUP No such consumer group 'nog' for key name 's'
> XINFO CONSUMERS missing nog
-ERR no such key
> XINFO STREAM missing
-ERR no such key
> XINFO STREAM s FOO
-ERR unknown subcommand or wrong number of arguments for 'STREAM'. Try XINFO HELP.
> XGROUP DELCONSUMER s g c
:0
> XGROUP DELCONSUMER s g c
:0
> XGROUP DESTROY s g
:1
> XGROUP DESTROY s g
:0
> XGROUP DESTROY missing g
-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.
> XGROUP FOO
-ERR unknown subcommand 'FOO'. Try XGROUP HELP.
> XGROUP
-ERR wrong number of arguments for 'xgroup' command
> XINFO
-ERR wrong number of arguments for 'xinfo' command

# xreadgroup xack xpending
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 2
"1-2"
> XADD s 1-3 a 3
"1-3"
> XGROUP CREATE s g 0
+OK
> XREADGROUP GROUP g alice COUNT 2 STREAMS s >
2| [["s", [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", ["a", "2"]]]}
> XREADGROUP GROUP g bob STREAMS s >
2| [["s", [["1-3", ["a", "3"]]]]]
3| {"s" => [["1-3", ["a", "3"]]]}
> XREADGROUP GROUP g bob STREAMS s >
nil-array
> XPENDING s g
[:3, "1-1", "1-3", [["alice", "2"], ["bob", "1"]]]
> XPENDING s g - + 10
[["1-1", "alice", :{n}, :1], ["1-2", "alice", :{n}, :1], ["1-3", "bob", :{n}, :1]]
> XPENDING s g (1-1 + 1
[["1-2", "alice", :{n}, :1]]
> XPENDING s g IDLE 0 - + 10 bob
[["1-3", "bob", :{n}, :1]]
> XPENDING s g - + 10 nobody
[]
> XPENDING s g IDLE 100000000 - + 10
[]
> XDEL s 1-2
:1
> XREADGROUP GROUP g alice STREAMS s 0
2| [["s", [["1-1", ["a", "1"]], ["1-2", nil-array]]]]
3| {"s" => [["1-1", ["a", "1"]], ["1-2", nil]]}
> XREADGROUP GROUP g alice STREAMS s 1-1
2| [["s", [["1-2", nil-array]]]]
3| {"s" => [["1-2", nil]]}
> XREADGROUP GROUP g nobody STREAMS s 0
2| [["s", []]]
3| {"s" => []}
> XPENDING s g - + 10
[["1-1", "alice", :{n}, :2], ["1-2", "alice", :{n}, :1], ["1-3", "bob", :{n}, :1]]
> XACK s g 1-1 1-1 9-9
:1
> XACK s nog 1-1
:0
> XACK missing g 1-1
:0
> XACK s g x
-ERR Invalid stream ID specified as stream command argument
> XPENDING s g
[:2, "1-2", "1-3", [["alice", "1"], ["bob", "1"]]]
> XACK s g 1-2 1-3
:2
> XPENDING s g
[:0, nil, nil, nil-array]
> XPENDING s nog
-NOGROUP No such key 's' or consumer group 'nog'
> XPENDING s g -
-ERR syntax error
> XREADGROUP GROUP nog c STREAMS s x
-NOGROUP No such key 's' or consumer group 'nog' in XREADGROUP with GROUP option
> XREADGROUP GROUP g c STREAMS s $
-ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.
> XREADGROUP GROUP g c STREAMS s +
-ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty result set.
> XREADGROUP GROUP g c STREAMS s s >
-ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified.
> XREADGROUP COUNT 1 BLOCK 1 STREAMS s >
-ERR Missing GROUP option for XREADGROUP
> XADD s 2-1 a 4
"2-1"
> XREADGROUP GROUP g c NOACK STREAMS s >
2| [["s", [["2-1", ["a", "4"]]]]]
3| {"s" => [["2-1", ["a", "4"]]]}
> XPENDING s g
[:0, nil, nil, nil-array]
> XINFO GROUPS s
[{"name" => "g", "consumers" => :4, "pending" => :0, "last-delivered-id" => "2-1", "entries-read" => :4, "lag" => :0}]
> XINFO CONSUMERS s g
[{"name" => "alice", "pending" => :0, "idle" => :{n}, "inactive" => :{n}},
  {"name" => "bob", "pending" => :0, "idle" => :{n}, "inactive" => :{n}},
  {"name" => "c", "pending" => :0, "idle" => :{n}, "inactive" => :-1},
  {"name" => "nobody", "pending" => :0, "idle" => :{n}, "inactive" => :-1}]
> XINFO STREAM s FULL
{"length" => :3, "radix-tree-keys" => :1, "radix-tree-nodes" => :2, "last-generated-id" => "2-1",
  "max-deleted-entry-id" => "1-2", "entries-added" => :4, "recorded-first-entry-id" => "1-1", "idmp-duration" => :100,
  "idmp-maxsize" => :100, "pids-tracked" => :0, "iids-tracked" => :0, "iids-added" => :0, "iids-duplicates" => :0,
  "entries" => [["1-1", ["a", "1"]], ["1-3", ["a", "3"]], ["2-1", ["a", "4"]]],
  "groups" => [{"name" => "g", "last-delivered-id" => "2-1", "entries-read" => :4, "lag" => :0, "pel-count" => :0,
  "nacked-count" => :0, "pending" => [], "consumers" => [{"name" => "alice", "seen-time" => :{n},
  "active-time" => :{n}, "pel-count" => :0, "pending" => []},
  {"name" => "bob", "seen-time" => :{n}, "active-time" => :{n}, "pel-count" => :0, "pending" => []},
  {"name" => "c", "seen-time" => :{n}, "active-time" => :-1, "pel-count" => :0, "pending" => []},
  {"name" => "nobody", "seen-time" => :{n}, "active-time" => :-1, "pel-count" => :0, "pending" => []}]}]}
"##;
