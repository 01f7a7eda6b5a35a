"""Runs a test program that writes a JUnit report to `$REPORT`, and prints the results in the form that `cargo x` reads."""

import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

# How a server refuses Chinese or phonetic search if it lacks the Cargo feature. The build that `cargo x test` uses has both.
MISSING_FEATURE = "needs a server that is built with"


def name_of(case: ElementTree.Element) -> str:
    """The name as one word, because spaces separate the columns in the lists of expected failures."""
    name = case.attrib["name"]
    if name.startswith("[It] "):
        # Ginkgo adds the kind of node and the labels.
        name = name.removeprefix("[It] ").partition(" [")[0]
    else:
        module_and_class = case.attrib["classname"].split(".")[1:]
        name = ".".join([*module_and_class, name])
    return "_".join(name.split())


def outcome_of(case: ElementTree.Element) -> str:
    if any(MISSING_FEATURE in (child.text or "") for child in case):
        return "skipped"

    kinds = {child.tag for child in case}
    if kinds & {"failure", "error"}:
        return "failed"
    return "skipped" if "skipped" in kinds else "passed"


def main() -> int:
    report = Path(os.environ["REPORT"])
    report.unlink(missing_ok=True)
    status = subprocess.run(sys.argv[1:]).returncode

    print()
    seen: Counter[str] = Counter()
    for case in ElementTree.parse(report).iter("testcase"):
        # go-redis repeats tests for each protocol, under the same name.
        name = name_of(case)
        seen[name] += 1
        print("result:", outcome_of(case), name if seen[name] == 1 else f"{name}#{seen[name]}")
    return status


if __name__ == "__main__":
    sys.exit(main())
