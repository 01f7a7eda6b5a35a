//! Cases for idempotent ids: XADD with IDMP and IDMPAUTO, XCFGSET and XIDMPRECORD.

/// The cases, in the language of `case_language`. The ids are in the far future, where none expires.
pub(crate) const CASES: &str = r##"
# idempotent ids: IDMPAUTO derives the id that Redis 8.8 has in its payloads
> XADD s 99999999999999-1 f v
"99999999999999-1"
> XIDMPRECORD s p "\x6e\x95\x72\x9e\xe7\x27\xf0\x81\x4a\xed\xff\xba\x55\x73\x00\x79" 99999999999999-1
+OK
> XADD s IDMPAUTO p * f v
"99999999999999-1"

# idempotent ids: an entry that is sent again is not added, and the reply is the first id
> XADD s 99999999999999-1 a 1
"99999999999999-1"
> XIDMPRECORD s p i 99999999999999-1
+OK
> XADD s IDMP p i * a 2
"99999999999999-1"
> XADD s MAXLEN 0 idmp p i NOMKSTREAM * a 2
"99999999999999-1"
> XLEN s
:1
> XADD s IDMP p j * a 2
"99999999999999-2"
> XADD s IDMP q i * a 2
"99999999999999-3"
> XADD s IDMP q i * a 2
"99999999999999-3"
> XLEN s
:3
> XDEL s 99999999999999-1
:1
> XADD s IDMP p i * a 2
"99999999999999-1"
> XINFO STREAM s
{"length" => :2, "radix-tree-keys" => :1, "radix-tree-nodes" => :{n}, "last-generated-id" => "99999999999999-3",
  "max-deleted-entry-id" => "99999999999999-1", "entries-added" => :3, "recorded-first-entry-id" => "99999999999999-2",
  "idmp-duration" => :100, "idmp-maxsize" => :100, "pids-tracked" => :2, "iids-tracked" => :3, "iids-added" => :3,
  "iids-duplicates" => :4, "groups" => :0, "first-entry" => ["99999999999999-2", ["a", "2"]],
  "last-entry" => ["99999999999999-3", ["a", "2"]]}

# idempotent ids: a derived id does not depend on the order of the fields
> XADD s 99999999999999-1 a 1
"99999999999999-1"
> XADD s IDMPAUTO p * a 1 b 2
"99999999999999-2"
> XADD s IDMPAUTO p * b 2 a 1
"99999999999999-2"
> XADD s IDMPAUTO q * b 2 a 1
"99999999999999-3"
> XADD s IDMPAUTO p * a 2 b 1
"99999999999999-4"
> XADD s IDMPAUTO p * a 1 b 2 b 2
"99999999999999-5"
> XLEN s
:5

# idempotent ids: only the newest ones of each producer are remembered
> XADD s 99999999999999-1 a 1
"99999999999999-1"
> XCFGSET s IDMP-MAXSIZE 2 IDMP-DURATION 7
+OK
> XADD s IDMP p 1 * a 1
"99999999999999-2"
> XADD s IDMP p 2 * a 1
"99999999999999-3"
> XADD s IDMP q 1 * a 1
"99999999999999-4"
> XADD s IDMP p 3 * a 1
"99999999999999-5"
> XADD s IDMP p 3 * a 1
"99999999999999-5"
> XADD s IDMP p 2 * a 1
"99999999999999-3"
> XADD s IDMP q 1 * a 1
"99999999999999-4"
> XADD s IDMP p 1 * a 1
"99999999999999-6"
> XINFO STREAM s FULL
{"length" => :6, "radix-tree-keys" => :1, "radix-tree-nodes" => :{n}, "last-generated-id" => "99999999999999-6",
  "max-deleted-entry-id" => "0-0", "entries-added" => :6, "recorded-first-entry-id" => "99999999999999-1",
  "idmp-duration" => :7, "idmp-maxsize" => :2, "pids-tracked" => :2, "iids-tracked" => :3, "iids-added" => :5,
  "iids-duplicates" => :3, "entries" => [["99999999999999-1", ["a", "1"]], ["99999999999999-2", ["a", "1"]],
  ["99999999999999-3", ["a", "1"]], ["99999999999999-4", ["a", "1"]], ["99999999999999-5", ["a", "1"]],
  ["99999999999999-6", ["a", "1"]]], "groups" => []}
