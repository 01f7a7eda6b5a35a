//! Cases for streams.

pub(crate) mod claims;
pub(crate) mod groups;
pub(crate) mod idempotent;
pub(crate) mod read;

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# xadd xlen xrange
> XADD s 1-1 a 1 b 2
"1-1"
> XADD s 1-1 a 1
-ERR The ID specified in XADD is equal or smaller than the target stream top item
> XADD s 1-* a 3
"1-2"
> XADD s 5 a 1
"5-0"
> XADD s 5-* c x a ""
"5-1"
> XADD s 0-0 a 1
-ERR The ID specified in XADD must be greater than 0-0
> XADD s 1-a a 1
-ERR Invalid stream ID specified as stream command argument
> XADD s 6-1 a
-ERR wrong number of arguments for 'xadd' command
> XADD s 6-1
-ERR wrong number of arguments for 'xadd' command
> XADD s NOMKSTREAM 7-1 a 1
"7-1"
> XADD missing NOMKSTREAM 7-1 a 1
nil
> XLEN s
:5
> XLEN missing
:0
> XRANGE s - +
[["1-1", ["a", "1", "b", "2"]], ["1-2", ["a", "3"]], ["5-0", ["a", "1"]], ["5-1", ["c", "x", "a", ""]],
  ["7-1", ["a", "1"]]]
