//! Cases for count-min sketches, top-k and t-digests.

/// The cases, in the language of `case_language`.
pub(crate) const CASES: &str = r##"
# count-min: a sketch is created once, by its size or by its error
> CMS.INITBYDIM k 10 3
+OK
> CMS.INITBYPROB k 0.1 0.1
-CMS: key already exists
> CMS.INITBYPROB p 0.001 0.01
+OK
> CMS.INFO p
{+width => :2000, +depth => :7, +count => :0}
> TYPE p
+CMSk-TYPE
> CMS.INITBYDIM n 0 1
-CMS: invalid width
> CMS.INITBYDIM n 1 x
-CMS: invalid depth
> CMS.INITBYPROB n 1 0.5
-CMS: invalid overestimation value
> CMS.INITBYPROB n 0.5 0
-CMS: invalid prob value
> CMS.QUERY n a
-CMS: key does not exist
> CMS.INCRBY n a 1
-CMS: key does not exist
> SET s x
+OK
> CMS.INFO s
-WRONGTYPE Operation against a key holding the wrong kind of value
> CMS.INCRBY s a 1
-WRONGTYPE Operation against a key holding the wrong kind of value

# count-min: all increments are checked first, and counters stop at their maximum
> CMS.INITBYDIM k 100 3
+OK
> CMS.INCRBY k a 5 b 0 a 2
[:5, :0, :7]
> CMS.INCRBY k a 1 b x
-CMS: Cannot parse number
> CMS.INCRBY k a 1 b -1
-CMS: Number cannot be negative
> CMS.INCRBY k a 1 b
-ERR wrong number of arguments for 'cms.incrby' command
> CMS.QUERY k a b
[:7, :0]
> CMS.INCRBY k a 4294967296 b 1
[-"CMS: INCRBY overflow", :1]
> CMS.QUERY k a
[:4294967295]
> CMS.INFO k
{+width => :100, +depth => :3, +count => :4294967304}

# count-min: a merge replaces the destination, or changes nothing
> CMS.INITBYDIM a 100 3
+OK
> CMS.INITBYDIM b 100 3
+OK
> CMS.INITBYDIM narrow 10 3
+OK
> CMS.INCRBY a x 5 y 1
[:5, :1]
> CMS.INCRBY b x 2
[:2]
> CMS.MERGE a 2 a b WEIGHTS 2 -1
+OK
> CMS.MERGE a 2 b a WEIGHTS 10 -1
-CMS: MERGE overflow
> CMS.QUERY a x y
[:8, :2]
> CMS.MERGE a 1 b
+OK
> CMS.QUERY a x y
[:2, :0]
> CMS.INFO a
{+width => :100, +depth => :3, +count => :2}
> CMS.MERGE none 1 a
-CMS: key does not exist
> CMS.MERGE a 1 none
-CMS: key does not exist
> CMS.MERGE a 1 narrow
-CMS: width/depth is not equal
> CMS.MERGE a x b
-CMS: invalid numkeys
> CMS.MERGE a 0 b
-CMS: Number of keys must be positive
> CMS.MERGE a 2 b
-CMS: wrong number of keys
> CMS.MERGE a 1 b WEIGHTS 1 2
-CMS: wrong number of keys/weights
> CMS.MERGE a 1 b WEIGHTS 1.5
-CMS: invalid weight value

# top-k: creation
> TOPK.RESERVE k 3
+OK
> TOPK.INFO k
{+k => :3, +width => :8, +depth => :7, +decay => double"0.9"}
> TYPE k
+TopK-TYPE
> TOPK.LIST k
[]
> TOPK.RESERVE k 3
-TopK: key already exists
> TOPK.RESERVE n 3 8
-ERR wrong number of arguments for 'topk.reserve' command
> TOPK.RESERVE n 0
-TopK: invalid k
> TOPK.RESERVE n 1 0 1 1
-TopK: invalid width
> TOPK.RESERVE n 1 1 0 1
-TopK: invalid depth
> TOPK.RESERVE n 1 1 1 1.1
-TopK: invalid decay value. must be '<= 1' & '> 0'
> TOPK.ADD n a
-TopK: key does not exist
> TOPK.LIST n
-TopK: key does not exist

