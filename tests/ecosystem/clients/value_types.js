// The interfaces of node-redis to JSON, sketches and time series, in RESP2 and RESP3: argv is the port.
"use strict";

const assert = require("assert");
const { RESP_TYPES, createClient } = require("redis");

const PORT = Number(process.argv[2]);
const USER = { name: "Zo\u00eb \u{1f426}", age: 30, admin: false, tags: ["a", "b"], home: { city: "Oslo", lat: 59.9 } };

// Compares the result of a call with `wanted`. Prototypes do not count, because node-redis makes objects without one.
async function check(call, wanted) {
  assert.deepStrictEqual(structuredClone(await call), wanted);
}

// Like `check`, but compares only the fields that `wanted` has.
async function checkFields(call, wanted) {
  const got = await call;
  await check(Object.fromEntries(Object.keys(wanted).map((name) => [name, got[name]])), wanted);
}

async function documents({ json }) {
  await check(json.set("user", "$", USER), "OK");
  await check(json.set("user", "$", {}, { condition: "NX" }), null);
  await check(json.get("user"), USER);
  await check(json.get("user", { path: ["$.age", "$..lat"] }), { "$.age": [30], "$..lat": [59.9] });
  await check(json.get("nobody"), null);
  await check(json.type("user", { path: "$.age" }), ["integer"]);
  await check(json.objKeys("user"), Object.keys(USER));
  await check(json.objLen("user", { path: "$.home" }), [2]);
  await check(json.numIncrBy("user", "$.age", 1), [31]);
  await check(json.numMultBy("user", "$.age", 0.5), [15.5]);
  await check(json.toggle("user", "$.admin"), [1]);
  await check(json.strAppend("user", "!", { path: "$.home.city" }), [5]);
  await check(json.strLen("user", { path: ".home.city" }), 5);
  await check(json.arrAppend("user", "$.tags", "c", { d: 1 }), [4]);
  await check(json.arrInsert("user", "$.tags", 0, null), [5]);
  await check(json.arrIndex("user", "$.tags", "c"), [3]);
  await check(json.arrPop("user", { path: "$.tags" }), [{ d: 1 }]);
  await check(json.arrTrim("user", "$.tags", 1, 2), [2]);
  await check(json.arrLen("user", { path: "$.tags" }), [2]);
  await check(json.merge("user", "$.home", { lat: null, zip: "0150" }), "OK");
  await check(json.clear("user", { path: "$.tags" }), 1);
  await check(json.del("user", { path: "$.name" }), 1);
  await check(json.get("user"), { age: 15.5, admin: true, tags: [], home: { city: "Oslo!", zip: "0150" } });
  await check(json.mSet([{ key: "a", path: "$", value: [{ n: 1 }, { n: 5 }] }]), "OK");
  await check(json.mGet(["a", "nobody"], "$[?(@.n > 2)].n"), [[5], null]);
  assert.ok((await json.debugMemory("user")) > 0);
  await check(json.forget("user"), 1);
  await assert.rejects(json.set("nobody", "$.a", 1), /must be created/);
}

async function filters({ bf, cf }) {
  await check(bf.reserve("seen", 0.001, 100, { EXPANSION: 4 }), "OK");
  await check(bf.add("seen", "a"), true);
  await check(bf.mAdd("seen", ["a", "b"]), [false, true]);
  await check(bf.insert("seen", ["c"], { NOCREATE: true }), [true]);
  await check(bf.exists("seen", "a"), true);
  await check(bf.mExists("seen", ["c", "d"]), [true, false]);
  await check(bf.card("seen"), 3);
  await checkFields(bf.info("seen"), { Capacity: 100, "Number of items inserted": 3, "Expansion rate": 4 });
  await check(cf.reserve("nest", 1000, { BUCKETSIZE: 4 }), "OK");
  await check(cf.add("nest", "a"), true);
  await check(cf.addNX("nest", "a"), false);
  await check(cf.insert("nest", ["a", "b"]), [true, true]);
  await check(cf.insertNX("nest", ["b", "c"]), [0, 1]);
  await check(cf.count("nest", "a"), 2);
  await check(cf.del("nest", "b"), true);
  await check(cf.mExists("nest", ["b", "c"]), [false, true]);
  await checkFields(cf.info("nest"), { "Bucket size": 4, "Number of items inserted": 3, "Number of items deleted": 1 });
}

async function filtersInChunks(client) {
  const binary = client.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer });
  for (const name of ["bf", "cf"]) {
    const family = binary[name];
    await family.add(name, "a");
    for (let at = await family.scanDump(name, 0); at.iterator; at = await family.scanDump(name, at.iterator)) {
      await family.loadChunk(`${name}:copy`, at.iterator, at.chunk);
    }
    await check(family.mExists(`${name}:copy`, ["a", "b"]), [true, false]);
  }
}

