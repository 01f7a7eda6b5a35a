"""Reads the programs of docs/operations/failover-clients.md."""

from pathlib import Path

PROGRAMS = Path(__file__).resolve().parents[4] / "server/examples/failover"

# The command that runs a file, by its extension. Java and Go are compiled.
INTERPRETERS = {
    ".py": ["python3", "-u"],
    ".js": ["node"],
    ".php": ["php", "-d", "include_path=php"],
    ".rb": ["ruby", "-W0"],
    ".pl": ["perl"],
    ".cfg": ["haproxy", "-db", "-f"],
}


def sources():
    """For the name of each client, the texts of its files by their names."""
    return {
        folder.name: {file.name: file.read_text() for file in sorted(folder.iterdir()) if file.is_file()}
        for folder in sorted(PROGRAMS.iterdir())
        if folder.is_dir()
    }
