"""LangGraph: an agent keeps its checkpoints as JSON documents. argv is the port.

The saver keeps only the last checkpoint of a conversation. Its `setup()` is not called: it only creates search indexes.
"""

import operator
import sys
from typing import Annotated, TypedDict

from langgraph.checkpoint.redis.shallow import ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from checks import check, connect

PORT = int(sys.argv[1])


class State(TypedDict):
    said: Annotated[list, operator.add]


def plan(state):
    return {"said": [{"plan": state["said"][-1], "cost": 0.25}]}


def act(_):
    return {"said": [interrupt("may I?")]}


def agent():
    """A new agent with a new connection: it knows only what the server has. It asks a human before it acts."""
    graph = StateGraph(State).add_sequence([plan, act]).add_edge(START, "plan")
    client = connect(PORT, decode_responses=False)
    saver = ShallowRedisSaver(redis_client=client, ttl={"default_ttl": 60, "refresh_on_read": True})
    return graph.compile(checkpointer=saver)


def main():
    ann, bob = ({"configurable": {"thread_id": name}} for name in ("ann", "bob"))
    said = []
    for wish in ("book a train", "pay \u20ac5"):
        agent().invoke({"said": [wish]}, ann)
        state = agent().get_state(ann)
        check((state.next, [one.value for one in state.interrupts]), (("act",), ["may I?"]), "an agent that waits")
        said += [wish, {"plan": wish, "cost": 0.25}, "yes"]
        check(agent().invoke(Command(resume="yes"), ann), {"said": said}, "an agent that goes on")
    agent().update_state(ann, {"said": ["thanks"]})
    check(agent().get_state(ann).values, {"said": [*said, "thanks"]}, "a changed state")
    check(agent().get_state(bob).values, {}, "another conversation")
    r = connect(PORT)
    (checkpoint,) = r.scan_iter("checkpoint:*", _type="ReJSON-RL")
    assert 0 < r.ttl(checkpoint) <= 3600, "the checkpoint expires"
    print("all is well")


main()
