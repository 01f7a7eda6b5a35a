"""The interfaces of redis-py to JSON, sketches, time series and vector sets, in RESP2 and RESP3: argv is the port."""

import sys

import redis

from apps.checks import check, connect

PORT = int(sys.argv[1])
USER = {"name": "Zo\u00eb \U0001f426", "age": 30, "admin": False, "tags": ["a", "b"], "home": {"city": "Oslo", "lat": 59.9}}


def refused(call, part):
    """Checks that the server answers the call with an error that contains `part`."""
    try:
        call()
    except redis.ResponseError as error:
        assert part in str(error), error
    else:
        raise AssertionError(f"no error with {part!r}")


def modules(r):
    names = {module["name"] for module in r.module_list()}
    assert names >= {"ReJSON", "bf", "timeseries", "vectorset"}, names


def documents(r):
    j = r.json()
    check(j.set("user", "$", USER), True, "set")
    check(j.set("user", "$", {}, nx=True), None, "set nx")
    check(j.get("user"), USER, "get")
    check(j.get("user", "$.home.city"), ["Oslo"], "get of a JSONPath")
    check(j.get("user", ".home.city"), "Oslo", "get of a legacy path")
    check(j.get("user", "$.age", "$..lat"), {"$.age": [30], "$..lat": [59.9]}, "get of two paths")
    check(j.get("nobody"), None, "get of a missing key")
    check((j.type("user"), j.type("user", "$.age")), ("object", ["integer"]), "type")
    check((j.objkeys("user"), j.objlen("user", "$.home")), (list(USER), [2]), "objkeys and objlen")
    check((j.numincrby("user", "$.age", 1), j.numincrby("user", ".age", 0.5)), ([31], 31.5), "numincrby")
    check((j.toggle("user", "$.admin"), j.toggle("user", ".admin")), ([1], False), "toggle")
    check((j.strappend("user", "!", "$.home.city"), j.strlen("user", ".home.city")), ([5], 5), "strings")
    check(j.arrappend("user", "$.tags", "c", {"d": 1}), [4], "arrappend")
    check(j.arrinsert("user", "$.tags", 0, None), [5], "arrinsert")
    check(j.arrindex("user", "$.tags", "c"), [3], "arrindex")
    check(j.arrpop("user", ".tags"), {"d": 1}, "arrpop")
    check((j.arrtrim("user", "$.tags", 1, 2), j.arrlen("user", ".tags")), ([2], 2), "arrtrim and arrlen")
    check(j.resp("user", ".tags"), ["[", "a", "b"], "resp")
    check(j.merge("user", "$.home", {"lat": None, "zip": "0150"}), True, "merge")
    check((j.clear("user", "$.tags"), j.delete("user", "$.name")), (1, 1), "clear and delete")
    check(j.get("user"), {"age": 31.5, "admin": False, "tags": [], "home": {"city": "Oslo!", "zip": "0150"}}, "the result")
    check(j.mset([("a", "$", [{"n": 1}, {"n": 5}]), ("b", "$", [{"n": 7}])]), True, "mset")
    check(j.mget(["a", "nobody", "b"], "$[?(@.n > 2)].n"), [[5], None, [7]], "mget with a filter")
    assert j.debug("MEMORY", "user") > 0
    check((j.delete("user"), r.exists("user")), (1, 0), "delete of the key")
    refused(lambda: j.set("nobody", "$.a", 1), "root")


def bloom_filters(r):
    bf = r.bf()
    check(bf.reserve("seen", 0.001, 100, expansion=4), True, "reserve")
    check((bf.add("seen", "a"), bf.add("seen", "a"), bf.madd("seen", "a", "b")), (1, 0, [0, 1]), "add")
    check(bf.insert("seen", ["c"], noCreate=True), [1], "insert")
    check((bf.exists("seen", "a"), bf.mexists("seen", "c", "d"), bf.card("seen")), (1, [1, 0], 3), "exists")
    info = bf.info("seen")
    check((info.capacity, info.filterNum, info.insertedNum, info.expansionRate), (100, 1, 3, 4), "info")
    refused(lambda: bf.reserve("seen", 0.1, 1), "exists")


