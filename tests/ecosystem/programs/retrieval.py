"""RedisVL: retrieval, a semantic cache and the memory of a chat. argv is the port."""

import sys
import zlib

import numpy
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.index import SearchIndex
from redisvl.query import AggregateHybridQuery, CountQuery, FilterQuery, TextQuery, VectorQuery, VectorRangeQuery
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer

from checks import check

URL = f"redis://127.0.0.1:{sys.argv[1]}"
NOTES = [
    ("ann@example.org", 2024, "10.7,59.9", "the train to Oslo leaves at noon"),
    ("bob", 2025, "13.4,52.5", "trains in Berlin are running late"),
    ("bob", 2026, "13.5,52.4", "bake the bread for an hour"),
]


def embed(text, **_):
    """Stands in for a model: texts are near to each other if they share words."""
    counts = [0.0] * 64
    for word in text.lower().split():
        counts[zlib.crc32(word.encode()) % 64] += 1
    return counts


def retrieval(storage, algorithm):
    kinds = {"user": "tag", "year": "numeric", "place": "geo", "text": "text"}
    fields = [{"name": name, "type": kind} for name, kind in kinds.items()]
    fields.append({"name": "v", "type": "vector", "attrs": {"dims": 64, "algorithm": algorithm, "distance_metric": "cosine"}})
    schema = {"index": {"name": "notes", "prefix": "note", "storage_type": storage}, "fields": fields}
    index = SearchIndex.from_dict(schema, redis_url=URL)
    index.create(overwrite=True)
    pack = list if storage == "json" else lambda numbers: numpy.float32(numbers).tobytes()
    index.load([dict(zip(kinds, note), v=pack(embed(note[3]))) for note in NOTES])
    check(SearchIndex.from_existing("notes", redis_url=URL).schema.field_names, [*kinds, "v"], "the schema, read back")

    def years(query):
        return [int(hit["year"]) for hit in index.query(query)]

    question, bobs = embed("the train to Oslo"), Tag("user") == "bob"
    check(years(VectorQuery(question, "v", ["year"], num_results=2)), [2024, 2025], "the nearest")
    check(years(VectorQuery(question, "v", ["year"], bobs & (Num("year") < 2026))), [2025], "the nearest with a filter")
    check(years(VectorRangeQuery(question, "v", ["year"], distance_threshold=0.4)), [2024], "a range")
    check(years(FilterQuery(Tag("user") == "ann@example.org", ["year"])), [2024], "a tag with punctuation")
    near = (Geo("place") == GeoRadius(13, 52, 100, "km")) & (Text("text") % "bre*")
    check(years(FilterQuery(near, ["year"])), [2026], "a place and a prefix")
    check(years(TextQuery("late trains", "text", return_fields=["year"], stopwords=None)), [2025, 2024], "full text")
    both = AggregateHybridQuery("Oslo", "text", question, "v", return_fields=["year"], num_results=1, stopwords=None)
    check(years(both), [2024], "text and vectors together")
    check(index.query(CountQuery(bobs)), 2, "a count")
    check([len(page) for page in index.paginate(FilterQuery(), page_size=2)], [2, 1], "pages")
    check(index.clear(), 3, "cleared notes")
    index.delete()
    check(index.exists(), False, "a deleted index")


def cache(vectorizer):
    options = {"filterable_fields": [{"name": "user", "type": "tag"}], "distance_threshold": 0.2, "ttl": 600}
    answers = SemanticCache("answers", vectorizer=vectorizer, redis_url=URL, **options)
    key = answers.store("what is the capital of Norway", "Oslo", metadata={"cost": 3}, filters={"user": "ann"})
    again = SemanticCache("answers", vectorizer=vectorizer, redis_url=URL, **options)
    (hit,) = again.check("so what is the capital of Norway", filter_expression=Tag("user") == "ann")
    check((hit["response"], hit["metadata"]), ("Oslo", {"cost": 3}), "a similar question")
    check(again.check("what is the capital of Norway", filter_expression=Tag("user") == "bob"), [], "another user")
    check(again.check("how long does bread bake"), [], "another question")
    again.drop(keys=[key])
    check(again.check("what is the capital of Norway"), [], "a dropped answer")


def chat(vectorizer):
    semantic = SemanticMessageHistory("meanings", vectorizer=vectorizer, redis_url=URL, distance_threshold=0.4)
    for history in (MessageHistory("chat", redis_url=URL), semantic):
        for note in NOTES:
            history.add_message({"role": "user", "content": note[3]})
        check(history.get_recent(top_k=2, as_text=True), [note[3] for note in NOTES[1:]], "recent messages")
        check(history.get_recent(session_tag="other"), [], "another session")
    check(semantic.get_relevant("the train to Oslo", as_text=True), [NOTES[0][3]], "relevant messages")


retrieval("hash", "hnsw")
retrieval("json", "flat")
cache(CustomVectorizer(embed))
chat(CustomVectorizer(embed))
print("all is well")
