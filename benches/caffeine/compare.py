#!/usr/bin/env python3
"""Compares the hit ratios of `wtinylfu` and `tinylfu` with Caffeine's, on three traces of the LIRS paper.

    mvn dependency:copy -Dartifact=com.github.ben-manes.caffeine:caffeine:3.3.1 -DoutputDirectory=.
    benches/caffeine/compare.py --bench target/release/dovetail-bench --traces DIRECTORY

It fails if a policy is more than 3 points behind. docs/reference/measurements/reproductions.md says where to get the traces.
"""

import argparse
import gzip
import json
import pathlib
import subprocess
import sys
import tempfile

POLICIES = ["wtinylfu", "tinylfu"]
# The cache sizes in entries. The largest are just below the number of keys, where a wrong victim costs most.
SIZES = {
    "loop.trace.gz": [50, 100, 250, 500, 700, 800, 850, 900, 950, 975, 1000, 1010],
    "gli.trace.gz": [50, 100, 250, 500, 625, 750, 1000, 1250, 1500, 1750, 2000, 2400],
    "cs.trace.gz": [50, 100, 200, 400, 600, 800, 1000, 1100, 1150, 1200, 1300, 1380],
}
POINTS_BEHIND_MAX = 3


def caffeine(options, trace, sizes):
    """The mean hit ratio in percent for each size."""
    with gzip.open(trace, "rt") as lines:
        keys = "".join(line for line in lines if line.strip().isdigit())
    program = pathlib.Path(__file__).with_name("Replay.java")
    command = ["java", "-cp", options.jar, program, str(options.runs), *map(str, sizes)]
    return [float(line) for line in subprocess.check_output(command, input=keys, text=True).split()]


def dovetail(options, trace, size):
    """The hit ratio in percent for each policy."""
    parameters = [f"policy={','.join(POLICIES)}", "baselines=none", f"trace={trace}", f"cache={size}"]
    with tempfile.TemporaryDirectory() as folder:
        command = [options.bench.resolve(), "miss-ratio", *parameters, "--rounds", "1", "--json", "run.json"]
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True)
        if done.returncode:
            sys.exit(done.stderr)
        rows = json.loads(pathlib.Path(folder, "run.json").read_text())["sections"][0]["rows"]

    misses = {
        row["system"]: metric["values"][0]
        for row in rows
        for metric in row["metrics"]
        if metric["label"] == "miss ratio, %"
    }
    return [100 - misses[policy] for policy in POLICIES]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--bench", type=pathlib.Path, required=True, help="the program dovetail-bench")
    parser.add_argument("--traces", type=pathlib.Path, required=True, help=f"the directory with {', '.join(SIZES)}")
    parser.add_argument("--jar", default="caffeine-3.3.1.jar", help="Caffeine's library")
    parser.add_argument("--runs", type=int, default=10, help="the runs of Caffeine, whose results vary")
    options = parser.parse_args()

    print(f"{'trace':14}{'entries':>10}", *(f"{name:>10}" for name in ["Caffeine", *POLICIES]))
    behind = 0
    for name, sizes in SIZES.items():
        trace = (options.traces / name).resolve()
        for size, theirs in zip(sizes, caffeine(options, trace, sizes)):
            ours = dovetail(options, trace, size)
            print(f"{name:14}{size:10}", *(f"{percent:10.1f}" for percent in [theirs, *ours]), flush=True)
            behind = max(behind, theirs - min(ours))

    print(f"Our policies are at most {behind:.1f} points behind.")
    sys.exit(behind > POINTS_BEHIND_MAX)


if __name__ == "__main__":
    main()
