//! Cases for vector sets.

/// The cases, in the language of `case_language`. The replies are those of Redis 8.6.
pub(crate) const CASES: &str = r##"
# vectors: elements are added, replaced and removed
> VADD k VALUES 3 1 2 3 a
2| :1
3| #t
> VADD k FP32 "\x00\x00\x80?\x00\x00 @\x00\x00@\xc0" b CAS EF 10 Q8 M 16
2| :1
3| #t
> VEMB k b
[double"0.9921259880065918", double"2.503937005996704", double"-3"]
> VADD k VALUES 3 0 0 0 b
2| :0
3| #f
> VEMB k b
[double"0", double"0", double"0"]
> VEMB k a RAW
[+int8, "*U\x7f", double"3.7416574954986572", double"0.8017836809158325"]
> VEMB k c
nil
> VCARD k
:2
> VDIM k
:3
> VISMEMBER k a
2| :1
3| #t
> TYPE k
+vectorset
> VREM k a
2| :1
3| #t
> VREM k a
2| :0
3| #f
> VISMEMBER k a
2| :0
3| #f
> VREM k b
2| :1
3| #t
> EXISTS k
:0

# vectors: a missing key is an empty set without a dimension, and other types are refused
> VCARD k
:0
> VDIM k
-ERR key does not exist
> VINFO k
nil-array
> VSIM k FOO 1
[]
> VEMB k a
nil
> VLINKS k a
nil
> VGETATTR k a
nil
> VSETATTR k a x
2| :0
3| #f
> VREM k a
2| :0
3| #f
> VRANDMEMBER k
nil
> VRANDMEMBER k -2
[]
> VRANGE k - +
[]
> SET k x
+OK
> VADD k VALUES 1 1 a
-WRONGTYPE Operation against a key holding the wrong kind of value
> VREM k a
-WRONGTYPE Operation against a key holding the wrong kind of value
> VSETATTR k a x
-WRONGTYPE Operation against a key holding the wrong kind of value
> VSIM k ELE a
-WRONGTYPE Operation against a key holding the wrong kind of value
> VDIM k
-WRONGTYPE Operation against a key holding the wrong kind of value
> VRANDMEMBER k
-WRONGTYPE Operation against a key holding the wrong kind of value
> VRANDMEMBER k 0
[]

# vectors: floats and bits
> VADD f VALUES 3 1 2.5 -3 a NOQUANT M 4
2| :1
3| #t
> VEMB f a
[double"1", double"2.5", double"-3"]
> VEMB f a raw
[+f32, "\xec\x05~>\xb4\xc3\x1e?q\x84>\xbf", double"4.031128883361816"]
> VINFO f
{+quant-type => +f32, +hnsw-m => :4, +vector-dim => :3, +projection-input-dim => :0, +size => :1, +max-level => :{n},
  +attributes-count => :0, +vset-uid => :{n}, +hnsw-max-node-uid => :{n}}
> VADD b VALUES 3 1 0 -3 a BIN
2| :1
3| #t
> VADD b VALUES 3 1 2 -3 c BIN
2| :1
3| #t
> VEMB b a
[double"1", double"-1", double"-1"]
> VEMB b a RAW
[+bin, "\x01\x00\x00\x00\x00\x00\x00\x00", double"3.1622776985168457"]
> VSIM b VALUES 3 -1 -1 1 WITHSCORES
{"a" => double"0.3333333134651184", "c" => double"0"}
> VEMB b a RAW x
-ERR invalid option

# vectors: VADD checks all arguments, and must repeat the options of the set
> VADD k VALUES 2 1 2 a
2| :1
3| #t
> VADD k VALUES 3 1 2 3 b
-ERR Vector dimension mismatch - got 3 but set has 2
> VADD k VALUES 2 1 2 b NOQUANT
-ERR asked quantization mismatch with existing vector set
> VADD k VALUES 2 1 2 b M 5
-ERR asked M value mismatch with existing vector set
> VADD k REDUCE 1 VALUES 2 1 2 b
-ERR cannot add projection to existing set without projection
> VADD n VALUES 0 a b
-ERR invalid vector specification
> VADD n VALUES 3 1 2
-ERR invalid vector specification
> VADD n VALUES 2 1 nan a
-ERR invalid vector specification
> VADD n FP32 abc a
-ERR invalid vector specification
> VADD n REDUCE 0 VALUES 1 1 a
-ERR invalid vector specification
> VADD n VALUES 1 1 a EF
-ERR invalid option after element
> VADD n VALUES 1 1 a EF 1000001
-ERR invalid EF
> VADD n VALUES 1 1 a M 3
-ERR invalid M
> VADD n VALUES 1 1 a M 4097
-ERR invalid M
> EXISTS n
:0

