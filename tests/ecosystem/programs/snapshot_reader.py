"""rdbtools reads the server's snapshot. argv is the port and the path of the snapshot."""

import io
import json
import sys

import setuptools  # noqa: F401 (rdbtools imports distutils, which only setuptools still has)
from rdbtools import JSONCallback, RdbParser

from checks import check, connect

SMALL, LARGE = 5, 3000


def dataset():
    """Values of all types, by key, in the small and in the large encoding."""
    values = {"text": "caf\u00e9", "number": "-12345", "long": "abc" * 5000}
    for size in (SMALL, LARGE):
        values[f"list {size}"] = [f"item {n}" for n in range(size)]
        values[f"numbers {size}"] = {str(n * n) for n in range(size)}
        values[f"set {size}"] = {f"member {n}" for n in range(size)}
        values[f"hash {size}"] = {f"field {n}": f"value {n}" for n in range(size)}
        values[f"scores {size}"] = {f"member {n}": n / 2 for n in range(size)}
    return values


def write(r, key, value):
    if isinstance(value, str):
        r.set(key, value)
    elif isinstance(value, list):
        r.rpush(key, *value)
    elif isinstance(value, set):
        r.sadd(key, *value)
    elif key.startswith("scores"):
        r.zadd(key, value)
    else:
        r.hset(key, mapping=value)


def main():
    port, path = int(sys.argv[1]), sys.argv[2]
    r, want = connect(port), dataset()
    for key, value in want.items():
        write(r, key, value)
    r.expire("text", 1000)
    connect(port, db=3).set("elsewhere", "x")
    r.save()
    out = io.BytesIO()
    RdbParser(JSONCallback(out, string_escape="utf8")).parse(path)
    found, elsewhere = json.loads(out.getvalue())
    check(elsewhere, {"elsewhere": "x"}, "database 3")
    check(sorted(found), sorted(want), "the keys")
    for key, value in want.items():
        got = found[key]
        if isinstance(value, set):
            check(len(got), len(value), f"the size of {key}")
            got = {str(member) for member in got}
        elif key.startswith("scores"):
            got = {member: float(score) for member, score in got.items()}
        check(got, value, key)
    print("all is well")


main()