# top-k: a frequent item expels the rarest one
> TOPK.RESERVE k 2 100 3 0.9
+OK
> TOPK.ADD k a a a b b c
[nil, nil, nil, nil, nil, nil]
> TOPK.INCRBY k c 4 d 1
["b", nil]
> TOPK.LIST k
["c", "a"]
> TOPK.LIST k WITHCOUNT
["c", :5, "a", :3]
> TOPK.QUERY k a b
2| [:1, :0]
3| [#t, #f]
> TOPK.COUNT k a b z
[:3, :2, :0]
> TOPK.LIST k FOO
-WITHCOUNT keyword expected
> TOPK.INCRBY k a 1 b
-ERR wrong number of arguments for 'topk.incrby' command

# top-k: a listed item counts as 0 once its cells have decayed below the heap
> TOPK.RESERVE k 1 1 1 1
+OK
> TOPK.INCRBY k a 9 b 3
[nil, nil]
> TOPK.COUNT k a
[:0]
> TOPK.LIST k WITHCOUNT
["a", :9]

# top-k: the reply ends at a wrong increment
> TOPK.RESERVE k 2
+OK
> TOPK.INCRBY k a 1 b 100001 c 1
[nil, -"TopK: increment must be an integer greater or equal to 0                            and smaller or equal to 100,000"]
> TOPK.LIST k
["a"]

# t-digest: an empty digest
> TDIGEST.CREATE k COMPRESSION 10
+OK
> TYPE k
+TDIS-TYPE
> TDIGEST.ADD k 1 x
-ERR T-Digest: error parsing val parameter
> TDIGEST.ADD k 1 inf
-ERR T-Digest: val parameter needs to be a finite number
> TDIGEST.MIN k
double"nan"
> TDIGEST.QUANTILE k 0.5
[double"nan"]
> TDIGEST.CDF k 1
[double"nan"]
> TDIGEST.RANK k 1
[:-2]
> TDIGEST.BYREVRANK k 0
[double"nan"]
> TDIGEST.TRIMMED_MEAN k 0 1
double"nan"
> TDIGEST.CREATE k
-ERR T-Digest: key already exists
> TDIGEST.CREATE n COMPRESSION
-ERR wrong number of arguments for 'tdigest.create' command
> TDIGEST.CREATE n COMPRESSION 0
-ERR T-Digest: compression parameter needs to be a positive integer
> TDIGEST.CREATE n COMPRESSION x
-ERR T-Digest: error parsing compression parameter
> TDIGEST.CREATE n FOO 1
-ERR T-Digest: wrong keyword
> TDIGEST.ADD n 1
-ERR T-Digest: key does not exist
> SET s x
+OK
> TDIGEST.CREATE s
-WRONGTYPE Operation against a key holding the wrong kind of value
> TDIGEST.MERGE s 1 k OVERRIDE
-WRONGTYPE Operation against a key holding the wrong kind of value

# t-digest: estimates
> TDIGEST.CREATE k
+OK
> TDIGEST.ADD k 1 2 3 4 5 5 6.5 7 8 100
+OK
> TDIGEST.QUANTILE k 0 0.1 0.5 0.9 1
[double"1", double"2", double"5", double"100", double"100"]
> TDIGEST.CDF k 0 1 5 6 100 101
[double"0", double"0.05", double"0.5", double"0.6", double"0.95", double"1"]
> TDIGEST.RANK k 0 1 1.5 5 100 101
[:-1, :0, :1, :5, :9, :10]
> TDIGEST.REVRANK k 0 1 1.5 5 100 101
[:10, :9, :9, :5, :0, :-1]
> TDIGEST.BYRANK k 0 6 10
[double"1", double"6.5", double"inf"]
> TDIGEST.BYREVRANK k 0 3 10
[double"100", double"6.5", double"-inf"]
> TDIGEST.TRIMMED_MEAN k 0.1 0.9
double"5.0625"
> TDIGEST.MIN k
double"1"
> TDIGEST.MAX k
double"100"
> TDIGEST.INFO k
{+Compression => :100, +Capacity => :610, +"Merged nodes" => :10, +"Unmerged nodes" => :0,
  +"Merged weight" => :10, +"Unmerged weight" => :0, +Observations => :10,
  +"Total compressions" => :1, +"Memory usage" => :9768}
> TDIGEST.QUANTILE k 0.5 2
-ERR T-Digest: quantile should be in [0,1]
> TDIGEST.QUANTILE k nan
-ERR T-Digest: error parsing quantile
> TDIGEST.CDF k x
-ERR T-Digest: error parsing cdf
> TDIGEST.RANK k x
-ERR T-Digest: error parsing value
> TDIGEST.BYRANK k -1
-ERR T-Digest: rank needs to be non negative
> TDIGEST.BYRANK k 1.5
-ERR T-Digest: error parsing rank
> TDIGEST.TRIMMED_MEAN k 0.5 0.5
-ERR T-Digest: low_cut_percentile should be lower than high_cut_percentile
> TDIGEST.TRIMMED_MEAN k 0 2
-ERR T-Digest: low_cut_percentile and high_cut_percentile should be in [0,1]
> TDIGEST.TRIMMED_MEAN k 0 x
-ERR T-Digest: error parsing high_cut_percentile
> TDIGEST.RESET k
+OK
> TDIGEST.MAX k
double"nan"

# t-digest: estimates between merged values
> TDIGEST.CREATE k COMPRESSION 10
+OK
> TDIGEST.ADD k 1 4 9 16 25 36 49 64 81 100 121 144 169 196 225 256 289 324 361 400
+OK
> TDIGEST.QUANTILE k 0.2 0.5 0.8
[double"23.5", double"119.5", double"274.8333333333333"]
> TDIGEST.CDF k 10 150
[double"0.13552631578947366", double"0.566304347826087"]
> TDIGEST.TRIMMED_MEAN k 0.25 0.75
double"122.95"

# t-digest: a single value is known
> TDIGEST.CREATE k
+OK
> TDIGEST.ADD k 5
+OK
> TDIGEST.QUANTILE k 0.5
[double"5"]
> TDIGEST.CDF k 5
[double"0.5"]

# t-digest: a merge adds to the destination unless it overrides it
> TDIGEST.CREATE a
+OK
> TDIGEST.CREATE b COMPRESSION 200
+OK
> TDIGEST.ADD a 1 2
+OK
> TDIGEST.ADD b 3 4
+OK
> TDIGEST.MERGE d 2 a b
+OK
> EXPIRE d 100
:1
> TDIGEST.MERGE d 1 a
+OK
> TTL d
:-1
> TDIGEST.BYRANK d 0 1 2 5 6
[double"1", double"1", double"2", double"4", double"inf"]
> TDIGEST.INFO d
{+Compression => :200, +Capacity => :1210, +"Merged nodes" => :6, +"Unmerged nodes" => :0,
  +"Merged weight" => :6, +"Unmerged weight" => :0, +Observations => :6,
  +"Total compressions" => :2, +"Memory usage" => :19368}
> TDIGEST.MERGE d 1 b COMPRESSION 50 OVERRIDE
+OK
> TDIGEST.BYRANK d 0 1 2
[double"3", double"4", double"inf"]
> TDIGEST.INFO d
{+Compression => :50, +Capacity => :310, +"Merged nodes" => :2, +"Unmerged nodes" => :0,
  +"Merged weight" => :2, +"Unmerged weight" => :0, +Observations => :2,
  +"Total compressions" => :1, +"Memory usage" => :4968}
> TDIGEST.MERGE d 1 none
-ERR T-Digest: key does not exist
> TDIGEST.MERGE d 0 a
-ERR T-Digest: numkeys needs to be a positive integer
> TDIGEST.MERGE d x a
-ERR T-Digest: error parsing numkeys
> TDIGEST.MERGE d 2 a
-ERR wrong number of arguments for 'tdigest.merge' command
> TDIGEST.MERGE d 1 a FOO
-ERR T-Digest: wrong keyword

# the sources of merges are keys
> COMMAND GETKEYS CMS.MERGE d 2 a b WEIGHTS 1 2
["d", "a", "b"]
> COMMAND GETKEYS TDIGEST.MERGE d 2 a b OVERRIDE
["d", "a", "b"]

# only commands that change a sketch send keyspace events
> CONFIG SET notify-keyspace-events Edn
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> CMS.INITBYDIM k 10 3
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:cms.init", "k"]
> CMS.MERGE k 1 k
+OK
> CMS.INCRBY k a 0
[:0]
> CMS.INCRBY k a 1
[:1]
> CMS.MERGE k 1 k WEIGHTS 2
+OK
2<
>["pmessage", "__keyevent*", "__keyevent@0__:cms.incrby", "k"]
2<
>["pmessage", "__keyevent*", "__keyevent@0__:cms.merge", "k"]
> CONFIG SET notify-keyspace-events ""
+OK

# sizes are limited
> CMS.INITBYDIM k 100000000 2
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> TOPK.RESERVE k 30000000
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> TOPK.RESERVE k 1 10000000 7 0.9
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> CMS.INITBYDIM k 1 2049
-CMS: invalid depth, the maximum is 2048
> TOPK.RESERVE k 1 1 2049 0.9
-TopK: invalid depth, the maximum is 2048
> CMS.INITBYDIM deep 1 2048
+OK
> TDIGEST.CREATE k COMPRESSION 6000000
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> EXISTS k
:0
"##;
