"""Runs LangGraph's conformance suite on the checkpointer for Redis, with the server at the URL in the argument."""

import asyncio
import sys
from collections.abc import AsyncIterator

from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.checkpoint.conformance.report import ProgressCallbacks
from langgraph.checkpoint.redis.aio import AsyncRedisSaver


async def checkpointer() -> AsyncIterator[AsyncRedisSaver]:
    async with AsyncRedisSaver.from_conn_string(sys.argv[1]) as saver:
        yield saver


def print_result(capability: str, test: str, passed: bool, traceback: str | None) -> None:
    print("result:", "passed" if passed else "failed", f"{capability}.{test}")
    if traceback:
        print(traceback)


if __name__ == "__main__":
    registered = checkpointer_test(name="AsyncRedisSaver")(checkpointer)
    asyncio.run(validate(registered, progress=ProgressCallbacks(on_test_result=print_result)))
