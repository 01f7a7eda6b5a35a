"""LlamaIndex with a real embedding model. argv is the port."""

import sys

from llama_index.core import Document, StorageContext, VectorStoreIndex
from llama_index.core.embeddings import BaseEmbedding
from llama_index.core.schema import TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters
from llama_index.vector_stores.redis import RedisVectorStore
from redisvl.schema import IndexSchema

from checks import check
from embedding import DIMENSIONS, QUESTIONS, TEXTS, embed


class Model(BaseEmbedding):
    def _get_text_embedding(self, text):
        return embed(text)

    def _get_query_embedding(self, query):
        return embed(query)

    async def _aget_query_embedding(self, query):
        return embed(query)


fields = [{"name": name, "type": "tag"} for name in ("id", "doc_id", "topic")] + [{"name": "text", "type": "text"}]
fields.append({"name": "vector", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": "hnsw", "distance_metric": "cosine"}})
schema = IndexSchema.from_dict({"index": {"name": "llama", "prefix": "llama"}, "fields": fields})
store = RedisVectorStore(schema=schema, redis_url=f"redis://127.0.0.1:{sys.argv[1]}")
documents = [Document(text=text, id_=f"note-{n}", metadata={"topic": topic}) for n, (topic, text) in enumerate(TEXTS)]
storage = StorageContext.from_defaults(vector_store=store)
index = VectorStoreIndex.from_documents(documents, storage_context=storage, embed_model=Model())


def retrieve(question, **options):
    return [hit.node.ref_doc_id for hit in index.as_retriever(**options).retrieve(question)]


for question, answer in QUESTIONS.items():
    check(retrieve(question, similarity_top_k=1), [f"note-{answer}"], question)
pets = MetadataFilters(filters=[MetadataFilter(key="topic", value="pets")])
check(retrieve("a cat", filters=pets), ["note-5", "note-4"], "a filter")
index.delete_ref_doc("note-5")
check(retrieve("a cat", filters=pets), ["note-4"], "after a deletion")

# The store nests its query one level deeper for each id.
vector = embed("a page")
ids = [f"page-{n}" for n in range(300)]
index.insert_nodes([TextNode(text="a page", id_=name, embedding=vector) for name in ids])
check(sorted(node.node_id for node in store.get_nodes(ids)), sorted(ids), "many nodes by their ids")
store.delete_nodes(ids[1:])
check([node.node_id for node in store.get_nodes(ids)], ids[:1], "what is left of them")
check(retrieve("how do I make bread", similarity_top_k=1), ["note-2"], "the other nodes")
print("all is well")
