//! Cases for the newer commands and options for strings and keys.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# digest: 16 digits, null for a missing key
> SET k "Hello world"
+OK
> DIGEST k
"b6acb9d84a38ff74"
> SET k 12
+OK
> SET same "12"
+OK
> DIGEST k
raw $16
raw {*}
> DIGEST missing
nil
> RPUSH l a
:1
> DIGEST l
-WRONGTYPE Operation against a key holding the wrong kind of value
> DIGEST
-ERR wrong number of arguments for 'digest' command
> DIGEST k k
-ERR wrong number of arguments for 'digest' command

# set ifne: sets if the value differs or the key is missing
> SET k v1 IFNE v1
+OK
> SET k v2 IFNE v1
nil
> SET k v2 IFNE v0
+OK
> SET k v3 IFNE v2 GET
"v2"
> SET k v3 IFNE v1 GET
"v2"
> GET k
"v3"
> SET n v IFNE v GET
nil
> GET n
"v"
> RPUSH l a
:1
> SET l v IFNE v
-WRONGTYPE Operation against a key holding the wrong kind of value
> SET k v IFNE
-ERR syntax error
> SET k v IFNE a IFEQ b
-ERR syntax error
> SET twice v IFEQ a IFEQ b
nil
> SET k v NX IFNE a
-ERR syntax error
> SET k v IFNE a XX
-ERR syntax error

# set ifdeq ifdne: conditions on the digest
> SET k "Hello world"
+OK
> SET k a IFDNE b6acb9d84a38ff74
nil
> SET k a IFDEQ b6acb9d84a38ff75
nil
> SET k a IFDEQ B6ACB9D84A38FF74 EX 100
+OK
> TTL k
:{~100}
> SET k b IFDNE b6acb9d84a38ff74 KEEPTTL
+OK
> TTL k
:{~100}
> SET n v IFDEQ b6acb9d84a38ff74
nil
> SET n v IFDNE b6acb9d84a38ff74
+OK
> SET k a IFDEQ b6acb9d84a38ff7
-ERR must be exactly 16 hexadecimal characters
> SET missing a IFDEQ b6acb9d84a38ff7
nil
> SET k a IFDNE +6acb9d84a38ff74
+OK

# delex: removes a key if a condition holds
> SET k "Hello world"
+OK
> DELEX k IFEQ hello
:0
> DELEX k IFNE "Hello world"
:0
> DELEX k IFDNE b6acb9d84a38ff74
:0
> DELEX k IFDEQ 0000000000000000
:0
> DELEX k IFDEQ b6acb9d84a38ff74
:1
> DELEX k IFNE x
:0
> DELEX k
:0
> RPUSH l a
:1
> DELEX l IFEQ a
-ERR Key should be of string type if conditions are specified
> DELEX l
:1
> SET k v
+OK
> DELEX k IFNE w
:1
> DELEX k IFEQ
-ERR wrong number of arguments for 'delex' command
> DELEX k IFXX a
-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE
> DELEX k IFEQ a b
-ERR wrong number of arguments for 'delex' command
> DELEX
-ERR wrong number of arguments for 'delex' command

# delifeq: compares bytes
> SET k 10
+OK
> DELIFEQ k 010
:0
> DELIFEQ k 10
:1
> DELIFEQ k 10
:0
> RPUSH l a
:1
> DELIFEQ l a
-WRONGTYPE Operation against a key holding the wrong kind of value

# msetex: an option may be repeated, but not contradicted
> MSETEX 1 b 1 EX 10 EX 2000
:1
> TTL b
:{~2000}
> MSETEX 1 b 1 KEEPTTL KEEPTTL
:1
> MSETEX 1 b 1 NX NX
:0
> DEL b
:1
> MSETEX 1 a 1 EX 10 PX 20
-ERR syntax error
> EXISTS a
:0
> MSETEX 3 a 1 b 2 a 3 PX 100000 NX
:1
> GET a
"3"

