// The interface of node-redis to search, in RESP2 and RESP3: argv is the port.
"use strict";

const assert = require("assert");
const { createClient } = require("redis");

const NOTES = [
  { text: "the train to Oslo", user: "ann", year: 2024, v: [1, 0] },
  { text: "trains are running late", user: "bob", year: 2025, v: [1, 1] },
  { text: "bake the bread", user: "bob", year: 2026, v: [0, 1] },
];

// Prototypes do not count, because node-redis makes objects without one.
const check = (got, wanted) => assert.deepStrictEqual(structuredClone(got), wanted);

async function notes({ ft, json }) {
  const schema = {
    "$.text": { type: "TEXT", AS: "text" },
    "$.user": { type: "TAG", AS: "user" },
    "$.year": { type: "NUMERIC", AS: "year", SORTABLE: true },
    "$.v": { type: "VECTOR", AS: "v", ALGORITHM: "HNSW", TYPE: "FLOAT32", DIM: 2, DISTANCE_METRIC: "L2" },
  };
  await ft.create("notes", schema, { ON: "JSON", PREFIX: "note:" });
  await Promise.all(NOTES.map((note, n) => json.set(`note:${n}`, "$", note)));
  check([...(await ft._list())], ["notes"]);
  check(Number((await ft.info("notes")).num_docs), 3);
  check((await ft.search("notes", "train @user:{bob}")).documents, [{ id: "note:1", value: NOTES[1] }]);

  const PARAMS = { v: Buffer.from(new Float32Array([0, 2]).buffer) };
  const nearest = await ft.search("notes", "*=>[KNN 2 @v $v AS d]", { PARAMS, SORTBY: "d", RETURN: ["d"] });
  check(nearest.documents.map(({ id, value }) => [id, value.d]), [["note:2", "1"], ["note:1", "2"]]);

  const group = { type: "GROUPBY", properties: "@user", REDUCE: { type: "MAX", property: "@year", AS: "last" } };
  const groups = await ft.aggregate("notes", "*", { STEPS: [group, { type: "SORTBY", BY: "@user" }] });
  check(groups.results, [{ user: "ann", last: "2024" }, { user: "bob", last: "2026" }]);
  const first = await ft.aggregateWithCursor("notes", "*", { LOAD: "@year", COUNT: 2 });
  check([first.results.length, (await ft.cursorRead("notes", first.cursor)).results.length], [2, 1]);

  await ft.dropIndex("notes", { DD: true });
  await assert.rejects(ft.search("notes", "*"), /no such index/i);
}

async function main() {
  for (const RESP of [2, 3]) {
    const client = await createClient({ RESP, socket: { host: "127.0.0.1", port: Number(process.argv[2]) } }).connect();
    await notes(client);
    await client.close();
  }
  console.log("all is well");
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