async function counters({ cms, topK }) {
  await check(cms.initByDim("day", 2000, 7), "OK");
  await check(cms.initByProb("week", 0.001, 0.01), "OK");
  await check(cms.incrBy("day", { item: "a", incrementBy: 3 }), [3]);
  await check(cms.merge("week", [{ name: "day", weight: 7 }]), "OK");
  await check(cms.query("week", ["a", "c"]), [21, 0]);
  await checkFields(cms.info("week"), { width: 2000, depth: 7, count: 21 });
  await check(topK.reserve("top", 2, { width: 100, depth: 5, decay: 0.9 }), "OK");
  await check(topK.add("top", ["a", "b", "b"]), [null, null, null]);
  await check(topK.incrBy("top", { item: "c", incrementBy: 9 }), ["a"]);
  await check(topK.query("top", ["a", "c"]), [false, true]);
  await check(topK.count("top", "b"), [2]);
  await check(topK.listWithCount("top"), [{ item: "c", count: 9 }, { item: "b", count: 2 }]);
  await check(topK.info("top"), { k: 2, width: 100, depth: 5, decay: 0.9 });
}

async function digests({ tDigest }) {
  await check(tDigest.create("ms", { COMPRESSION: 100 }), "OK");
  await check(tDigest.min("ms"), NaN);
  await check(tDigest.add("ms", [1, 2, 3, 4, 5.5]), "OK");
  await check(tDigest.max("ms"), 5.5);
  await check(tDigest.quantile("ms", [0, 0.5]), [1, 3]);
  await check(tDigest.cdf("ms", [0, 9]), [0, 1]);
  await check(tDigest.trimmedMean("ms", 0.2, 0.8), 3);
  await check(tDigest.rank("ms", [0, 9]), [-1, 5]);
  await check(tDigest.revRank("ms", [0, 9]), [5, -1]);
  await check(tDigest.byRank("ms", [1, 9]), [2, Infinity]);
  await check(tDigest.byRevRank("ms", [0]), [5.5]);
  await check(tDigest.merge("all", ["ms"]), "OK");
  await check(tDigest.reset("ms"), "OK");
  await checkFields(tDigest.info("all"), { Compression: 100, Observations: 5 });
}

async function series({ ts }) {
  const at = (timestamp, value) => ({ timestamp, value });
  const labels = { kind: "heat", floor: "1" };
  await check(ts.create("hall", { RETENTION: 9000, LABELS: labels }), "OK");
  await check(ts.create("means"), "OK");
  await check(ts.createRule("hall", "means", "AVG", 20), "OK");
  await check(ts.mAdd([0, 1, 2, 3, 4].map((n) => ({ key: "hall", ...at(10 * n, 20 + n / 2) }))), [0, 10, 20, 30, 40]);
  await check(ts.add("roof", 10, -3, { LABELS: { kind: "heat" } }), 10);
  await check(ts.incrBy("roof", 2, { TIMESTAMP: 20 }), 20);
  await check(ts.decrBy("roof", 0.5, { TIMESTAMP: 20 }), 20);
  await check(ts.get("roof"), at(20, -1.5));
  await check(ts.range("means", "-", "+"), [at(0, 20.25), at(20, 21.25)]);
  await check(ts.revRange("hall", 0, 30, { COUNT: 1, AGGREGATION: { type: "MAX", timeBucket: 20 } }), [at(20, 21.5)]);
  await check(ts.queryIndex("floor=1"), ["hall"]);
  await check(ts.mGetWithLabels("floor=1"), { hall: { labels, sample: at(40, 22) } });
  await check(ts.mRange(10, 10, "kind=heat"), { hall: [at(10, 20.5)], roof: [at(10, -3)] });
  await check(ts.mRangeSelectedLabels(0, 0, "floor", "floor=1"), { hall: { labels: { floor: "1" }, samples: [at(0, 20)] } });
  const sums = await ts.mRevRangeWithLabelsGroupBy(10, 20, "kind=heat", { label: "kind", REDUCE: "SUM" });
  await checkFields(sums["kind=heat"], { sources: ["hall", "roof"], samples: [at(20, 19.5), at(10, 17.5)] });
  await assert.rejects(ts.add("hall", 40, 0), /BLOCK/);
  await check(ts.alter("hall", { DUPLICATE_POLICY: "LAST" }), "OK");
  await check(ts.del("hall", 0, 10), 2);
  await check(ts.deleteRule("hall", "means"), "OK");
  await checkFields(ts.info("hall"), { totalSamples: 3, retentionTime: 9000, duplicatePolicy: "last", rules: [] });
}

async function transactions(client) {
  const multi = client.multi().json.set("doc", "$", { n: 1 }).json.get("doc").bf.add("filter", "a").ts.add("series", 1, 2.5);
  await check(multi.exec(), ["OK", { n: 1 }, true, 1]);
}

async function main() {
  for (const RESP of [2, 3]) {
    const client = await createClient({ RESP, socket: { host: "127.0.0.1", port: PORT } }).connect();
    for (const test of [documents, filters, filtersInChunks, counters, digests, series, transactions]) {
      await client.flushAll();
      await test(client);
    }
    await client.close();
  }
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