# vectors: REDUCE projects the vectors of additions and queries
> VADD k REDUCE 2 VALUES 4 1 2 3 4 a NOQUANT
2| :1
3| #t
> VEMB k a
[double"5", double"-1"]
> VINFO k
{+quant-type => +f32, +hnsw-m => :16, +vector-dim => :2, +projection-input-dim => :4, +size => :1, +max-level => :{n},
  +attributes-count => :0, +vset-uid => :{n}, +hnsw-max-node-uid => :{n}}
> VSIM k VALUES 4 1 2 3 4 WITHSCORES
{"a" => double"1"}
> VSIM k VALUES 2 1 2 WITHSCORES
{"a" => double"0.6315587162971497"}
> VSIM k VALUES 3 1 2 3
-ERR Input dimension mismatch for projection - got 3 but projection expects 4
> VADD k VALUES 4 1 2 3 4 b NOQUANT
-ERR Vector dimension mismatch - got 4 but set has 2
> VADD k REDUCE 2 VALUES 3 1 2 3 b NOQUANT
-ERR Input dimension mismatch for projection - got 3 but projection expects 4

# vectors: attributes stay until they are replaced or removed
> VADD k VALUES 1 1 a SETATTR "no JSON"
2| :1
3| #t
> VADD k VALUES 1 2 a
2| :0
3| #f
> VGETATTR k a
"no JSON"
> VSETATTR k a "\{}"
2| :1
3| #t
> VSETATTR k b "\{}"
2| :0
3| #f
> VINFO k
{+quant-type => +int8, +hnsw-m => :16, +vector-dim => :1, +projection-input-dim => :0, +size => :1, +max-level => :{n},
  +attributes-count => :1, +vset-uid => :{n}, +hnsw-max-node-uid => :{n}}
> VADD k VALUES 1 2 a SETATTR ""
2| :0
3| #f
> VGETATTR k a
nil

# vectors: VSIM returns the most similar elements first
> VADD k VALUES 3 1 2 3 a
2| :1
3| #t
> VADD k VALUES 3 1 2.5 -3 b SETATTR "\{\"year\":1950}"
2| :1
3| #t
> VADD k VALUES 3 0 0 0 z SETATTR "\{\"year\":1984}"
2| :1
3| #t
> VSIM k VALUES 3 1 2 3
["a", "z", "b"]
> VSIM k VALUES 3 1 2 3 WITHSCORES EF 1 NOTHREAD
{"a" => double"1", "z" => double"0.5", "b" => double"0.40094560384750366"}
> VSIM k ELE a WITHSCORES WITHATTRIBS TRUTH
2| ["a", "1", nil, "z", "0.5", "\{\"year\":1984}", "b", "0.4010016918182373", "\{\"year\":1950}"]
3| {"a" => [double"1", nil], "z" => [double"0.5", "\{\"year\":1984}"], "b" => [double"0.4010016918182373",
  "\{\"year\":1950}"]}
