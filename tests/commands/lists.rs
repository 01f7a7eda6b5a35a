//! Cases for lists, including blocking commands. A PING on another connection ensures that the server has
//! received a blocking command, which has no reply yet.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# push pop and length
> RPUSH l a b c
:3
> LPUSH l z y
:5
> LRANGE l 0 -1
["y", "z", "a", "b", "c"]
> LLEN l
:5
> LPUSHX l x
:6
> RPUSHX l d e
:8
> LPUSHX missing x
:0
> RPUSHX missing x
:0
> LPOP l
"x"
> RPOP l
"e"
> LPOP l 2
["y", "z"]
> RPOP l 0
[]
> LRANGE l 0 -1
["a", "b", "c", "d"]
> RPOP l 100
["d", "c", "b", "a"]
> EXISTS l
:0
> LPOP l
nil
> RPOP l 3
nil-array
> LPOP l -1
-ERR value is out of range, must be positive
> LPOP l x
-ERR value is out of range, must be positive
> LPOP l 1 2
-ERR wrong number of arguments for 'lpop' command
> LPUSH l
-ERR wrong number of arguments for 'lpush' command
> SET s x
+OK
> LPUSH s a
-WRONGTYPE Operation against a key holding the wrong kind of value
> LPOP s
-WRONGTYPE Operation against a key holding the wrong kind of value
> LLEN s
-WRONGTYPE Operation against a key holding the wrong kind of value
> LRANGE s 0 -1
-WRONGTYPE Operation against a key holding the wrong kind of value

# commands with an index
> RPUSH l a b c d e
:5
> LINDEX l 0
"a"
> LINDEX l -1
"e"
> LINDEX l 5
nil
> LINDEX l -6
nil
> LINDEX missing x
nil
> LINDEX l x
-ERR value is not an integer or out of range
> LSET l 1 B
+OK
> LSET l -1 E
+OK
> LSET l 5 x
-ERR index out of range
> LSET missing 0 x
-ERR no such key
> LSET l x y
-ERR value is not an integer or out of range
> LRANGE l 1 2
["B", "c"]
> LRANGE l -100 100
["a", "B", "c", "d", "E"]
> LRANGE l 3 1
[]
> LRANGE l x 1
-ERR value is not an integer or out of range
> LRANGE missing 0 -1
[]
> LINSERT l BEFORE c bc
:6
> LINSERT l after c cd
:7
> LINSERT l before nowhere x
:-1
> LINSERT missing before a b
:0
> LINSERT l beside a b
-ERR syntax error
> LRANGE l 0 -1
["a", "B", "bc", "c", "cd", "d", "E"]
> LTRIM l 1 -2
+OK
> LRANGE l 0 -1
["B", "bc", "c", "cd", "d"]
> LTRIM l 5 10
+OK
> EXISTS l
:0
> LTRIM l 0 1
+OK
> LTRIM l x 1
-ERR value is not an integer or out of range

# lrem lpos
> RPUSH l a b a c a b 7 07
:8
> LPOS l a
:0
> LPOS l a RANK 2
:2
> LPOS l a RANK -1
:4
> LPOS l a COUNT 0
[:0, :2, :4]
> LPOS l a COUNT 2 RANK -1
[:4, :2]
> LPOS l a COUNT 0 MAXLEN 3
[:0, :2]
> LPOS l nowhere
nil
> LPOS l nowhere COUNT 1
[]
> LPOS l 7
:6
> LPOS l 07
:7
> LPOS l a RANK 0
-ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the end of the list
> LPOS l a COUNT -1
-ERR COUNT can't be negative
> LPOS l a MAXLEN -1
-ERR MAXLEN can't be negative
> LPOS l a RANK
-ERR syntax error
> LPOS missing a
nil
> LPOS missing a COUNT 1
[]
> LREM l 1 a
:1
> LREM l -1 a
:1
> LREM l 0 b
:2
> LREM l 0 nowhere
:0
> LREM l x a
-ERR value is not an integer or out of range
> LREM missing 0 a
:0
> LRANGE l 0 -1
["a", "c", "7", "07"]
> LREM l 0 a
:1
> LREM l 0 c
:1
> LREM l 0 7
:1
> LREM l 0 07
:1
> EXISTS l
:0

# lmove rpoplpush lmpop
> RPUSH a 1 2 3
:3
> LMOVE a b LEFT RIGHT
"1"
> LMOVE a b right left
"3"
> LRANGE b 0 -1
["3", "1"]
> RPOPLPUSH a b
"2"
> EXISTS a
:0
> LMOVE b b LEFT RIGHT
"2"
> LRANGE b 0 -1
["3", "1", "2"]
> LMOVE missing b LEFT LEFT
nil
> RPOPLPUSH missing b
nil
> SET s x
+OK
> LMOVE b s LEFT LEFT
-WRONGTYPE Operation against a key holding the wrong kind of value
> LMOVE s b LEFT LEFT
-WRONGTYPE Operation against a key holding the wrong kind of value
> LMOVE b c UP DOWN
-ERR syntax error
> LRANGE b 0 -1
["3", "1", "2"]
> LMPOP 2 missing b LEFT
["b", ["3"]]
> LMPOP 2 missing b RIGHT COUNT 10
["b", ["2", "1"]]
> LMPOP 1 b LEFT
nil-array
> LMPOP 0 b LEFT
-ERR numkeys should be greater than 0
> LMPOP x b LEFT
-ERR numkeys should be greater than 0
> LMPOP 3 b LEFT
-ERR syntax error
> LMPOP 1 b MIDDLE
-ERR syntax error
> LMPOP 1 b LEFT COUNT 0
-ERR count should be greater than 0
> LMPOP 1 b LEFT COUNT 1 COUNT 1
-ERR syntax error
> LMPOP 1 s LEFT
-WRONGTYPE Operation against a key holding the wrong kind of value

