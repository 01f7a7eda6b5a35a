"""LangGraph: an agent keeps its checkpoints and its memories as JSON documents, and searches them. argv is the port."""

import operator
import sys
from typing import Annotated, TypedDict

from langgraph.checkpoint.redis import RedisSaver
from langgraph.checkpoint.redis.shallow import ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt

from checks import check, connect

PORT = int(sys.argv[1])


class State(TypedDict):
    said: Annotated[list, operator.add]


def plan(state):
    return {"said": [{"plan": state["said"][-1], "cost": 0.25}]}


def act(_):
    return {"said": [interrupt("may I?")]}


def agent(kind):
    """A new agent with a new connection: it knows only what the server has. It asks a human before it acts."""
    graph = StateGraph(State).add_sequence([plan, act]).add_edge(START, "plan")
    client = connect(PORT, decode_responses=False)
    saver = kind(redis_client=client, ttl={"default_ttl": 60, "refresh_on_read": True})
    saver.setup()
    return graph.compile(checkpointer=saver)


def conversation(kind):
    ann, bob = ({"configurable": {"thread_id": name}} for name in ("ann", "bob"))
    said = []
    for wish in ("book a train", "pay \u20ac5"):
        # Otherwise a checkpoint may be stored after its interrupt, and RedisSaver then overlooks the interrupt.
        agent(kind).invoke({"said": [wish]}, ann, durability="sync")
        state = agent(kind).get_state(ann)
        check((state.next, [one.value for one in state.interrupts]), (("act",), ["may I?"]), "an agent that waits")
        said += [wish, {"plan": wish, "cost": 0.25}, "yes"]
        check(agent(kind).invoke(Command(resume="yes"), ann), {"said": said}, "an agent that goes on")
    agent(kind).update_state(ann, {"said": ["thanks"]})
    check(agent(kind).get_state(ann).values, {"said": [*said, "thanks"]}, "a changed state")
    check(agent(kind).get_state(bob).values, {}, "another conversation")
    r = connect(PORT)
    keys = list(r.scan_iter("checkpoint:*", _type="ReJSON-RL"))
    assert all(0 < r.ttl(key) <= 3600 for key in keys), "checkpoints expire"
    history = [state.metadata["step"] for state in agent(kind).get_state_history(ann)]
    check(history, list(range(7, 7 - len(keys), -1)), "the history, the latest step first")
    agent(kind).checkpointer.delete_thread("ann")
    check(agent(kind).get_state(ann).values, {}, "a deleted conversation")
    r.flushall()


def memories():
    def embed(texts):
        return [[float(text.count(word)) for word in ("train", "bread", "e")] for text in texts]

    store = RedisStore(connect(PORT, decode_responses=False), index={"dims": 3, "embed": embed, "fields": ["text"]})
    store.setup()
    store.put(("users", "ann"), "travel", {"text": "books a train", "sure": True})
    store.put(("users", "ann"), "food", {"text": "bakes bread", "sure": False})
    store.put(("users", "bob"), "food", {"text": "likes bread"})
    check(store.get(("users", "bob"), "food").value, {"text": "likes bread"}, "a memory")
    check([one.key for one in store.search(("users", "ann"), query="train")], ["travel", "food"], "by meaning")
    check([one.key for one in store.search(("users",), filter={"sure": True})], ["travel"], "by a filter")
    check(sorted(store.list_namespaces()), [("users", "ann"), ("users", "bob")], "namespaces")
    store.delete(("users", "ann"), "travel")
    check(store.get(("users", "ann"), "travel"), None, "a deleted memory")


conversation(ShallowRedisSaver)
conversation(RedisSaver)
memories()
print("all is well")