def cuckoo_filters(r):
    cf = r.cf()
    check(cf.reserve("nest", 1000, bucket_size=4), True, "reserve")
    check((cf.add("nest", "a"), cf.addnx("nest", "a")), (1, 0), "add")
    check((cf.insert("nest", ["a", "b"]), cf.insertnx("nest", ["b", "c"])), ([1, 1], [0, 1]), "insert")
    check((cf.count("nest", "a"), cf.delete("nest", "b")), (2, 1), "count and delete")
    check((cf.exists("nest", "a"), cf.mexists("nest", "b", "c")), (1, [0, 1]), "exists")
    info = cf.info("nest")
    check((info.bucketSize, info.insertedNum, info.deletedNum), (4, 3, 1), "info")


def filters_in_chunks(r):
    binary = connect(PORT, protocol=r.get_connection_kwargs().get("protocol"), decode_responses=False)
    for name, family in (("bloom", binary.bf()), ("cuckoo", binary.cf())):
        family.add(name, "a")
        cursor, chunk = family.scandump(name, 0)
        while cursor:
            family.loadchunk(f"{name}:copy", cursor, chunk)
            cursor, chunk = family.scandump(name, cursor)
        check(family.mexists(f"{name}:copy", "a", "b"), [1, 0], f"the copy of a {name} filter")


def counters(r):
    cms, topk = r.cms(), r.topk()
    check((cms.initbydim("day", 2000, 7), cms.initbyprob("week", 0.001, 0.01)), (True, True), "init")
    check(cms.incrby("day", ["a", "b"], [3, 4]), [3, 4], "incrby")
    check(cms.merge("week", 1, ["day"], [7]), True, "merge")
    check(cms.query("week", "a", "c"), [21, 0], "query")
    info = cms.info("week")
    check((info.width, info.depth, info.count), (2000, 7, 49), "info")
    check(topk.reserve("top", 2, 100, 5, 0.9), True, "reserve")
    check(topk.add("top", "a", "b", "b"), [None] * 3, "add")
    check(topk.incrby("top", ["c"], [9]), ["a"], "incrby")
    check(topk.query("top", "a", "c"), [0, 1], "query")
    check(topk.list("top", withcount=True), ["c", 9, "b", 2], "list")
    info = topk.info("top")
    check((info.k, info.width, info.depth, round(float(info.decay), 6)), (2, 100, 5, 0.9), "info")


def digests(r):
    t = r.tdigest()
    check((t.create("ms", 100), t.add("ms", [1, 2, 3, 4, 5.5])), (True, "OK"), "create and add")
    check((t.min("ms"), t.max("ms"), t.quantile("ms", 0, 0.5)), (1, 5.5, [1, 3]), "quantiles")
    check((t.cdf("ms", 0, 9), t.trimmed_mean("ms", 0.2, 0.8)), ([0, 1], 3), "cdf and mean")
    check((t.rank("ms", 0, 9), t.revrank("ms", 0, 9)), ([-1, 5], [5, -1]), "ranks")
    check((t.byrank("ms", 1, 9), t.byrevrank("ms", 0)), ([2, float("inf")], [5.5]), "values by rank")
    check((t.merge("all", 1, "ms"), t.reset("ms")), ("OK", "OK"), "merge and reset")
    check([info.merged_weight + info.unmerged_weight for info in (t.info("ms"), t.info("all"))], [0, 5], "info")


