"""Finds the programs that the wheel contains."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path


def find_program(name: str) -> Path:
    """Returns the path of a program such as `dovetail-server`.

    The program comes from `$DOVETAIL_BIN_DIR` if that is set, and else from the installation of this package. `PATH` is not
    searched, because it may have another version. Raises `FileNotFoundError` if the program is missing.
    """
    if folder := os.environ.get("DOVETAIL_BIN_DIR"):
        program = Path(folder, name).absolute()
        if not program.is_file():
            raise FileNotFoundError(f"DOVETAIL_BIN_DIR is {folder}, but there is no {name} in that folder")
        return program

    for program in _installed_paths(name):
        if program.is_file():
            return program.resolve()
    raise FileNotFoundError(
        f"{name} is not installed. Install the wheel of dovetail-db, or set DOVETAIL_BIN_DIR to the folder with the program"
    )


def _installed_paths(name: str) -> Iterator[Path]:
    # This import takes longer than starting a server, so only those who need it pay for it.
    from importlib.metadata import distributions

    site = Path(__file__).parent.parent

    # `pip install --target` moves the programs here, and leaves wrong paths in its record of the files.
    yield site / "bin" / name

    for distribution in distributions(name="dovetail-db", path=[str(site)]):
        yield from (site / file for file in distribution.files or () if file.name == name)
