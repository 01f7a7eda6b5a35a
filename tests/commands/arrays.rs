//! Cases for arrays.

/// The cases, in the language of `case_language`. Redis 8.8 gives the same replies.
pub(crate) const CASES: &str = r##"
# arset armset arget armget
> ARSET k 0 a b "" 17
:4
> ARSET k 3 -2.50 x
:1
> ARMSET k 70 y 5000000000 z 70 w
:2
> ARGET k 3
"-2.50"
> ARGET k +70
"w"
> ARGET k 5
nil
> ARGET missing 0
nil
> ARMGET k 2 6 05000000000
["", nil, "z"]
> ARMGET missing 0 1
[nil, nil]
> ARLEN k
:5000000001
> ARCOUNT k
:7
> ARLEN missing
:0
> ARCOUNT missing
:0
> TYPE k
+array
> OBJECT ENCODING k
"sliced-array"
> SCAN 0 TYPE array COUNT 1000
["0", ["k"]]
> ARSET k -1 a
-ERR invalid array index
> ARSET k 18446744073709551615 a
-ERR invalid array index
> ARSET new 18446744073709551614 a b
-ERR array index overflow
> ARMSET new 0 a x b
-ERR invalid array index
> ARMSET new 0 a 1
-ERR wrong number of arguments for 'armset' command
> EXISTS new
:0
> ARGET missing 1.0
-ERR invalid array index
> ARMGET k 0 x
-ERR invalid array index
> ARSET k 18446744073709551614 last
:1
> ARLEN k
2| "18446744073709551615"
3| (18446744073709551615
> ARSCAN k 100 18446744073709551614
2| [[:5000000000, "z"], ["18446744073709551614", "last"]]
3| [[:5000000000, "z"], [(18446744073709551614, "last"]]
> SET s x
+OK
> ARSET s 0 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> ARGET s x
-WRONGTYPE Operation against a key holding the wrong kind of value
> ARDEL s x
-ERR invalid array index
> ARDEL s 0
-WRONGTYPE Operation against a key holding the wrong kind of value
> ARSEEK s 0
-WRONGTYPE Operation against a key holding the wrong kind of value
> ARSCAN s 0 1
-WRONGTYPE Operation against a key holding the wrong kind of value
> GET k
-WRONGTYPE Operation against a key holding the wrong kind of value

# argetrange arscan
> ARMSET k 1 a 2 b 4 c 9000 d
:4
> ARGETRANGE k 0 5
[nil, "a", "b", nil, "c", nil]
> ARGETRANGE k 4 1
["c", nil, "b", "a"]
> ARGETRANGE missing 1 2
[nil, nil]
> ARGETRANGE k 0 1000000
-ERR range exceeds maximum of 1000000 items
> ARSCAN k 0 18446744073709551614
[[:1, "a"], [:2, "b"], [:4, "c"], [:9000, "d"]]
> ARSCAN k 9000 2 LIMIT 2
[[:9000, "d"], [:4, "c"]]
> ARSCAN missing 0 9
[]
> ARSCAN k 0 9 LIMIT 0
-ERR LIMIT must be positive
> ARSCAN k 0 9 LIMIT
-ERR wrong number of arguments for 'arscan' command
> ARSCAN k 0 9 COUNT 1
-ERR syntax error
> ARSCAN k - +
-ERR invalid array index

# ardel ardelrange
> ARSET k 0 a b c d e f g h i j k l
:12
> ARSET k 1000000 z
:1
> ARDEL k 1 1 50
:1
> ARDELRANGE k 5 3 4 7
:5
> ARDELRANGE k 0 1 2
-ERR wrong number of arguments for 'ardelrange' command
> ARDELRANGE k 0 1 2 x
-ERR invalid array index
> ARDELRANGE k 10 18446744073709551614
:3
> ARLEN k
:10
> ARSCAN k 0 99
[[:0, "a"], [:2, "c"], [:8, "i"], [:9, "j"]]
> ARDELRANGE k 0 99
:4
> EXISTS k
:0
> ARDEL k 0
:0

# arinsert arseek arnext
> ARNEXT k
:0
> ARSEEK k 5
:0
> ARSET k 1 old
:1
> ARNEXT k
:0
> ARINSERT k a b c
:2
> ARGET k 1
"b"
> ARSEEK k 10
:1
> PEXPIREAT k 33177117420000
:1
> ARINSERT k d
:10
> PEXPIRETIME k
:33177117420000
> COPY k copy
:1
> ARNEXT copy
:11
> ARSEEK k 18446744073709551614
:1
> ARINSERT k e f
-ERR insert index overflow
> ARINSERT k e
2| "18446744073709551614"
3| (18446744073709551614
> ARNEXT k
nil
> ARINSERT k f
-ERR insert index overflow
> ARSEEK k 0
:1
> ARINSERT k g
:0

# arring arlastitems
> ARRING k 3 a b c d
:0
> ARLASTITEMS k 9
["b", "c", "d"]
> ARLASTITEMS k 2 REV
["d", "c"]
> ARRING k 5 e
:3
> ARGETRANGE k 0 4
["b", "c", "d", "e", nil]
> ARRING k 2 f
:0
> ARGETRANGE k 0 2
["f", "e", nil]
> ARSET holes 0 a b c d e
:5
> ARDEL holes 2
:1
> ARLASTITEMS holes 5
["b", nil, "d", "e"]
> ARRING holes 4 f
:2
> ARSCAN holes 0 9
[[:0, "d"], [:1, "e"], [:2, "f"]]
> ARSEEK holes 10
:1
> ARLASTITEMS holes 2
[nil, nil]
> ARRING k 0 a
-ERR size must be positive
> ARRING k x a
-ERR invalid size
> ARLASTITEMS k 0
[]
> ARLASTITEMS k x
-ERR invalid COUNT
> ARLASTITEMS k 1 NEWEST
-ERR syntax error
> ARLASTITEMS missing 1
[]

# arop
> ARSET k 0 0.1 0.2 1e2 0x10 text -1.9 007 1e19 inf -inf 1e-5 1e4000 -0.0 9223372036854775807 0.33333333333333333333 0.00099999999999999999999
:16
> AROP k 0 1 SUM
"0.3"
> AROP k 6 0 SUM
"121.4"
> AROP k 0 6 MIN
"-1.9"
> AROP k 0 7 MAX
"1e+19"
> AROP k 2 7 XOR
:-116
> AROP k 2 5 AND
:0
> AROP k 13 6 OR
:9223372036854775807
> AROP k 7 8 SUM
"inf"
> AROP k 8 9 SUM
"nan"
> AROP k 10 10 SUM
"1e-05"
> AROP k 10 11 MAX
"1e+4000"
> AROP k 12 12 SUM
"-0"
> AROP k 13 13 SUM
"9.2233720368547758e+18"
> AROP k 14 14 SUM
"0.33333333333333333"
> AROP k 15 15 SUM
"0.001"
> AROP k 4 4 SUM
nil
> AROP k 0 99 USED
:16
> AROP k 0 99 MATCH 007
:1
> ARSET price 0 80.19
:1
> AROP price 0 0 MAX
"80.189999999999998"
> AROP missing 0 9 OR
nil
> AROP missing 0 9 USED
:0
> AROP k 0 9 MEAN
-ERR unknown operation
> AROP k 0 9 MATCH
-ERR MATCH requires a value argument
> AROP k 0 9 SUM 1
-ERR wrong number of arguments for 'arop' command

# argrep
> ARSET k 0 abc ABC "a\nb" "a\xffc" "" a.c "a b" a] 12 aaa
:10
> ARGREP k - + EXACT abc
[:0]
> ARGREP k + - EXACT abc NOCASE WITHVALUES
[[:1, "ABC"], [:0, "abc"]]
> ARGREP k - + MATCH B NOCASE LIMIT 3
[:0, :1, :2]
> ARGREP k 3 5 MATCH ""
[:3, :4, :5]
> ARGREP k 3 5 GLOB *
[:3, :5]
> ARGREP k - + GLOB a?c MATCH 2
[:0, :3, :5, :8]
> ARGREP k - + AND GLOB a?c MATCH .
[:5]
> ARGREP k - + RE ^a.[bc]$
[:0, :2, :3, :5, :6]
> ARGREP k - + RE ^[[:upper:]]+$ NOCASE
[:0, :1, :9]
> ARGREP k - + RE \d|a{3}|\xff
[:3, :8, :9]
> ARGREP k - + RE \<b
[:2, :6]
> ARGREP k - + RE []\d]
[:7]
> ARGREP k - + RE ^(x|)$
[:4]
> ARGREP k - + RE (?i)\Qa.\EC
[:5]
> ARGREP missing - + RE a
[]
> ARGREP k - + RE ""
-ERR regular expression is empty
> ARGREP k - + RE (a
-ERR invalid regular expression: Missing ')'
> ARGREP k - + RE [a
-ERR invalid regular expression: Missing ']'
> ARGREP k - + RE [z-a]
-ERR invalid regular expression: Invalid character range
> ARGREP k - + RE [[:vowel:]]
-ERR invalid regular expression: Unknown character class name
> ARGREP k - + RE a**
-ERR invalid regular expression: Invalid use of repetition operators
> ARGREP k - + RE a{256}
-ERR invalid regular expression: Maximum repetition in \{} larger than 255
> ARGREP k - + RE a{2,1}
-ERR invalid regular expression: Invalid contents of \{}
> ARGREP k - + RE (a)\1
-ERR regular expression backreferences are not supported
> ARGREP k - + LIMIT 1
-ERR syntax error
> ARGREP k - + EXACT a LIMIT 0
-ERR LIMIT must be positive
> ARGREP k - + EXACT a EXACT
-ERR syntax error
> ARGREP k x + EXACT a
-ERR invalid array index

# payloads of Redis 8.8
> RESTORE k 0 "\x1c\x03\x01\x02\x00\x03\x01a\x01\x03\x01b\x02\x03\x01c\x0e\x00\x86\x55\x99\xb1\x86\xea\x7e\x5f"
+OK
> ARGETRANGE k 0 3
["a", "b", "c", nil]
> ARNEXT k
:3
> DUMP k
"\x1c\x03\x01\x02\x00\x03\x01a\x01\x03\x01b\x02\x03\x01c\x0e\x00\x86\x55\x99\xb1\x86\xea\x7e\x5f"
> RESTORE numbers 0 "\x1c\x06\x00\x00\x01\xf9\xff\xff\xff\xff\xff\xff\xff\x01\x02\x00\x00\x00\x00\x00\x00\x04\x40\x02\x02\x00\x00\x00\x00\x00\x00\x59\x40\x03\x02\x00\x00\x00\x00\x00\x00\x00\x80\x04\x02\x34\x33\x33\x33\x33\x33\xd3\x3f\x05\x00\x08\x65\x69\x67\x68\x74\x20\x63\x68\x0e\x00\xa0\xb5\x3c\x87\x47\xcd\x86\x29"
+OK
> ARGETRANGE numbers 0 5
["-7", "2.5", "100.0", "-0.0", "0.30000000000000004", "eight ch"]

# events of arrays
> CONFIG SET notify-keyspace-events Kag
+OK
2> SUBSCRIBE __keyspace@0__:k
>["subscribe", "__keyspace@0__:k", :1]
> ARRING k 5 a b
:1
2<
>["message", "__keyspace@0__:k", "arring"]
> ARDEL k 4
:0
> ARSEEK k 1
:1
2<
>["message", "__keyspace@0__:k", "arseek"]
> ARDELRANGE k 0 9
:2
2<
>["message", "__keyspace@0__:k", "ardelrange"]
>["message", "__keyspace@0__:k", "del"]
> CONFIG SET notify-keyspace-events ""
+OK

# the category of arrays
> ACL SETUSER arrays on nopass ~* +@array -@write
+OK
> ACL DRYRUN arrays ARGET k 0
+OK
> ACL DELUSER arrays
:1
"##;

/// Cases that show the structure, or the limits, of Dovetail.
pub(crate) const OWN_CASES: &str = r##"
# arinfo and the directives
> CONFIG SET array-slice-size 300
-ERR CONFIG SET failed (possibly related to argument 'array-slice-size') - array-slice-size must be a power of two{*}
> CONFIG SET array-slice-size 256 array-sparse-kmax 3 array-sparse-kmin 2
+OK
> ARINSERT k a b c d
:3
> ARSET k 256 e
:1
> ARINFO k FULL
{"count" => :5, "len" => :257, "next-insert-index" => :4, "slices" => :2, "directory-size" => :2, "super-dir-entries" => :0,
  "slice-size" => :256, "dense-slices" => :1, "sparse-slices" => :1,
  "avg-dense-size" => double"64", "avg-dense-fill" => double"0.0625", "avg-sparse-size" => double"1"}
> ARDEL k 0 1
:2
> ARINFO k FULL
{"count" => :3, "len" => :257, "next-insert-index" => :4, "slices" => :2, "directory-size" => :2, "super-dir-entries" => :0,
  "slice-size" => :256, "dense-slices" => :0, "sparse-slices" => :2,
  "avg-dense-size" => double"0", "avg-dense-fill" => double"0", "avg-sparse-size" => double"1.5"}
> CONFIG SET array-slice-size 4096 array-sparse-kmax 10 array-sparse-kmin 5
+OK
> ARINFO missing
-ERR no such key
> ARINFO k ALL
-ERR syntax error

# a regular expression that is too large
> ARGREP k - + RE ((a{255}){255}){255}
-ERR invalid regular expression: it is too large, or nested too deeply
"##;