# encodings of lists
> RPUSH l a
:1
> OBJECT ENCODING l
"listpack"
> CONFIG SET list-max-listpack-size 2
+OK
> RPUSH l b c
:3
> OBJECT ENCODING l
"quicklist"
> LPOP l 2
["a", "b"]
> OBJECT ENCODING l
"listpack"
> CONFIG SET list-max-listpack-size -2
+OK

# blocking commands reply at once if the list has elements
> RPUSH l 1 2 3 4 5
:5
> BLPOP missing l 0
["l", "1"]
> BRPOP l missing 0
["l", "5"]
> BLMOVE l m LEFT RIGHT 0
"2"
> BRPOPLPUSH l m 0
"4"
> BLMPOP 0 1 l LEFT COUNT 5
["l", ["3"]]
> LRANGE m 0 -1
["4", "2"]
> BLPOP l x
-ERR timeout is not a float or out of range
> BLPOP l -1
-ERR timeout is negative
> BLPOP l 1e300
-ERR timeout is out of range
> BLPOP l 1e400
-ERR timeout is out of range
> BLPOP l inf
-ERR timeout is out of range
> BLPOP l 1e-20000
-ERR timeout is not a float or out of range
> BLPOP l 0x1g
-ERR timeout is not a float or out of range
> BLPOP l -0x1
-ERR timeout is negative
> BLPOP l 0x1p-7
nil-array
> BLPOP l 1e-400
nil-array
> BLMOVE l m LEFT LEFT nan
-ERR timeout is not a float or out of range
> BLMPOP 0 0 l LEFT
-ERR numkeys should be greater than 0
> SET s x
+OK
> BLPOP missing s 0
-WRONGTYPE Operation against a key holding the wrong kind of value
> BLPOP l 0.01
nil-array
> BRPOP l 0.01
nil-array
> BLMOVE l m LEFT LEFT 0.01
nil-array
> BRPOPLPUSH l m 0.01
nil-array
> BLMPOP 0.01 1 l LEFT
nil-array

# blocking commands do not block inside a transaction
> MULTI
+OK
> BLPOP l 0
+QUEUED
> BRPOP l 0
+QUEUED
> BLMOVE l m LEFT LEFT 0
+QUEUED
> BRPOPLPUSH l m 0
+QUEUED
> BLMPOP 0 1 l LEFT
+QUEUED
> EXEC
[nil-array, nil-array, nil, nil, nil-array]

# the client that blocked first is served first
> BLPOP l 0
5> PING
+PONG
2> BRPOP l k 0
5> PING
+PONG
3> BLMOVE l m LEFT RIGHT 0
5> PING
+PONG
4> RPUSH l 1
:1
1<
["l", "1"]
4> RPUSH l 2 3
:2
2<
["l", "3"]
3<
"2"
4> LRANGE m 0 -1
["2"]
4> EXISTS l
:0

# an element moved by a blocked client serves the next one
> BLMOVE a b LEFT RIGHT 0
5> PING
+PONG
2> BLMOVE b c LEFT RIGHT 0
5> PING
+PONG
3> BLPOP c 0
5> PING
+PONG
4> RPUSH a x
:1
1<
"x"
2<
"x"
3<
["c", "x"]
4> EXISTS a b c
:0

# every command that creates the list serves blocked clients
> BLPOP l 0
5> PING
+PONG
2> RPUSH other 1
:1
2> RENAME other l
+OK
1<
["l", "1"]
> BLPOP l 0
5> PING
+PONG
2> RPUSH other 2
:1
2> COPY other l
:1
1<
["l", "2"]
> BLPOP l 0
5> PING
+PONG
2> SORT other STORE l
:1
1<
["l", "2"]
> BLPOP l 0
5> PING
+PONG
2> MULTI
+OK
2> RPUSH l 9 8
+QUEUED
2> LPOP l
+QUEUED
2> EXEC
[:2, "9"]
1<
["l", "8"]
> BLPOP l 0
5> PING
+PONG
2> SELECT 1
+OK
2> RPUSH l moved
:1
2> MOVE l 0
:1
1<
["l", "moved"]
> BLPOP l 0
5> PING
+PONG
2> RPUSH l swapped
:1
2> SWAPDB 0 1
+OK
1<
["l", "swapped"]

# a key of another type does not serve blocked clients
> BLPOP l 0
5> PING
+PONG
2> SET l x
+OK
2> DEL l
:1
2> SADD l x
:1
2> DEL l
:1
2> RPUSH l y
:1
1<
["l", "y"]

# a list created and deleted within a transaction serves no blocked client
> BLPOP l 0
5> PING
+PONG
2> MULTI
+OK
2> RPUSH l x
+QUEUED
2> DEL l
+QUEUED
2> EXEC
[:1, :1]
2> RPUSH l y
:1
1<
["l", "y"]
"##;