> VSIM k ELE a WITHATTRIBS COUNT 2
{"a" => nil, "z" => "\{\"year\":1984}"}
> VSIM k ELE a EPSILON 0.5
["a", "z"]
> VSIM k ELE a EPSILON 0.49
["a"]
> VSIM k ELE a FILTER 1 COUNT 1
["z"]
> VSIM k ELE a FILTER ".year < 1960" FILTER-EF 10
["b"]
> VSIM k ELE a FILTER ".year < 1960" TRUTH
["b"]
> VSIM k ELE a FILTER ".missing or 1" WITHSCORES
{}
> VSIM k ELE a FILTER ".year >"
-ERR syntax error in FILTER expression near: .year >
> VSIM k ELE c
-ERR element not found in set
> VSIM k VALUES 2 1 2
-ERR Vector dimension mismatch - got 2 but set has 3
> VSIM k VALUES 3 1 2
-ERR invalid vector specification
> VSIM k ELE a COUNT 0
-ERR invalid COUNT
> VSIM k ELE a COUNT
-ERR syntax error in VSIM command
> VSIM k ELE a EF 0
-ERR invalid EF
> VSIM k ELE a EPSILON 0
-ERR invalid EPSILON
> VSIM k ELE a FILTER-EF 0
-ERR invalid FILTER-EF

# vectors: VRANGE lists names in the order of their bytes
> VADD k VALUES 1 1 b
2| :1
3| #t
> VADD k VALUES 1 1 ab
2| :1
3| #t
> VADD k VALUES 1 1 ""
2| :1
3| #t
> VADD k VALUES 1 1 a
2| :1
3| #t
> VRANGE k - +
["", "a", "ab", "b"]
> VRANGE k - + 2
["", "a"]
> VRANGE k - + 0
[]
> VRANGE k (a [b -1
["ab", "b"]
> VRANGE k [a (b
["a", "ab"]
> VRANGE k [b [a
[]
> VRANGE k [ +
-ERR invalid start range format
> VRANGE k - b
-ERR invalid end range format
> VRANGE k + -
-ERR '-' can only be used as first argument, '+' only as second
> VRANGE k - + x
-ERR invalid COUNT value

# vectors: VRANDMEMBER repeats elements only for a negative count
> VADD k VALUES 1 1 a
2| :1
3| #t
> VRANDMEMBER k
"a"
> VRANDMEMBER k 3
["a"]
> VRANDMEMBER k -3
["a", "a", "a"]
> VRANDMEMBER k x
-ERR COUNT value is not an integer
"##;

/// Cases in which Redis answers differently, or by chance.
pub(crate) const OWN_CASES: &str = r##"
# vectors: the level of an element follows from its name
> VADD k VALUES 2 1 0 a
2| :1
3| #t
> VADD k VALUES 2 0 1 b
2| :1
3| #t
> VLINKS k a
[["b"]]
> VLINKS k b WITHSCORES
[{"a" => double"0.5"}]
> VLINKS k c
nil
> VLINKS k a FOO
-ERR wrong number of arguments for 'vlinks' command
> VADD k VALUES 2 1 0
-ERR wrong number of arguments for 'vadd' command
> COPY k copy
:1
> VINFO copy
{+quant-type => +int8, +hnsw-m => :16, +vector-dim => :2, +projection-input-dim => :0, +size => :2, +max-level => :0,
  +attributes-count => :0, +vset-uid => :0, +hnsw-max-node-uid => :2}

# vectors: limits are checked before anything is stored
> VADD k VALUES 2 1 inf a
-ERR invalid vector specification
> VADD k VALUES 2 1e30 1 a
-ERR invalid vector specification
> VADD k FP32 "\x00\x00\xc0\x7f" a
-ERR invalid vector specification
> VADD k REDUCE 65537 VALUES 1 1 a
-ERR invalid vector specification
> EVAL "return redis.pcall('VADD', 'k', 'FP32', string.rep('abcd', 65537), 'a')" 1 k
-ERR invalid vector specification
> EVAL "return redis.pcall('VADD', 'k', 'REDUCE', 65536, 'FP32', string.rep('1111', 257), 'a')" 1 k
-ERR the matrix of REDUCE would have more than 16777216 entries
> EXISTS k
:0
> VADD k VALUES 1 1 a M 4096
2| :1
3| #t
> VSIM k VALUES 1 inf
-ERR invalid vector specification
> VSIM k ELE a COUNT 9223372036854775807 FILTER 1
[]
> EVAL "return redis.pcall('VSIM', 'k', 'ELE', 'a', 'FILTER', string.rep('(', 100001))" 1 k
-ERR the FILTER expression is too long
> VRANDMEMBER k -9223372036854775808
-ERR {*}
"##;
