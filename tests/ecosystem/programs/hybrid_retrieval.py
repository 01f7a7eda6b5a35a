"""RedisVL and LangChain with a real embedding model, and full text in Chinese. argv is the port."""

import json
import sys
from pathlib import Path

import numpy
import redis
from langchain_core.embeddings import Embeddings
from langchain_redis import RedisVectorStore
from redis.commands.search.field import TextField
from redis.commands.search.index_definition import IndexDefinition
from redisvl.index import SearchIndex
from redisvl.query import HybridQuery, TextQuery
from redisvl.query.filter import Tag

from checks import check
from embedding import DIMENSIONS, QUESTIONS, TEXTS, embed

URL = f"redis://127.0.0.1:{sys.argv[1]}"
VECTORS = numpy.float32([embed(text) for _, text in TEXTS])


def hybrid(storage, algorithm):
    attrs = {"dims": DIMENSIONS, "algorithm": algorithm, "distance_metric": "cosine"}
    fields = [{"name": name, "type": kind} for name, kind in {"n": "numeric", "topic": "tag", "text": "text"}.items()]
    fields.append({"name": "v", "type": "vector", "attrs": attrs})
    schema = {"index": {"name": "notes", "prefix": "note", "storage_type": storage}, "fields": fields}
    index = SearchIndex.from_dict(schema, redis_url=URL)
    index.create()
    pack = numpy.ndarray.tolist if storage == "json" else numpy.ndarray.tobytes
    index.load([{"n": n, "topic": topic, "text": text, "v": pack(VECTORS[n])} for n, (topic, text) in enumerate(TEXTS)])

    def ask(text, **options):
        return index.query(HybridQuery(text, "text", embed(text), "v", return_fields=["n"], stopwords=None, **options))

    def numbers(text, **options):
        return [int(row["n"]) for row in ask(text, **options)]

    for question, answer in QUESTIONS.items():
        check(numbers(question, combination_method="LINEAR")[0], answer, f"by meaning: {question}")
    # Each search alone puts another text first.
    check(sorted(numbers("E4012 young dog", combination_method="LINEAR")[:2]), [4, 7], "by a word and by meaning")
    check(numbers("train to Norway", vector_search_method="KNN", num_results=3)[0], 0, "RRF")
    check(numbers("a cat that sleeps", filter_expression=Tag("topic") == "pets"), [5, 4], "a filter")
    names = {"yield_text_score_as": "words", "yield_vsim_score_as": "meaning", "yield_combined_score_as": "both"}
    rows = ask("cheap flights", combination_method="LINEAR", linear_alpha=0.4, **names)
    check(len(rows), len(TEXTS), "rows with scores")
    for row in rows:
        meaning = (1 + VECTORS[int(row["n"])] @ numpy.float32(embed("cheap flights"))) / 2
        expected = [meaning, 0.4 * float(row["words"]) + 0.6 * meaning]
        check(numpy.allclose([float(row["meaning"]), float(row["both"])], expected, atol=1e-4), True, f"scores of {row}")
    near = ask("how do I make bread", vector_search_method="RANGE", range_radius=0.7, **names)
    check([int(row["n"]) for row in near if "meaning" in row], [2], "a range")
    index.delete(drop=True)


class Model(Embeddings):
    def embed_documents(self, texts):
        return [embed(text) for text in texts]

    def embed_query(self, text):
        return embed(text)


def langchain():
    texts = [text for _, text in TEXTS]
    options = {"index_name": "chain", "redis_url": URL, "metadata_schema": [{"name": "topic", "type": "tag"}]}
    store = RedisVectorStore(Model(), **options)
    store.add_texts(texts, [{"topic": topic} for topic, _ in TEXTS], ids=[str(n) for n in range(len(texts))])

    def contents(documents):
        return [it.page_content for it in documents]

    for question, answer in QUESTIONS.items():
        check(contents(store.as_retriever(search_kwargs={"k": 1}).invoke(question)), [texts[answer]], question)
    check(contents(store.similarity_search("a cat", filter=Tag("topic") == "pets")), [texts[5], texts[4]], "a filter")
    ((_, distance),) = store.similarity_search_with_score(texts[3], k=1)
    check(abs(distance) < 1e-4, True, "the distance of a text from itself")
    check(contents(store.max_marginal_relevance_search("how do I make bread", k=2))[0], texts[2], "diverse results")
    store.delete(["2"])
    check(contents(store.similarity_search("how do I make bread", k=1, filter=Tag("topic") == "food")), [texts[3]], "after a deletion")


def chinese():
    # A schema of RedisVL cannot name a language.
    client = redis.Redis.from_url(URL)
    client.ft("zh").create_index([TextField("text")], definition=IndexDefinition(["zh:"], language="chinese"))
    texts, questions = json.loads(Path(__file__).with_name("chinese.json").read_bytes()).values()
    index = SearchIndex.from_existing("zh", redis_url=URL)
    for n, text in enumerate(texts):
        client.hset(f"zh:{n}", "text", text)
    for words, answers in questions.items():
        found = index.query(TextQuery(words, "text", return_fields=["text"], stopwords=None))
        check([row["text"] for row in found], [texts[n] for n in answers], words)


hybrid("hash", "hnsw")
hybrid("json", "flat")
langchain()
chinese()
print("all is well")
