//! Cases for MULTI, EXEC, DISCARD, WATCH and UNWATCH.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# multi exec
> MULTI
+OK
> SET a 1
+QUEUED
> INCR a
+QUEUED
> GET missing
+QUEUED
> PING
+QUEUED
> EXEC
[+OK, :2, nil, +PONG]
> GET a
"2"

# discard
> MULTI
+OK
> SET a 1
+QUEUED
> DISCARD
+OK
> GET a
nil

# a command that cannot be queued aborts the transaction
> MULTI
+OK
> SET a 1
+QUEUED
> NOSUCH
-ERR unknown command 'NOSUCH'
> EXEC
-EXECABORT Transaction discarded because of previous errors.
> GET a
nil
> MULTI
+OK
> GET
-ERR wrong number of arguments for 'get' command
> PING
+QUEUED
> EXEC
-EXECABORT Transaction discarded because of previous errors.

# a command that fails does not stop the others
> SET a abc
+OK
> MULTI
+OK
> INCR a
+QUEUED
> SET b 1
+QUEUED
> EXEC
[-"ERR value is not an integer or out of range", +OK]
> GET b
"1"

# exec without multi, and nested multi
> EXEC
-ERR EXEC without MULTI
> DISCARD
-ERR DISCARD without MULTI
> MULTI
+OK
> MULTI
-ERR MULTI calls can not be nested
> WATCH a
-ERR WATCH inside MULTI is not allowed
> EXEC
[]
> UNWATCH
+OK
> WATCH
-ERR wrong number of arguments for 'watch' command
> EXEC now
-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command

# watch: a changed key aborts the transaction
> WATCH a b
+OK
2> SET b 1
+OK
> MULTI
+OK
> SET c 1
+QUEUED
> EXEC
nil-array
> EXISTS c
:0
> MULTI
+OK
> SET c 1
+QUEUED
> EXEC
[+OK]

# watch: an unchanged key does not abort the transaction
> SET a 1
+OK
> WATCH a missing
+OK
2> GET a
"1"
2> SET other 1
+OK
> MULTI
+OK
> GET a
+QUEUED
> EXEC
["1"]

# unwatch, discard and reset remove all watched keys
> WATCH a
+OK
2> SET a 1
+OK
> UNWATCH
+OK
> MULTI
+OK
> PING
+QUEUED
> EXEC
[+PONG]
> WATCH a
+OK
2> SET a 2
+OK
> MULTI
+OK
> DISCARD
+OK
> MULTI
+OK
> PING
+QUEUED
> EXEC
[+PONG]
> WATCH a
+OK
2> SET a 3
+OK
> RESET
+RESET
> MULTI
+OK
> PING
+QUEUED
> EXEC
[+PONG]

# watch: commands that count as a change
> SET a 1
+OK
> WATCH a
+OK
2> EXPIRE a 100
:1
> MULTI
+OK
> EXEC
nil-array
> WATCH a
+OK
2> RENAME a b
+OK
> MULTI
+OK
> EXEC
nil-array
> SET a 1
+OK
> WATCH a
+OK
2> FLUSHDB
+OK
> MULTI
+OK
> EXEC
nil-array
> WATCH a
+OK
2> SWAPDB 0 1
+OK
> MULTI
+OK
> EXEC
[]
2> SWAPDB 0 1
+OK
> SET a 1
+OK
> WATCH a
+OK
2> SELECT 1
+OK
2> SET a 1
+OK
2> SWAPDB 0 1
+OK
> MULTI
+OK
> EXEC
nil-array

# watch: a key aborts the transaction only once it has expired
> SET a 1 EX 100
+OK
> WATCH a
+OK
2> PING
+PONG
> MULTI
+OK
> EXEC
[]

# commands refused inside multi
> MULTI
+OK
> SHUTDOWN ABORT
-ERR Command not allowed inside a transaction
> EXEC
-EXECABORT Transaction discarded because of previous errors.

# select inside multi
> MULTI
+OK
> SELECT 1
+QUEUED
> SET a 1
+QUEUED
> SELECT 0
+QUEUED
> EXEC
[+OK, +OK, +OK]
> GET a
nil
> SELECT 1
+OK
> GET a
"1"

# an empty transaction
> MULTI
+OK
> EXEC
[]

# reset ends a transaction
> MULTI
+OK
> SET a 1
+QUEUED
> RESET
+RESET
> EXEC
-ERR EXEC without MULTI

# null replies inside exec
> MULTI
+OK
> GET missing
+QUEUED
> MGET missing
+QUEUED
> SET missing v XX
+QUEUED
> EXEC
[nil, [nil], nil]

# ltrim aborts a transaction that watches the list, even if it removes nothing
> RPUSH recent a b
:2
> WATCH recent
+OK
2> LTRIM recent 0 99
+OK
> MULTI
+OK
> EXEC
nil-array

# subscribe inside multi
> MULTI
+OK
> SUBSCRIBE c
+QUEUED
> EXEC
[>["subscribe", "c", :1]]
"##;