# increx: integers
> INCREX k
[:1, :1]
> INCREX k BYINT 5
[:6, :5]
> INCREX k BYINT -10
[:-4, :-10]
> GET k
"-4"
> INCREX k BYINT x
-ERR Increment is not an integer or out of range
> INCREX k BYINT 1.5
-ERR Increment is not an integer or out of range
> SET s text
+OK
> INCREX s
-ERR value is not an integer or out of range
> RPUSH l a
:1
> INCREX l
-WRONGTYPE Operation against a key holding the wrong kind of value
> INCREX
-ERR wrong number of arguments for 'increx' command

# increx: bounds
> INCREX k UBOUND 2
[:1, :1]
> INCREX k UBOUND 2
[:2, :1]
> INCREX k UBOUND 2 EX 100
[:2, :0]
> TTL k
:-1
> INCREX k BYINT 9 UBOUND 5 SATURATE EX 100
[:5, :3]
> TTL k
:{~100}
> INCREX k LBOUND 10
[:5, :0]
> INCREX k BYINT 5 LBOUND 10
[:10, :5]
> INCREX k BYINT -5 LBOUND 8 SATURATE
[:8, :-2]
> INCREX k UBOUND 5 SATURATE
[:5, :-3]
> INCREX new BYINT 7 UBOUND 5
[:0, :0]
> EXISTS new
:0
> INCREX k LBOUND 2 UBOUND 1
-ERR LBOUND can't be greater than UBOUND
> INCREX k LBOUND x
-ERR LBOUND is not an integer or out of range
> SET k 9223372036854775800
+OK
> INCREX k BYINT 10
[:9223372036854775800, :0]
> INCREX k BYINT 10 SATURATE
[:9223372036854775807, :7]
> INCREX k UBOUND -2 SATURATE
-ERR applied increment would overflow
> GET k
"9223372036854775807"

# increx: floating-point numbers
> INCREX k BYFLOAT 10.5
[double"10.5", double"10.5"]
> INCREX k BYFLOAT 0.1 UBOUND 10.55
[double"10.5", double"0"]
> INCREX k BYFLOAT 0.1 UBOUND 10.55 SATURATE
[double"10.55", double"0.05"]
> GET k
"10.55"
> INCREX k
-ERR value is not an integer or out of range
> SET k 3
+OK
> INCREX k BYFLOAT -1e0
[double"2", double"-1"]
> INCREX k BYFLOAT inf
-ERR BYFLOAT increment cannot be Infinity
> INCREX k BYFLOAT nan
-ERR Increment is not a valid float
> INCREX k BYFLOAT 1 LBOUND x
-ERR LBOUND is not a valid float
> INCREX k BYFLOAT 1 LBOUND 2.5 UBOUND 2.4
-ERR LBOUND can't be greater than UBOUND
> INCREX k BYFLOAT 1.5 LBOUND -inf UBOUND inf
[double"3.5", double"1.5"]
> INCREX k BYFLOAT 1 LBOUND inf
-ERR LBOUND can't be greater than UBOUND
> INCREX k BYFLOAT 1 LBOUND inf UBOUND inf SATURATE
-ERR increment would produce NaN or Infinity
> SET k 1234567890123456788
+OK
> INCREX k BYFLOAT 5 UBOUND 1234567890123456789 SATURATE
2| ["1234567890123456789", "1"]
3| [double"1234567890123456768", double"1"]
> SET k inf
+OK
> INCREX k BYFLOAT 1
-ERR value cannot be Infinity

# increx: expire times
> INCREX k EX 100 ENX
[:1, :1]
> TTL k
:{~100}
> INCREX k EX 900 ENX
[:2, :1]
> TTL k
:{~100}
> INCREX k EX 900
[:3, :1]
> TTL k
:{~900}
> INCREX k
[:4, :1]
> TTL k
:{~900}
> INCREX k PERSIST
[:5, :1]
> TTL k
:-1
> INCREX k PXAT 4000000000123
[:6, :1]
> PEXPIRETIME k
:4000000000123
> INCREX k EXAT 1
[:7, :1]
> EXISTS k
:0
> INCREX k EX 0
-ERR invalid expire time in 'increx' command
> INCREX k EX x
-ERR value is not an integer or out of range
> INCREX k ENX
-ERR ENX flag requires an expiration
> INCREX k PERSIST ENX
-ERR syntax error
> INCREX k EX 10 PX 10
-ERR syntax error
> INCREX k EX 10 EX 10
-ERR syntax error
> INCREX k BYINT 1 BYFLOAT 1
-ERR syntax error
> INCREX k KEEPTTL
-ERR syntax error
> INCREX k UBOUND
-ERR syntax error
> EXISTS k
:0

