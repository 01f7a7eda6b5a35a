//! Cases for bitmaps.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# setbit getbit
> SETBIT k 7 1
:0
> SETBIT k 7 1
:1
> GETBIT k 7
:1
> GETBIT k 6
:0
> GETBIT k 1000
:0
> GETBIT missing 5
:0
> SETBIT k 17 0
:0
> GET k
"\x01\x00\x00"
> SETBIT k 7 0
:1
> GET k
"\x00\x00\x00"
> SETBIT k 4294967296 1
-ERR bit offset is not an integer or out of range
> SETBIT k -1 1
-ERR bit offset is not an integer or out of range
> SETBIT k x 1
-ERR bit offset is not an integer or out of range
> SETBIT k 1 2
-ERR bit is not an integer or out of range
> SETBIT k 1 01
-ERR bit is not an integer or out of range
> SETBIT k 1
-ERR wrong number of arguments for 'setbit' command
> GETBIT k 4294967296
-ERR bit offset is not an integer or out of range
> GETBIT k 4294967295
:0
> GETBIT k
-ERR wrong number of arguments for 'getbit' command
> RPUSH l a
:1
> SETBIT l x 1
-ERR bit offset is not an integer or out of range
> SETBIT l 1 2
-ERR bit is not an integer or out of range
> SETBIT l 1 1
-WRONGTYPE Operation against a key holding the wrong kind of value
> GETBIT l 1
-WRONGTYPE Operation against a key holding the wrong kind of value

# setbit: an integer becomes text
> SET n 12345
+OK
> GETBIT n 3
:1
> OBJECT ENCODING n
"int"
> SETBIT n 3 1
:1
> OBJECT ENCODING n
"raw"
> GET n
"12345"

# setbit: a long string
> SETBIT k 100000 1
:0
> STRLEN k
:12501
> SETBIT k 100000 0
:1
> SETBIT k 200007 1
:0
> STRLEN k
:25001
> BITCOUNT k
:1
> BITPOS k 1
:200007
> GETBIT k 100000
:0

# bitcount
> SET k foobar
+OK
> BITCOUNT k
:26
> BITCOUNT k 0 0
:4
> BITCOUNT k 1 1 BYTE
:6
> BITCOUNT k -2 -1
:7
> BITCOUNT k 5 30 BIT
:17
> BITCOUNT k 5 30 bit
:17
> BITCOUNT k -100 -90
:4
> BITCOUNT k -90 -100
:0
> BITCOUNT k 3 2
:0
> BITCOUNT k 0 100
:26
> BITCOUNT k 0
:26
> BITCOUNT k -1
:4
> BITCOUNT k x 1
-ERR value is not an integer or out of range
> BITCOUNT k 0 1 FOO
-ERR syntax error
> BITCOUNT k 0 1 BIT 2
-ERR syntax error
> BITCOUNT missing
:0
> BITCOUNT missing x y
-ERR value is not an integer or out of range
> BITCOUNT missing 0 1 WORDS
-ERR syntax error
> SET empty ""
+OK
> BITCOUNT empty 0 -1
:0
> RPUSH l a
:1
> BITCOUNT l
-WRONGTYPE Operation against a key holding the wrong kind of value
> BITCOUNT
-ERR wrong number of arguments for 'bitcount' command

# bitpos
> SET k "\x00\xff\xf0"
+OK
> BITPOS k 1
:8
> BITPOS k 0
:0
> BITPOS k 0 1
:20
> BITPOS k 0 1 1
:-1
> BITPOS k 1 2
:16
> BITPOS k 1 -1 -1
:16
> BITPOS k 1 17 20 BIT
:17
> BITPOS k 0 8 15 BIT
:-1
> BITPOS k 1 2 1
:-1
> BITPOS k 1 0 -100
:-1
> SET ones "\xff\xff\xff"
+OK
> BITPOS ones 0
:24
> BITPOS ones 0 2
:24
> BITPOS ones 0 3
:-1
> BITPOS ones 0 0 -1
:-1
> BITPOS ones 0 0 -1 BIT
:-1
> BITPOS missing 0
:0
> BITPOS missing 1
:-1
> BITPOS missing 0 5 6
:0
> BITPOS missing 0 first
-ERR value is not an integer or out of range
> SET empty ""
+OK
> BITPOS empty 0
:-1
> BITPOS k 2
-ERR The bit argument must be 1 or 0.
> BITPOS k x
-ERR value is not an integer or out of range
> BITPOS k 1 x
-ERR value is not an integer or out of range
> BITPOS k 1 0 BIT
-ERR value is not an integer or out of range
> BITPOS k 1 0 1 FOO
-ERR syntax error
> BITPOS k 1 0 1 BIT 2
-ERR syntax error
> BITPOS k
-ERR wrong number of arguments for 'bitpos' command
> RPUSH l a
:1
> BITPOS l 1
-WRONGTYPE Operation against a key holding the wrong kind of value

