"""The interface of redis-py to search, in RESP2 and RESP3: argv is the port."""

import struct
import sys

from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest, Asc
from redis.commands.search.field import GeoField, NumericField, TagField, TextField, VectorField
from redis.commands.search.index_definition import IndexDefinition
from redis.commands.search.query import GeoFilter, NumericFilter, Query
from redis.commands.search.suggestion import Suggestion

from checks import check, connect, until

BIKES = [
    ("Running the hills", "road,light", 900, "10.7,59.9"),
    ("A bike for steep hills", "mountain", 1500, "13.4,52.5"),
    ("Folds into a bag", "city,light", 400, "13.5,52.4"),
]


def vector(*numbers):
    return struct.pack(f"<{len(numbers)}f", *numbers)


def shop(r):
    ft = r.ft("bikes")
    embedding = VectorField("v", "HNSW", {"TYPE": "FLOAT32", "DIM": 2, "DISTANCE_METRIC": "L2"})
    fields = [TextField("title"), TagField("kind"), NumericField("price", sortable=True), embedding]
    for n, (title, kind, price, place) in enumerate(BIKES):
        r.hset(f"bike:{n}", mapping={"title": title, "kind": kind, "price": price, "place": place, "v": vector(n, 1)})
    ft.create_index(fields, definition=IndexDefinition(prefix=["bike:"]))
    ft.alter_schema_add([GeoField("place")])
    until(lambda: float(ft.info()["indexing"]) == 0, "the index is built")
    check(int(ft.info()["num_docs"]), 3, "documents")

    def found(query, **parameters):
        return [int(one.id[5:]) for one in ft.search(query, parameters or None).docs]

    check(found(Query("hill").sort_by("price", asc=False)), [1, 0], "a stem")
    check(found("@kind:{light} -bag"), [0], "a tag without a word")
    check(found(Query("*").add_filter(NumericFilter("price", 1000, NumericFilter.INF))), [1], "a filter")
    check(found(Query("hills").add_filter(GeoFilter("place", 13, 52, 100))), [1], "a place")
    check(found(Query("(@kind:{light})=>[KNN 2 @v $v AS d]").sort_by("d"), v=vector(2, 2)), [2, 0], "neighbours")
    check(ft.search(Query("bag").highlight()).docs[0].title, "Folds into a <b>bag</b>", "highlighting")
    assert ft.search(Query("steep").with_scores()).docs[0].score > 0
    assert "INTERSECT" in ft.explain("steep hills")
    check(ft.profile(Query("hills").no_content())[0].total, 2, "a profile")

    total = AggregateRequest("*").group_by([], reducers.sum("@price").alias("sum"))
    check(ft.aggregate(total).rows, [["sum", "2800"]], "a sum")
    first = ft.aggregate(AggregateRequest("*").sort_by(Asc("@price")).cursor(count=2))
    check(first.rows + ft.aggregate(first.cursor).rows, [["price", n] for n in ("400", "900", "1500")], "a cursor")

    check(sorted(ft.tagvals("kind")), ["city", "light", "mountain", "road"], "tags")
    check([one["suggestion"] for one in ft.spellcheck("stepp")["stepp"]], ["steep"], "spelling")
    ft.synupdate("bags", False, "bag", "sack")
    until(lambda: found("sack") == [2], "a synonym")
    ft.sugadd("names", Suggestion("mountain", 2), Suggestion("mouse", 1))
    check([one.string for one in ft.sugget("names", "mau", fuzzy=True)], ["mountain", "mouse"], "suggestions")
    ft.aliasadd("shop")
    r.ft("shop").dropindex(delete_documents=True)
    check(r.keys(), ["names"], "the keys that are left")


for protocol in (2, 3):
    client = connect(int(sys.argv[1]), protocol=protocol, legacy_responses=False)
    client.flushall()
    shop(client)
print("all is well")