# increx: NX and XX
> INCREX k XX
[:0, :0]
> INCREX k NX
[:1, :1]
> INCREX k NX
[:1, :0]
> INCREX k XX
[:2, :1]
> INCREX k NX XX
-ERR syntax error

# increx: the limit of a window
> INCREX user:7 UBOUND 2 EX 60 ENX
[:1, :1]
> INCREX user:7 UBOUND 2 EX 60 ENX
[:2, :1]
> INCREX user:7 UBOUND 2 EX 60 ENX
[:2, :0]
> TTL user:7
:{~60}

# move replace: overwrites the key in the other database
> SET k one EX 100
+OK
> SELECT 1
+OK
> SET k two
+OK
> SELECT 0
+OK
> MOVE k 1
:0
> MOVE k 1 REPLACE
:1
> MOVE k 1 REPLACE
:0
> MOVE k 1 ABSTTL
-ERR wrong number of arguments for 'move' command
> MOVE k 1 REPLACE REPLACE
-ERR wrong number of arguments for 'move' command
> MOVE k 0 REPLACE
-ERR source and destination objects are the same
> SELECT 1
+OK
> GET k
"one"
> TTL k
:{~100}
> MOVE k 0 replace
:1

# exec: conditions
> MULTI
+OK
> INCR n
+QUEUED
> EXEC NX lock XX k
nil-array
> SET k v
+OK
> MULTI
+OK
> INCR n
+QUEUED
> EXEC NX lock XX k IFEQ k v IFNE k w IFNE missing w
[:1]
> MULTI
+OK
> INCR n
+QUEUED
> EXEC IFEQ k w
nil-array
> MULTI
+OK
> INCR n
+QUEUED
> EXEC IFEQ missing w
nil-array
> MULTI
+OK
> INCR n
+QUEUED
> EXEC IFEQ k
-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command
> EXEC
-ERR EXEC without MULTI
> EXEC NX k
-ERR EXEC without MULTI
> RPUSH l a
:1
> MULTI
+OK
> EXEC IFEQ l a
-WRONGTYPE Operation against a key holding the wrong kind of value
> EXEC
-ERR EXEC without MULTI
> GET n
"1"

# config info: describes directives
> CONFIG INFO maxmemory-policy nosuch
[{"name" => "maxmemory-policy", "type" => "enum", "flags" => "modifiable", "alias" => "", "values" => "{*}",
  "range" => "", "syntax" => "{*}", "default" => "noeviction", "summary" => "{*}"}]
> CONFIG INFO nosuch
[]
> CONFIG INFO
-ERR wrong number of arguments for 'config|info' command

# client list: the ages have no opposite filter
> CLIENT LIST NOT-IDLE 5
-ERR syntax error
> CLIENT LIST NOT-MAXAGE 5
-ERR syntax error

# client list: values that no client can have
> CLIENT LIST FLAGS bQ
-ERR Unknown flags found in the provided filter: bQ
> CLIENT LIST NOT-FLAGS Q
-ERR Unknown flags found in the NOT-FLAGS filter: Q
> CLIENT LIST CAPA rz
-ERR Unknown capa found in the provided filter: rz
> CLIENT KILL DB 16
-ERR DB number should be between 0 and 15
> CLIENT LIST NOT-DB 16
-ERR NOT-DB number should be between 0 and 15
> CLIENT LIST NOT-DB x
-ERR NOT-DB is not an integer or out of range
> CLIENT LIST DB 2147483648
-ERR DB is not an integer or out of range
> CLIENT LIST IDLE 0
-ERR idle should be greater than 0
> CLIENT LIST MAXAGE -1
-ERR maxage should be greater than 0
"##;