# bitop
> SET a "\xff\x0fab"
+OK
> SET b "\x0f\x0f"
+OK
> BITOP AND d a b
:4
> GET d
"\x0f\x0f\x00\x00"
> BITOP OR d a b missing
:4
> GET d
"\xff\x0fab"
> BITOP XOR d a b
:4
> GET d
"\xf0\x00ab"
> BITOP NOT d b
:2
> GET d
"\xf0\xf0"
> BITOP not b b
:2
> GET b
"\xf0\xf0"
> BITOP XOR d a a
:4
> GET d
"\x00\x00\x00\x00"
> BITOP AND d a missing
:4
> GET d
"\x00\x00\x00\x00"
> SET d x EX 100
+OK
> BITOP OR d a
:4
> TTL d
:-1
> BITOP AND d missing missing
:0
> EXISTS d
:0
> SET empty ""
+OK
> BITOP OR d empty
:0
> EXISTS d
:0
> BITOP NOT d a b
-ERR BITOP NOT must be called with a single source key.
> BITOP FOO d a
-ERR syntax error
> BITOP AND d
-ERR wrong number of arguments for 'bitop' command
> RPUSH l a
:1
> BITOP AND d missing l
-WRONGTYPE Operation against a key holding the wrong kind of value
> BITOP AND l a
:4
> GET l
"\xff\x0fab"

# bitop bitcount bitpos: strings whose result is computed in slices
> SETBIT x 8000000 1
:0
> SETBIT y 8000001 1
:0
> BITOP OR d x y
:1000001
> BITCOUNT d
:2
> BITCOUNT d 8000001 -1 BIT
:1
> BITPOS d 1
:8000000
> BITPOS d 1 0 999999
:-1
> BITOP DIFF x x y
:1000001
> BITPOS x 1
:8000000
> BITOP NOT x x
:1000001
> BITCOUNT x
:8000007
> BITPOS x 0 8000001 -1 BIT
:-1
> RPUSH l a
:1
> BITOP OR d x l
-WRONGTYPE Operation against a key holding the wrong kind of value
> MULTI
+OK
> BITOP XOR d x y
+QUEUED
> BITCOUNT d
+QUEUED
> EXEC
[:1000001, :8000006]

# bitop: integers and long strings
> SET n 15
+OK
> BITOP OR d n
:2
> GET d
"15"
> OBJECT ENCODING d
"raw"
> SETBIT x 80000 1
:0
> SETBIT y 40000 1
:0
> BITOP OR d x y n
:10001
> BITCOUNT d
:9
> BITOP AND d x y
:10001
> BITCOUNT d
:0
> STRLEN d
:10001
> BITOP NOT d y
:5001
> BITCOUNT d
:40007
> SETRANGE d 0 abc
:5001
> BITOP NOT d d
:5001
> BITCOUNT d 3 -1
:1

# bitop of 8.2: diff diff1 andor one
> SET a "\xf0\xff\x01"
+OK
> SET b "\x30"
+OK
> SET c "\x33\x0f"
+OK
> BITOP DIFF d a b c
:3
> GET d
"\xc0\xf0\x01"
> BITOP DIFF1 d a b c
:3
> GET d
"\x03\x00\x00"
> BITOP ANDOR d a b c
:3
> GET d
"0\x0f\x00"
> BITOP ONE d a b c
:3
> GET d
"\xc3\xf0\x01"
> BITOP ONE d a a
:3
> GET d
"\x00\x00\x00"
> BITOP one d b
:1
> GET d
"0"
> BITOP DIFF d a
-ERR BITOP DIFF must be called with at least two source keys.
> BITOP diff1 d a
-ERR BITOP DIFF1 must be called with at least two source keys.
> BITOP ANDOR d a
-ERR BITOP ANDOR must be called with at least two source keys.
> BITOP DIFF d missing missing
:0
> EXISTS d
:0
> RPUSH l a
:1
> BITOP ONE d a l
-WRONGTYPE Operation against a key holding the wrong kind of value

