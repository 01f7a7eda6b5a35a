"""Runs a test with many seeds."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress

from ._errors import MisuseError
from ._simulation import Simulation

_SEED = "DOVETAIL_SEED"


class Failure(AssertionError):
    """A run of `explore` has failed. The error of the test is its `__cause__`."""

    def __init__(self, seed: int, message: str) -> None:
        super().__init__(seed, message)
        self.seed = seed
        self._message = message

    def __str__(self) -> str:
        return self._message


def select_seeds(seeds: int | Iterable[int]) -> list[int]:
    """Returns the seed in DOVETAIL_SEED if there is one, or else `seeds`."""
    if text := os.environ.get(_SEED):
        if not text.isdecimal():
            raise MisuseError(f"{_SEED} is {text!r}, which is not a seed")
        return [int(text)]

    selected = list(range(seeds) if isinstance(seeds, int) else seeds)
    if not selected:
        raise MisuseError("there are no seeds to run")
    return selected


def how_to_repeat(seed: int, command: str = "") -> str:
    words = [f"{_SEED}={seed}"]
    if hash_seed := os.environ.get("PYTHONHASHSEED"):
        words.append(f"PYTHONHASHSEED={hash_seed}")
    line = " ".join([*words, command]).strip()
    return f"Repeat it with: {line}\nAdd DOVETAIL_VERBOSE=1 to see the logs of the servers."


def explore(seeds: int | Iterable[int], test: Callable[[Simulation], object]) -> None:
    """Calls `test` in a new simulation for each seed, and raises `Failure` for the first error.

    A number `n` stands for `range(n)`. If DOVETAIL_SEED is set, only that seed runs. If `test` is
    a coroutine function, it runs in `asyncio.run`.
    """
    for seed in select_seeds(seeds):
        with ExitStack() as stack:
            simulation = stack.enter_context(Simulation(seed))
            try:
                result = test(simulation)
                if asyncio.iscoroutine(result):
                    asyncio.run(result)
            except Exception as error:
                # The simulation ends first, so that it does not add its report a second time.
                with suppress(MisuseError):
                    stack.close()
                reason = f"{type(error).__name__}: {error}"
                message = f"{simulation.report()}\n{reason}\n\n{how_to_repeat(seed)}"
                raise Failure(seed, message) from error