> XCFGSET s IDMP-MAXSIZE 2
+OK
> XADD s IDMP p 1 * a 1
"99999999999999-6"
> XCFGSET s IDMP-MAXSIZE 3
+OK
> XADD s IDMP p 1 * a 1
"99999999999999-7"

# idempotent ids: what XADD refuses
> XADD s IDMP p i 5-1 a 1
-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs
> XADD s IDMP p i 5-* a 1
-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs
> XADD s IDMPAUTO p 5 a 1
-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs
> XADD s IDMP p i x a 1
-ERR Invalid stream ID specified as stream command argument
> XADD s IDMP p i
-ERR wrong number of arguments for 'xadd' command
> XADD s IDMP p i * a
-ERR wrong number of arguments for 'xadd' command
> XADD s IDMPAUTO p IDMP p i * a 1
-ERR syntax error, IDMP/IDMPAUTO specified multiple times
> XADD s IDMP p i MAXLEN 2 IDMP p i * a 1
-ERR syntax error, IDMP/IDMPAUTO specified multiple times
> XADD s IDMP "" i * a 1
-ERR syntax error, IDMP requires a non-empty producer ID
> XADD s IDMP p "" * a 1
-ERR syntax error, IDMP requires a non-empty idempotent ID
> XADD s IDMPAUTO "" * a 1
-ERR syntax error, IDMPAUTO requires a non-empty producer ID
> XADD s NOMKSTREAM IDMP p i * a 1
nil
> XTRIM s IDMP p i MAXLEN 1
-ERR syntax error
> EXISTS s
:0
> SET s 1
+OK
> XADD s IDMP p i * a 1
-WRONGTYPE Operation against a key holding the wrong kind of value

# xcfgset: what it refuses
> XCFGSET s IDMP-MAXSIZE 5
-ERR no such key
> XCFGSET s
-ERR no such key
> XCFGSET s IDMP-MAXSIZE 0
-ERR no such key
> XADD s 1-1 a 1
"1-1"
> XCFGSET s
-ERR At least one parameter must be specified
> XCFGSET s IDMP-DURATION 0
-ERR IDMP-DURATION must be between 1 and 86400 seconds
> XCFGSET s IDMP-DURATION 86401
-ERR IDMP-DURATION must be between 1 and 86400 seconds
> XCFGSET s IDMP-DURATION x
-ERR value is not an integer or out of range
> XCFGSET s IDMP-MAXSIZE 10001
-ERR IDMP-MAXSIZE must be between 1 and 10000 entries
> XCFGSET s IDMP-MAXSIZE -1
-ERR IDMP-MAXSIZE must be between 1 and 10000 entries
> XCFGSET s IDMP-MAXSIZE
-ERR syntax error
> XCFGSET s IDMP-MAXSIZE 5 idmp-maxsize 6
-ERR IDMP-MAXSIZE specified multiple times
> XCFGSET s IDMP-DURATION 5 IDMP-DURATION 6
-ERR IDMP-DURATION specified multiple times
> XCFGSET s SOMETHING 5
-ERR syntax error
> SET t 1
+OK
> XCFGSET t IDMP-MAXSIZE 5
-WRONGTYPE Operation against a key holding the wrong kind of value

# xidmprecord: what it refuses
> XIDMPRECORD s p i 1-1
-ERR no such key
> XADD s 99999999999999-1 a 1
"99999999999999-1"
> XADD s 99999999999999-2 a 1
"99999999999999-2"
> XIDMPRECORD s p i 1-1
-ERR No such message in stream
> XIDMPRECORD s p i x
-ERR Invalid stream ID specified as stream command argument
> XIDMPRECORD s "" i 1-1
-ERR producer ID must be non-empty
> XIDMPRECORD s p "" 1-1
-ERR idempotent ID must be non-empty
> XIDMPRECORD s p i 99999999999999-1
+OK
> XIDMPRECORD s p i 99999999999999-1
+OK
> XIDMPRECORD s p i 99999999999999-2
-ERR IID already exists for this producer with a different stream ID
> XIDMPRECORD s p j 99999999999999-1
+OK
> SET t 1
+OK
> XIDMPRECORD t p i 1-1
-WRONGTYPE Operation against a key holding the wrong kind of value
"##;