# bitfield
> BITFIELD k
[]
> EXISTS k
:0
> BITFIELD k GET u8 0
[:0]
> EXISTS k
:0
> BITFIELD k SET u8 0 300 GET u8 0 GET i4 4
[:0, :44, :-4]
> BITFIELD k INCRBY i5 100 1 GET u4 0
[:1, :2]
> STRLEN k
:14
> BITFIELD k SET u8 #1 255 GET u16 0 GET u8 #1
[:0, :11519, :255]
> BITFIELD k OVERFLOW SAT SET u8 0 300 OVERFLOW WRAP INCRBY u8 0 2
[:44, :1]
> BITFIELD k OVERFLOW FAIL INCRBY u2 102 5 GET u2 102
[nil, :0]
> BITFIELD k SET i64 3 -2 GET i64 3 GET u63 4
[:1150669704793161728, :-2, :9223372036854775806]
> BITFIELD k SET i64 0 9223372036854775807 OVERFLOW SAT INCRBY i64 0 1 OVERFLOW WRAP INCRBY i64 0 1
[:2305843009213693951, :9223372036854775807, :-9223372036854775808]
> BITFIELD k get U8 0
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD k GET u64 0
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD k GET i65 0
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD k GET u0 0
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD k GET u08 0
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD k GET u8
-ERR syntax error
> BITFIELD k GET u8 -1
-ERR bit offset is not an integer or out of range
> BITFIELD k GET u8 #-1
-ERR bit offset is not an integer or out of range
> BITFIELD k GET u8 4294967296
-ERR bit offset is not an integer or out of range
> BITFIELD k SET u8 0 x
-ERR value is not an integer or out of range
> BITFIELD k SET u8 0
-ERR syntax error
> BITFIELD k OVERFLOW FOO
-ERR Invalid OVERFLOW type specified
> BITFIELD k OVERFLOW SAT
[]
> BITFIELD k FOO
-ERR syntax error
> BITFIELD
-ERR wrong number of arguments for 'bitfield' command
> BITFIELD new OVERFLOW FAIL SET u8 8 300
[nil]
> GET new
"\x00\x00"
> SET n 12345
+OK
> BITFIELD n GET u8 0
[:49]
> OBJECT ENCODING n
"int"
> RPUSH l a
:1
> BITFIELD l
-WRONGTYPE Operation against a key holding the wrong kind of value
> BITFIELD l SET u8 0 1
-WRONGTYPE Operation against a key holding the wrong kind of value

# bitfield_ro
> SET k abc
+OK
> BITFIELD_RO k
[]
> BITFIELD_RO k GET u8 0 GET i8 #2 GET u8 100
[:97, :99, :0]
> BITFIELD_RO missing GET u8 0
[:0]
> BITFIELD_RO k OVERFLOW SAT GET u8 0
[:97]
> BITFIELD_RO k SET u8 0 1
-ERR BITFIELD_RO only supports the GET subcommand
> BITFIELD_RO k SET u64 0 1
-ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.
> BITFIELD_RO k INCRBY u8 0 1
-ERR BITFIELD_RO only supports the GET subcommand

# bitmaps in scripts
> EVAL "redis.call('SETBIT', KEYS[1], 3, 1); return redis.call('BITFIELD', KEYS[1], 'GET', 'u8', 0, 'OVERFLOW', 'FAIL', 'SET', 'u8', 0, 300)" 1 k
[:16, nil]
> EVAL "redis.call('BITOP', 'NOT', KEYS[1], KEYS[1]); return redis.call('BITCOUNT', KEYS[1])" 1 k
:7
> EVAL_RO "return redis.call('BITPOS', KEYS[1], 0)" 1 k
:3
> EVAL_RO "return redis.pcall('SETBIT', KEYS[1], 0, 0)" 1 k
-ERR Write commands are not allowed from read-only scripts.
"##;
