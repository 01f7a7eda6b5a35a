"""The search of Valkey GLIDE, with its defaults: RESP3, and no DIALECT. argv is the port."""

import asyncio
import struct
import sys

import glide
from glide import ft

from checks import check


async def main():
    address = glide.NodeAddress("127.0.0.1", int(sys.argv[1]))
    client = await glide.GlideClient.create(glide.GlideClientConfiguration([address], request_timeout=20_000))
    flat = glide.VectorFieldAttributesFlat(2, glide.DistanceMetricType.L2, glide.VectorType.FLOAT32)
    schema = [glide.TextField("t"), glide.NumericField("n"), glide.VectorField("v", glide.VectorAlgorithm.FLAT, flat)]
    await ft.create(client, "i", schema, glide.FtCreateOptions(glide.DataType.HASH, ["d"]))
    for n, text in enumerate(["red", "red fox", "blue"]):
        await client.hset(f"d{n}", {"t": text, "n": str(n), "v": struct.pack("<2f", n, 0)})
    vector = struct.pack("<2f", 2, 0)
    options = glide.FtSearchOptions(return_fields=[glide.ReturnField("d")], params={"q": vector})
    found = await ft.search(client, "i", "@t:red @n:[0 9]=>[KNN 1 @v $q AS d]", options)
    check(found, [1, {b"d1": {b"d": b"1"}}], "the nearest with a filter")
    total = glide.FtAggregateGroupBy([], [glide.FtAggregateReducer("SUM", ["@n"], "sum")])
    check(await ft.aggregate(client, "i", "*", glide.FtAggregateOptions(clauses=[total])), [{b"sum": b"3"}], "a sum")
    rows = await ft.hybrid(client, "i", glide.FtHybridSearchArm("fox"), glide.FtHybridVsimArm("v", vector))
    check([row[b"__key"] for row in rows], [b"d1", b"d2", b"d0"], "text and vectors together")
    found, _ = await ft.profile(client, "i", glide.FtProfileOptions.from_query_options("fox", glide.FtSearchOptions()))
    check(found[0], 1, "a profile")
    check(int((await ft.info(client, "i"))[b"num_docs"]), 3, "the documents")
    await ft.aliasadd(client, "other", "i")
    check(await ft.aliaslist(client), {b"other": b"i"}, "aliases")
    await ft.dropindex(client, "i")
    check(list(await ft.list(client)), [], "a dropped index")
    await client.close()


asyncio.run(main())
print("all is well")