def series(r):
    ts = r.ts()
    check(ts.create("hall", retention_msecs=9000, labels={"kind": "heat", "floor": "1"}), True, "create")
    check((ts.create("means"), ts.createrule("hall", "means", "avg", 20)), (True, True), "createrule")
    check(ts.madd([("hall", 10 * n, 20 + n / 2) for n in range(5)]), [0, 10, 20, 30, 40], "madd")
    check(ts.add("roof", 10, -3, labels={"kind": "heat"}), 10, "add")
    check((ts.incrby("roof", 2, timestamp=20), ts.decrby("roof", 0.5, timestamp=20)), (20, 20), "incrby")
    check(ts.get("roof"), (20, -1.5), "get")
    check(ts.range("means", "-", "+"), [(0, 20.25), (20, 21.25)], "the samples of a rule")
    check(ts.revrange("hall", 0, 30, count=1, aggregation_type="max", bucket_size_msec=20), [(20, 21.5)], "revrange")
    check(sorted(ts.queryindex(["kind=heat"])), ["hall", "roof"], "queryindex")
    check(ts.mget(["floor=1"], with_labels=True), [{"hall": [{"kind": "heat", "floor": "1"}, 40, 22]}], "mget")
    check(ts.mrange(10, 10, ["kind=heat"]), [{"hall": [{}, [(10, 20.5)]]}, {"roof": [{}, [(10, -3)]]}], "mrange")
    sums = ts.mrevrange(10, 20, ["kind=heat"], groupby="kind", reduce="sum")
    check(sums[0]["kind=heat"][1], [(20, 19.5), (10, 17.5)], "mrevrange by groups")
    refused(lambda: ts.add("hall", 40, 0), "BLOCK")
    check((ts.alter("hall", duplicate_policy="last"), ts.add("hall", 40, 0)), (True, 40), "alter")
    check((ts.delete("hall", 0, 10), ts.deleterule("hall", "means")), (2, True), "delete")
    info = ts.info("hall")
    check((info.total_samples, info.retention_msecs, info.duplicate_policy, info.labels["floor"]), (3, 9000, "last", "1"), "info")


def vector_sets(r):
    vs = r.vset()
    check((vs.vadd("films", [1, 0], "east", attributes={"year": 1950}), vs.vadd("films", [0, 2], "north")), (1, 1), "add")
    check((vs.vcard("films"), vs.vdim("films"), vs.vemb("films", "north")), (2, 2, [0, 2]), "sizes and a vector")
    check(vs.vsim("films", [3, 0], with_scores=True), {"east": 1, "north": 0.5}, "scores")
    check(vs.vsim("films", "north", filter=".year < 1960"), ["east"], "a filter")
    check((vs.vsetattr("films", "north", {"a": 1}), vs.vgetattr("films", "north")), (1, {"a": 1}), "attributes")
    check(vs.vlinks("films", "east", with_scores=True)[-1], {"north": 0.5}, "links")
    check((vs.vrem("films", "east"), vs.vrandmember("films"), vs.vinfo("films")["size"]), (1, "north", 1), "remove")
    refused(lambda: vs.vadd("films", [1, 2, 3], "up"), "dimension mismatch")


def pipelines(r):
    for transaction in (False, True):
        r.flushall()
        p = r.json().pipeline(transaction=transaction)
        check(p.set("doc", "$", {"n": [1]}).arrappend("doc", "$.n", 2).get("doc").execute(), [True, [2], {"n": [1, 2]}], "JSON")
        p = r.ts().pipeline(transaction=transaction)
        check(p.add("series", 1, 2.5).get("series").execute(), [1, (1, 2.5)], "time series")
        p = r.pipeline(transaction=transaction)
        p.bf().add("filter", "a")
        p.json().get("doc", "$.n[-1]")
        check(p.type("doc").execute(), [1, [2], "ReJSON-RL"], "several types")


def main():
    # Without a protocol, redis-py speaks RESP3 and returns the same values as with RESP2.
    for options, protocol in (({"protocol": 2}, "2"), ({}, "3")):
        r = connect(PORT, **options)
        check(r.client_info()["resp"], protocol, "the protocol")
        for test in (modules, documents, bloom_filters, cuckoo_filters, filters_in_chunks, counters, digests, series,
                     vector_sets, pipelines):
            r.flushall()
            test(r)
    print("all is well")


main()