> XRANGE s 1 1
[["1-1", ["a", "1", "b", "2"]], ["1-2", ["a", "3"]]]
> XRANGE s (1-1 5
[["1-2", ["a", "3"]], ["5-0", ["a", "1"]], ["5-1", ["c", "x", "a", ""]]]
> XRANGE s - + COUNT 1
[["1-1", ["a", "1", "b", "2"]]]
> XRANGE s - + COUNT 0
nil-array
> XRANGE s + -
[]
> XRANGE missing - +
[]
> XRANGE missing - + COUNT 0
[]
> XREVRANGE s + - COUNT 2
[["7-1", ["a", "1"]], ["5-1", ["c", "x", "a", ""]]]
> XREVRANGE s 5-0 (1-1
[["5-0", ["a", "1"]], ["1-2", ["a", "3"]]]
> XRANGE s - + COUNT
-ERR syntax error
> XRANGE s a +
-ERR Invalid stream ID specified as stream command argument
> XRANGE s (18446744073709551615-18446744073709551615 +
-ERR invalid start ID for the interval
> XRANGE s - (0-0
-ERR invalid end ID for the interval
> TYPE s
+stream
> OBJECT ENCODING s
"stream"
> XADD s 18446744073709551615-18446744073709551615 a 1
"18446744073709551615-18446744073709551615"
> XADD s * a 1
-ERR The stream has exhausted the last possible ID, unable to add more items
> SET str x
+OK
> XADD str 1-a a 1
-ERR Invalid stream ID specified as stream command argument
> XADD str 1-1 a 1
-WRONGTYPE Operation against a key holding the wrong kind of value
> XLEN str
-WRONGTYPE Operation against a key holding the wrong kind of value
> XRANGE str - +
-WRONGTYPE Operation against a key holding the wrong kind of value

# xadd and xtrim: trimming
> XADD s MAXLEN 2 1-1 a 1
"1-1"
> XADD s MAXLEN 2 1-2 a 1
"1-2"
> XADD s MAXLEN = 2 1-3 a 1
"1-3"
> XRANGE s - +
[["1-2", ["a", "1"]], ["1-3", ["a", "1"]]]
> XADD s MINID 1-3 1-4 a 1
"1-4"
> XLEN s
:2
> XADD s MAXLEN ~ 1 1-5 a 1
"1-5"
> XLEN s
:3
> XTRIM s MAXLEN 1
:2
> XTRIM s MAXLEN 1
:0
> XTRIM missing MAXLEN 1
:0
> XADD s MAXLEN 0 2-1 a 1
"2-1"
> XLEN s
:0
> EXISTS s
:1
> XINFO STREAM s
{"length" => :0, "radix-tree-keys" => :0, "radix-tree-nodes" => :1, "last-generated-id" => "2-1",
  "max-deleted-entry-id" => "0-0", "entries-added" => :6, "recorded-first-entry-id" => "0-0", "idmp-duration" => :100,
  "idmp-maxsize" => :100, "pids-tracked" => :0, "iids-tracked" => :0, "iids-added" => :0, "iids-duplicates" => :0,
  "groups" => :0, "first-entry" => nil, "last-entry" => nil}
> XADD s MAXLEN -1 3-1 a 1
-ERR The MAXLEN argument must be >= 0.
> XADD s MAXLEN ~ 10 LIMIT -1 3-1 a 1
-ERR The LIMIT argument must be >= 0.
> XADD s MAXLEN 10 LIMIT 1 3-1 a 1
-ERR syntax error, LIMIT cannot be used without the special ~ option
> XADD s LIMIT 1 3-1 a 1
-ERR syntax error, LIMIT cannot be used without specifying a trimming strategy
> XADD s MAXLEN 1 MINID 1 3-1 a 1
-ERR syntax error, MAXLEN and MINID options at the same time are not compatible
> XTRIM s FOO 3
-ERR syntax error
> XTRIM s MAXLEN 1 2
-ERR syntax error
> XTRIM s MAXLEN x
-ERR value is not an integer or out of range
> XTRIM s MINID x
-ERR Invalid stream ID specified as stream command argument

# xdel xsetid
> XADD s 1-1 a 1
"1-1"
> XADD s 1-2 a 1
"1-2"
> XADD s 1-3 a 1
"1-3"
> XDEL s 1-2 1-2 9-9
:1
> XDEL s x
-ERR Invalid stream ID specified as stream command argument
> XDEL missing x
:0
> XRANGE s - +
[["1-1", ["a", "1"]], ["1-3", ["a", "1"]]]
> XINFO STREAM s
{"length" => :2, "radix-tree-keys" => :1, "radix-tree-nodes" => :2, "last-generated-id" => "1-3",
  "max-deleted-entry-id" => "1-2", "entries-added" => :3, "recorded-first-entry-id" => "1-1", "idmp-duration" => :100,
  "idmp-maxsize" => :100, "pids-tracked" => :0, "iids-tracked" => :0, "iids-added" => :0, "iids-duplicates" => :0,
  "groups" => :0, "first-entry" => ["1-1", ["a", "1"]], "last-entry" => ["1-3", ["a", "1"]]}
> XSETID s 1-2
-ERR The ID specified in XSETID is smaller than the target stream top item
> XSETID s 5-5 ENTRIESADDED 1
-ERR The entries_added specified in XSETID is smaller than the target stream length
> XSETID s 5-5 ENTRIESADDED 10 MAXDELETEDID 2-2
+OK
> XSETID s 5-5 MAXDELETEDID 5-6
-ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id
> XSETID s 2-1
-ERR The ID specified in XSETID is smaller than current max_deleted_entry_id
> XSETID s 5-5 FOO
-ERR syntax error
> XSETID missing 1-1
-ERR no such key
> XINFO STREAM s
{"length" => :2, "radix-tree-keys" => :1, "radix-tree-nodes" => :2, "last-generated-id" => "5-5",
  "max-deleted-entry-id" => "2-2", "entries-added" => :10, "recorded-first-entry-id" => "1-1", "idmp-duration" => :100,
  "idmp-maxsize" => :100, "pids-tracked" => :0, "iids-tracked" => :0, "iids-added" => :0, "iids-duplicates" => :0,
  "groups" => :0, "first-entry" => ["1-1", ["a", "1"]], "last-entry" => ["1-3", ["a", "1"]]}
> XDEL s 1-1 1-3
:2
> XINFO STREAM s FULL
{"length" => :0, "radix-tree-keys" => :0, "radix-tree-nodes" => :1, "last-generated-id" => "5-5",
  "max-deleted-entry-id" => "2-2", "entries-added" => :10, "recorded-first-entry-id" => "0-0", "idmp-duration" => :100,
  "idmp-maxsize" => :100, "pids-tracked" => :0, "iids-tracked" => :0, "iids-added" => :0, "iids-duplicates" => :0,
  "entries" => [], "groups" => []}
"##;
