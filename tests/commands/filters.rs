//! Cases for Bloom and cuckoo filters.

/// Cases for Bloom filters, in the language of `case_language`. The replies are those of Redis.
pub(crate) const BLOOM: &str = r##"
# bf.add creates a filter, and tells whether an item is new
> BF.EXISTS k a
2| :0
3| #f
> BF.CARD k
:0
> BF.ADD k a
2| :1
3| #t
> BF.ADD k a
2| :0
3| #f
> BF.MADD k a b
2| [:0, :1]
3| [#f, #t]
> BF.MEXISTS k b c
2| [:1, :0]
3| [#t, #f]
> BF.CARD k
:2
> TYPE k
+MBbloom--
> BF.INFO k
{+Capacity => :100, +Size => :240, +"Number of filters" => :1, +"Number of items inserted" => :2,
  +"Expansion rate" => :2}
> BF.INFO k items
2| [:2]
3| {+"Number of items inserted" => :2}
> BF.INFO k error
-Invalid information value
> BF.INFO k size size
-ERR wrong number of arguments for 'bf.info' command
> BF.INFO missing
-ERR not found

# a Bloom filter grows, and keeps its expire time
> BF.RESERVE k 0.01 2 EXPANSION 3
+OK
> EXPIRE k 100
:1
> BF.MADD k a b c
2| [:1, :1, :1]
3| [#t, #t, #t]
> BF.DEBUG k
["size:3", "bytes:8 bits:64 hashes:8 hashwidth:64 capacity:2 size:2 ratio:0.005",
  "bytes:16 bits:128 hashes:9 hashwidth:64 capacity:6 size:1 ratio:0.0025"]
> PERSIST k
:1

# the reply for a full Bloom filter ends with the first error
> BF.INSERT k CAPACITY 2 ERROR 0.001 NONSCALING ITEMS a b c d a
2| [:1, :1, -"ERR non scaling filter is full"]
3| [#t, #t, -"ERR non scaling filter is full"]
> BF.ADD k c
-ERR non scaling filter is full
> BF.ADD k a
2| :0
3| #f
> BF.INFO k EXPANSION
2| [nil]
3| {+"Expansion rate" => nil}

# bf.reserve refuses wrong arguments
> BF.RESERVE k x 10
-ERR bad error rate
> BF.RESERVE k 1 10
-ERR (0 < error rate range < 1)\x20
> BF.RESERVE k 0.1 x
-ERR bad capacity
> BF.RESERVE k 0.1 0
-ERR (capacity should be larger than 0)
> BF.RESERVE k 0.1 10 EXPANSION x
-ERR bad expansion
> BF.RESERVE k 0.1 10 EXPANSION 0
-ERR expansion should be greater or equal to 1
> BF.RESERVE k 0.1 10 EXPANSION 2 NONSCALING
-Nonscaling filters cannot expand
> BF.RESERVE k 0.1 10 UNKNOWN
+OK
> BF.RESERVE k 0.1 10
-ERR item exists

# bf.insert refuses wrong arguments
> BF.INSERT k NOCREATE ITEMS a
-ERR not found
> BF.INSERT k CAPACITY x ITEMS a
-Bad capacity
> BF.INSERT k ERROR x ITEMS a
-Bad error rate
> BF.INSERT k EXPANSION x ITEMS a
-Bad expansion
> BF.INSERT k CAPACITY 0 ITEMS a
-Bad argument received
> BF.INSERT k UNKNOWN ITEMS a
-Unknown argument received
> BF.INSERT k CAPACITY 10 ITEMS
-ERR wrong number of arguments for 'bf.insert' command
> EXISTS k
:0

# a key of another type is no Bloom filter, and has no items
> CF.ADD k a
2| :1
3| #t
> BF.ADD k a
-WRONGTYPE Operation against a key holding the wrong kind of value
> BF.RESERVE k 0.1 10
-WRONGTYPE Operation against a key holding the wrong kind of value
> BF.CARD k
-WRONGTYPE Operation against a key holding the wrong kind of value
> BF.EXISTS k a
2| :0
3| #f

# bf.scandump returns a Bloom filter in chunks
> BF.RESERVE k 0.01 10
+OK
> BF.ADD k a
2| :1
3| #t
> BF.SCANDUMP k 0
[:1,
  "\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x05\x00\x00\x00\x02\x00\x00\x00\x10\x00\x00\x00\x00\x00\x00\x00\x80\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x7b\x14\xaeG\xe1zt?\xe9\x86/\xb25\x0e&@\x08\x00\x00\x00\x0a\x00\x00\x00\x00\x00\x00\x00\x00"]
> BF.SCANDUMP k 1
[:17, "\x02\x04\x00\x08\x00\x10\x00 \x00@\x00\x80\x00\x00\x01\x00"]
> BF.SCANDUMP k 17
[:0, ""]
> BF.SCANDUMP k x
-Second argument must be numeric

# bf.loadchunk builds a Bloom filter from chunks
> BF.LOADCHUNK k 17 data
-ERR not found
> BF.LOADCHUNK k 1 data
-ERR received bad data
> BF.LOADCHUNK k 1 "\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x05\x00\x00\x00\x02\x00\x00\x00\x10\x00\x00\x00\x00\x00\x00\x00\x80\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x7b\x14\xaeG\xe1zt?\xe9\x86/\xb25\x0e&@\x08\x00\x00\x00\x0a\x00\x00\x00\x00\x00\x00\x00\x00"
+OK
> BF.EXISTS k a
2| :0
3| #f
> BF.LOADCHUNK k 17 "\x02\x04\x00\x08\x00\x10\x00 \x00@\x00\x80\x00\x00\x01\x00"
+OK
> BF.EXISTS k a
2| :1
3| #t
> BF.LOADCHUNK k 18 x
-ERR invalid offset - no link found
> BF.LOADCHUNK k 18 xx
-ERR invalid chunk - Too big for current filter
"##;

/// Cases for cuckoo filters. The replies are those of Redis.
pub(crate) const CUCKOO: &str = r##"
# a cuckoo filter counts copies of items, and deletes them
> CF.ADD k a
2| :1
3| #t
> CF.ADD k a
2| :1
3| #t
> CF.ADDNX k a
2| :0
3| #f
> CF.COUNT k a
:2
> CF.DEL k a
2| :1
3| #t
> CF.DEL k b
2| :0
3| #f
> CF.MEXISTS k a b
2| [:1, :0]
3| [#t, #f]
> CF.DEL k a
2| :1
3| #t
> CF.EXISTS k a
2| :0
3| #f
> TYPE k
+MBbloomCF
> CF.INFO k
{+Size => :1080, +"Number of buckets" => :512, +"Number of filters" => :1, +"Number of items inserted" => :0,
  +"Number of items deleted" => :2, +"Bucket size" => :2, +"Expansion rate" => :1, +"Max iterations" => :20}

# a cuckoo filter grows, and cf.compact shrinks it
> CF.RESERVE k 2 BUCKETSIZE 1 MAXITERATIONS 3 EXPANSION 3
+OK
> CF.INSERT k ITEMS a b c
2| [:1, :1, :1]
3| [#t, #t, #t]
> CF.DEBUG k
"bktsize:1 buckets:2 items:3 deletes:0 filters:2 max_iterations:3 expansion:4"
> CF.DEL k a
2| :1
3| #t
> CF.COMPACT k
+OK
> CF.DEBUG k
"bktsize:1 buckets:2 items:2 deletes:0 filters:2 max_iterations:3 expansion:4"

# a full cuckoo filter
> CF.RESERVE k 2 BUCKETSIZE 1 EXPANSION 0
+OK
> CF.INSERT k ITEMS a b c
2| [:1, :-1, :1]
3| [#t, #f, #t]
> CF.INSERTNX k ITEMS a c
[:0, :0]
> CF.ADD k c
-Filter is full

# cuckoo commands refuse wrong arguments
> CF.RESERVE k x
-Bad capacity
> CF.RESERVE k 3
-Capacity must be at least (BucketSize * 2)
> CF.RESERVE k 10 BUCKETSIZE x
-Couldn't parse BUCKETSIZE
> CF.RESERVE k 10 EXPANSION 32769
-EXPANSION: value must be an integer between 0 and 32768, inclusive.
> CF.INSERT k NOCREATE ITEMS a
-ERR not found
> CF.INSERT k CAPACITY 3 ITEMS a
-Capacity must be at least (BucketSize * 2)
> CF.INSERT k UNKNOWN ITEMS a
-Unknown argument received
> CF.INSERT k NOCREATE ITEMS
-ERR wrong number of arguments for 'cf.insert' command
> CF.DEL k a
-Not found
> CF.COMPACT k
-Cuckoo filter was not found
> CF.INFO k
-ERR not found
> CF.RESERVE k 4
+OK
> CF.RESERVE k 4
-ERR item exists

# a key of another type is no cuckoo filter, and has no items
> BF.ADD k a
2| :1
3| #t
> CF.ADD k a
-WRONGTYPE Operation against a key holding the wrong kind of value
> CF.DEL k a
-Not found
> CF.COUNT k a
:0
> CF.INFO k
-WRONGTYPE Operation against a key holding the wrong kind of value

# cf.scandump and cf.loadchunk copy a cuckoo filter in chunks
> CF.RESERVE k 8
+OK
> CF.SCANDUMP k 0
[:0, nil]
> CF.ADD k a
2| :1
3| #t
> CF.SCANDUMP k 0
[:1,
  "\x01\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x14\x00\x01\x00"]
> CF.SCANDUMP k 1
[:9, "\x00\x00\xc4\x00\x00\x00\x00\x00"]
> CF.SCANDUMP k 9
[:0, nil]
> CF.LOADCHUNK k 1 data
-ERR item exists
> CF.LOADCHUNK l 0 data
-Invalid position
> CF.LOADCHUNK l 1 data
-Invalid header
> CF.LOADCHUNK l 1 "\x01\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x02\x00\x14\x00\x01\x00"
+OK
> CF.LOADCHUNK l 9 "\x00\x00\xc4\x00\x00\x00\x00\x00"
+OK
> CF.EXISTS l a
2| :1
3| #t
"##;

/// Cases for what Redis lacks: the filters of Valkey, limits, COPY and keyspace events.
pub(crate) const BEYOND_REDIS: &str = r##"
# an option that only Valkey has creates a filter in the format of Valkey
> BF.INSERT k SEED 0123456789abcdef0123456789abcdef TIGHTENING 0.5 ITEMS a
2| [:1]
3| [#t]
> TYPE k
+bloomfltr
> BF.MEXISTS k a b
2| [:1, :0]
3| [#t, #f]
> BF.INFO k
{+Capacity => :100, +Size => :261, +"Number of filters" => :1, +"Number of items inserted" => :1,
  +"Expansion rate" => :2, +"Error rate" => double"0.01", +"Tightening ratio" => double"0.5",
  +"Max scaled capacity" => :26214300}
> BF.SCANDUMP k 0
-ERR a filter in Valkey's format has no chunks, use DUMP
> BF.INSERT l SEED short
-ERR invalid seed
> BF.INSERT l TIGHTENING 1
-ERR (0 < tightening ratio range < 1)
> BF.INSERT l VALIDATESCALETO 26214301
-ERR provided VALIDATESCALETO causes bloom object to exceed memory limit
> BF.INSERT l VALIDATESCALETO 10 NONSCALING
-ERR cannot use NONSCALING and VALIDATESCALETO options together
> BF.INSERT l VALIDATESCALETO 26214300
[]

# with bf-format valkey, new filters and replies are those of Valkey
> CONFIG SET bf-format valkey
+OK
> BF.ADD k a
:1
> TYPE k
+bloomfltr
> BF.EXISTS k a
:1
> BF.INFO k CAPACITY
:100
> BF.INSERT l CAPACITY 5 NONSCALING
[]
> BF.INFO l
[+Capacity, :5, +Size, :147, +"Number of filters", :1, +"Number of items inserted", :0, +"Expansion rate", nil,
  +"Error rate", double"0.01"]
> BF.RESERVE m 0.01 200000000
-ERR operation exceeds bloom object memory limit
> CONFIG SET bf-format redis
+OK

# bf.load restores a filter of Valkey
> BF.LOAD k data
-ERR bloom object decoding failed
> BF.LOAD k "\x01\x02\x00\x00\x00\x7b\x14\xaeG\xe1z\x84?\x00\x00\x00\x00\x00\x00\xe0?\x00\x01\x00\x00\x00\x00\x00\x00\x002\x00\x00\x00\x00\x00\x00\x00\x01\x05\x00\x00\x00\x00\x00\x00\x00\x07\x00\x00\x00Y\x0f\xf5\x22\xeax\x11\xda\xa7\x14\xd8\x09;>\x7b\xd9\x1d\x89\x8as>\x98\x88\x870\x7f\x97\xcd(\x073\x83\x96\x96\xac\x83\xeb\x04\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00"
+OK
> BF.LOAD k data
-BUSYKEY Target key name already exists.
> BF.MEXISTS k 0 x1 other
2| [:1, :1, :0]
3| [#t, #t, #f]
> BF.ADD k other
2| :1
3| #t
> BF.INFO k FILTERS
2| [:2]
3| {+"Number of filters" => :2}

# the tables of a filter are limited by proto-max-bulk-len
> CONFIG SET proto-max-bulk-len 1mb
+OK
> BF.RESERVE k 0.01 1000000
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> CF.RESERVE k 2000000
-ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)
> EXISTS k
:0
> BF.INSERT k CAPACITY 1 EXPANSION 1000000 ITEMS a b c
2| [:1, -"ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)"]
3| [#t, -"ERR table exceeds maximum allowed size (proto-max-bulk-len, or what maxmemory has free)"]
> BF.CARD k
:1
> CONFIG SET proto-max-bulk-len 512mb
+OK

# cf-max-expansions limits the tables of a cuckoo filter
> CONFIG SET cf-max-expansions 2
+OK
> CF.INSERT k CAPACITY 4 ITEMS a a a a a
2| [:1, :1, :1, :1, :1]
3| [#t, #t, #t, #t, #t]
> CF.ADDNX k a
-Maximum expansions reached
> CONFIG SET cf-max-expansions 32
+OK
> CF.ADD k b
2| :1
3| #t

# a copy of a filter is independent
> BF.ADD k a
2| :1
3| #t
> COPY k l
:1
> BF.ADD l b
2| :1
3| #t
> BF.MEXISTS k a b
2| [:1, :0]
3| [#t, #f]

# a header cannot ask for more tables than a client could add
> CF.LOADCHUNK k 1 "\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x08\x00\x00\x00\x00\x00\x00\x01\x00\x14\x00\x01\x00"
-Maximum expansions reached
> CF.LOADCHUNK k 1 "\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x08\x00\x00\x00\x00\x00\x00\x01\x00\x14\x00\x01\x00"
+OK

# only a command that changes a filter adds a keyspace event
> CONFIG SET notify-keyspace-events Ednm
+OK
2> PSUBSCRIBE __keyevent*
>["psubscribe", "__keyevent*", :1]
> BF.MADD k a
2| [:1]
3| [#t]
> BF.MADD k a
2| [:0]
3| [#f]
> CF.COUNT l a
:0
2<
>["pmessage", "__keyevent*", "__keyevent@0__:new", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:bloom.reserve", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:bloom.add", "k"]
>["pmessage", "__keyevent*", "__keyevent@0__:keymiss", "l"]
> CONFIG SET notify-keyspace-events ""
+OK
"##;
