"""Runs a test with many seeds."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable

from ._errors import Killed, MisuseError, StuckError
from ._simulation import Simulation

_SEED = "DOVETAIL_SEED"

_DOES_NOT_REPEAT = """This failure does not repeat: a second run with the same seed went differently. Likely causes are
the order of a set of objects, `random.Random()` without a seed, a clock that was stored before the
simulation, and state that outlives a run, such as a global client, a cache or a file."""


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


def how_to_repeat(seed: int, *, repeats: bool, command: str = "") -> str:
    """Returns the end of a report. `repeats` says whether a second run has failed with the same timeline."""
    if not repeats:
        return _DOES_NOT_REPEAT

    words = [f"{_SEED}={seed}"]
    advice = "Add DOVETAIL_VERBOSE=1 to see the logs of the servers."
    if (hash_seed := os.environ.get("PYTHONHASHSEED", "")).isdecimal():
        words.append(f"PYTHONHASHSEED={hash_seed}")
    else:
        advice += "\nA second run in this process was the same. If your code iterates over sets of strings, set PYTHONHASHSEED too."
    line = " ".join([*words, command]).strip()
    return f"Repeat it with: {line}\n{advice}"


def _run(simulation: Simulation, test: Callable[[Simulation], object]) -> BaseException | None:
    """Returns the error of the test, or that of the simulation if it has refused something."""
    failure = None
    try:
        with simulation:
            try:
                result = test(simulation)
                if asyncio.iscoroutine(result):
                    asyncio.run(result)
            except (Exception, StuckError, Killed) as error:
                # If the simulation saw the error, it would add its report a second time.
                failure = error
    except MisuseError as error:
        if simulation._started is None:
            raise
        return error
    return failure


def explore(seeds: int | Iterable[int], test: Callable[[Simulation], object]) -> None:
    """Calls `test` in a new simulation for each seed, and raises `Failure` for the first error.

    A number `n` stands for `range(n)`. If DOVETAIL_SEED is set, only that seed runs. If `test` is
    a coroutine function, it runs in `asyncio.run`. A seed that fails runs a second time, so that
    the report can say whether the failure repeats.
    """
    for seed in select_seeds(seeds):
        first, second = Simulation(seed), Simulation(seed)
        error = _run(first, test)
        if error is None:
            continue

        repeats = type(_run(second, test)) is type(error) and second.report() == first.report()
        reason = f"{type(error).__name__}: {error}"
        raise Failure(seed, f"{first.report()}\n{reason}\n\n{how_to_repeat(seed, repeats=repeats)}") from error
