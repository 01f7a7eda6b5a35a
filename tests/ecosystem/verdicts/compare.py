"""Compares the verdicts and the figures of `dovetail-bench` with what real applications do.

It records each application, and asks the four commands. Then it runs the application with the directives on the screen, and with
those of the runner-up. It needs root, to capture packets, and two idle cores. `cargo x verdicts` installs the libraries and runs this.
"""

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from pathlib import Path

from truth import APPLICATIONS, Application, Server, shard

RECORDED_SECONDS = 15
# Between snapshots. The default of a minute would make each real run take minutes.
PERIOD_SECONDS = 6
DELAY_MS = 2
# What the owner of each cache knows: the keys that may be lost.
EVICTABLE = {"django": ":1:fragment:*", "tokens": "page:*"}
ROUNDS = 5
# An application starts with a bulk load. Like the replay, a real cache needs this much traffic before its policies can be ranked.
WARM_UP_USERS = 10_000
# A shown figure must be within this factor of the real one.
ERROR_MAX = 1.5
# A virtual machine's speed can change by a factor of 1.4 between a screen and its real runs. So after a miss both are repeated,
# and the means of all attempts count.
ATTEMPTS_MAX = 3
# That drift cancels out over the whole run, so the geometric mean of a column's errors must be within this smaller factor.
BIAS_MAX = 1.25
# A recommendation is wrong if the runner-up is better by this factor in every round.
NOTABLE = 1.05
# A screen keeps a default unless another setup with the same guarantee saves 10 %.
WORTH_A_CHANGE = 1 / 0.9
VERDICTS_MIN = 0.75


class Screen:
    """What a user reads."""

    def __init__(self, text, record):
        self.text = " ".join(text.split())
        self.record = record
        self.has_verdict = record is not None and not self.text.startswith("No verdict")

        blocks = re.findall(r"(?m)^    # (.*)\n((?:    \S.*\n)+)", text)
        self.blocks = {name: re.findall(r"(?m)^    ([a-z].*)", lines) for name, lines in blocks}
        self.choices = list(self.blocks)
        self.directives = next(iter(self.blocks.values()), [])

        tables = [paragraph.splitlines() for paragraph in text.split("\n\n") if paragraph.startswith(" " * 5)]
        header, *lines = [re.split(r" {3,}", line) for line in (tables or [[""]])[0]]
        self.table = {re.sub(r" \((default|present)\)$", "", cells[0]): dict(zip(header[1:], cells[1:])) for cells in lines}

    def figure(self, row, column):
        cell = self.table[row][column]
        return 0 if cell == "none" else float(cell.split()[0].replace(",", ""))

    def directives_of(self, name):
        return self.blocks[name]

    def metric(self, label):
        metrics = self.record["sections"][0]["rows"][0]["metrics"]
        return next(metric["values"][0] for metric in metrics if metric["label"] == label)


class Comparison:
    """One application and its recording."""

    def __init__(self, args, name, folder, tally):
        self.args, self.name, self.folder, self.tally = args, name, folder, tally

    def record(self, reconnects_subscribers=False, seconds=RECORDED_SECONDS):
        (self.folder / "app.txt").unlink(missing_ok=True)
        with contextlib.ExitStack() as stack:
            server = Server(stack, self.args.recorded or self.args.server, [])
            application = Application(stack, self.name, server)
            application.begin(seconds + 60)
            time.sleep(2)

            command = [self.args.bench, "record", f"redis://127.0.0.1:{server.port}", "app.txt", f"--minutes={seconds / 60}"]
            with subprocess.Popen(command, cwd=self.folder, stdout=subprocess.PIPE, text=True) as recorder:
                for line in recorder.stdout:
                    if reconnects_subscribers and line.startswith("Recording"):
                        server.ask("CLIENT KILL TYPE pubsub")
            assert recorder.returncode == 0

    def ask(self, command, *parameters):
        file = self.folder / f"{command}.json"
        words = [self.args.bench, command, "workload=app.txt", *parameters, "--server", self.args.server, "--json", file]
        # A disturbed run has no verdict. With the file of an earlier attempt, the command would measure nothing.
        for _ in range(ATTEMPTS_MAX):
            file.unlink(missing_ok=True)
            done = subprocess.run(words, cwd=self.folder, capture_output=True, text=True)
            if not done.stdout.startswith("No verdict, because other programs"):
                break
        assert done.returncode == 0 or "no verdict" in done.stderr, done.stderr

        text = done.stdout or done.stderr.splitlines()[-1]
        print(f"\n==== {self.name}: {command}\n{text}", flush=True)
        return Screen(text, json.loads(file.read_text()) if done.stdout else None)

    def run_in_turns(self, start, configurations, rounds, seconds):
        """Runs a copy of the application with each configuration, in turns. Returns their figures, round by round."""
        with contextlib.ExitStack() as stack:
            copies = {name: Application(stack, self.name, start(stack, lines)) for name, lines in configurations.items()}
            for copy in copies.values():
                copy.ask(f"{2 * copy.rate} 2")
            runs = [{name: copy.measure(seconds) for name, copy in copies.items()} for _ in range(rounds)]
        return {name: {label: [run[name][label] for run in runs] for label in runs[0][name]} for name in copies}

    def server(self, stack, lines):
        return Server(stack, self.args.server, lines)

    def check_figure(self, what, shown, real):
        self.tally.add_figure(f"{self.name}, {what}", shown, statistics.median(real))

    def check_choice(self, what, own, rival, factor=NOTABLE):
        is_worse = all(one > factor * other for one, other in zip(own, rival))
        medians = f"{statistics.median(own):.3g} against {statistics.median(rival):.3g}"
        self.tally.note("recommendations", not is_worse, f"{self.name}, {what}: {medians}")

    def judge(self, command):
        """Compares the screen of a command with the real runs. Returns whether it has a verdict."""
        has_verdict = getattr(self, command)()
        for _ in range(ATTEMPTS_MAX - 1):
            if all(figure.is_right() for figure in self.tally.open_figures.values()):
                break
            has_verdict &= getattr(self, command)()
        self.tally.close_figures()
        return has_verdict

    def pollers(self):
        screen = self.ask("pollers")
        if not screen.has_verdict and "CLIENT KILL TYPE pubsub" in screen.text:
            self.record(reconnects_subscribers=True)
            screen = self.ask("pollers")
        if not screen.has_verdict:
            return False

        best = screen.choices[0]
        rival = min(screen.table.keys() - {best}, key=lambda row: screen.figure(row, "CPU time per request"))
        real = self.run_in_turns(self.server, {best: screen.directives, rival: [f"poller {rival}"]}, ROUNDS, 1)
        self.check_choice(f"CPU time of {best} and {rival}", real[best]["% of a core"], real[rival]["% of a core"], WORTH_A_CHANGE)

        rate = screen.metric("recorded requests per second")
        for row, figures in real.items():
            for column, label, factor in [
                ("CPU time per request", "% of a core", 1e4 / rate),
                ("share of a core", "% of a core", 1),
                ("median latency", "median ms", 1e3),
                ("system calls", "calls/s", 1 / rate),
            ]:
                self.check_figure(f"{row}, {column}", screen.figure(row, column), [factor * value for value in figures[label]])
        return True

    def persistence(self):
        screen = self.ask("persistence", f"period={PERIOD_SECONDS}")
        if not screen.has_verdict:
            return False

        configurations = {"rdb": [f"save {PERIOD_SECONDS} 1"], **{name: screen.directives_of(name) for name in screen.choices}}
        real = {}
        for name, lines in configurations.items():
            # Each runs alone, because a server would save during the turn of another.
            real |= self.run_in_turns(self.server, {name: lines}, 1, 2 * PERIOD_SECONDS + 1)

        columns = [("write latency", "write ms", 1e3), ("CPU time", "% of a core", 1), ("disk writes", "MB/min", 1)]
        for row, figures in real.items():
            for column, label, factor in columns:
                if row == "rdb" and screen.table[row][column] == "-" and "no verdict on snapshots" in screen.text:
                    continue
                self.check_figure(f"{row}, {column}", screen.figure(row, column), [factor * value for value in figures[label]])

        # A backend that may lose more must be cheaper in what the screen has named.
        for other, verb, column in re.findall(r"(?:use|keep) ([\w-]+)[^.]*\. That (raises|lowers) the (write latency|CPU time|disk writes)", screen.text):
            label = next(label for known, label, _ in columns if known == column)
            cheap, dear = (screen.choices[0], other) if verb == "raises" else (other, screen.choices[0])
            self.check_choice(f"{column} of {cheap} and {dear}", real[cheap][label], real[dear][label])
        return True

    def replication(self):
        screen = self.ask("replication", f"delay={DELAY_MS}")
        if not screen.has_verdict:
            return False

        quorum = ["replication-mode quorum", "replication-copies 3"]
        configurations = {"quorum": quorum, "lease": [*quorum, "quorum-lease-ms 500"]}
        configurations |= {name: screen.directives_of(name) for name in screen.choices}
        real = self.run_in_turns(lambda stack, lines: shard(stack, self.args.server, lines, DELAY_MS / 1e3), configurations, ROUNDS, 1)

        _durable, safe, fast = screen.choices
        rival = "lease" if safe == "quorum" else "quorum"
        self.check_choice(f"a user's wait with {safe} and {rival}", real[safe]["wait ms"], real[rival]["wait ms"], WORTH_A_CHANGE)
        self.check_choice(f"a user's wait with {fast} and {safe}", real[fast]["wait ms"], real[safe]["wait ms"])
        for row, figures in real.items():
            for column, label in [("write (ms)", "write ms"), ("read (ms)", "read ms"), ("average request (ms)", "mean ms")]:
                if screen.table[row].get(column, "-") != "-" and label in figures:
                    self.check_figure(f"{row}, {column}", screen.figure(row, column), figures[label])
        return True

    def eviction(self):
        screen = self.ask("eviction")
        if not screen.has_verdict:
            return False

        # Nobody has said that any key may be lost.
        with contextlib.ExitStack() as stack:
            server = self.server(stack, [line for line in screen.directives if line.startswith("maxmemory")])
            Application(stack, self.name, server).ask("100 0")
            server.ask("CONFIG SET maxmemory 1")
            server.ask("SET one more")
            self.check_choice("keys that a full server evicts with the advice", [server.info("evicted_keys")], [0])
        if self.name not in EVICTABLE:
            return True

        parameters = [f"evictable={EVICTABLE[self.name]}"]
        if "too short" in screen.text:
            self.record(seconds=8 * RECORDED_SECONDS)
            parameters.append("gets=200k")
        screen = self.ask("eviction", *parameters)
        self.check_cache(screen)
        return "too short" not in screen.text

    def check_cache(self, screen):
        def run(lines):
            """The misses and the lost keys with the memory of the table. The cache moves to the database that has a policy."""
            databases = [line.split()[1] for line in lines if line.startswith("maxmemory-policy-db")]
            with contextlib.ExitStack() as stack:
                server = self.server(stack, [*lines, f"maxmemory {screen.metric('maxmemory'):.0f}"])
                application = Application(stack, self.name, server, *databases)
                application.ask(f"{WARM_UP_USERS} 0")
                rounds = [application.ask(f"{4 * application.rate} 0") for _ in range(ROUNDS)]
                return [100 * one["misses"] / one["lookups"] for one in rounds], application.ask("lost")["lost"]

        def lines_of(row):
            policy, _, database = row.partition(" in database ")
            return ["maxmemory-policy noeviction", f"maxmemory-policy-db {database} {policy}"] if database else [f"maxmemory-policy {policy}"]

        safe = [row for row, cells in screen.table.items() if cells["other keys lost"] == cells["refused writes"] == "none"]
        [best] = [row for row in safe if lines_of(row) == screen.directives[1:]]
        rival = min(set(safe) - {best}, key=lambda row: screen.figure(row, "cache misses"))
        real = {best: run(screen.directives), **{row: run(lines_of(row)) for row in [rival, "allkeys-lru"]}}
        self.check_choice("sessions or revoked tokens lost with the advice", [real[best][1]], [0])
        self.check_choice(f"misses of {best} and {rival}", real[best][0], real[rival][0])
        for row, (misses, lost) in real.items():
            self.check_figure(f"{row}, cache misses", screen.figure(row, "cache misses"), misses)
            self.check_figure(f"{row}, keys lost", screen.figure(row, "other keys lost"), [lost])


class Figure:
    """What a screen has shown and what was real, in each attempt."""

    def __init__(self):
        self.shown, self.real = [], []

    def is_right(self):
        return sum(self.shown) <= ERROR_MAX * sum(self.real) and sum(self.real) <= ERROR_MAX * sum(self.shown)

    def __str__(self):
        return "; ".join(f"shown {shown:.3g}, real {real:.3g}" for shown, real in zip(self.shown, self.real))


class Tally:
    def __init__(self):
        self.results = {"recommendations": [], "figures": [], "columns": [], "verdicts": []}
        self.open_figures = defaultdict(Figure)
        self.errors_by_column = defaultdict(list)

    def add_figure(self, what, shown, real):
        self.open_figures[what].shown.append(shown)
        self.open_figures[what].real.append(real)

    def close_figures(self):
        for what, figure in self.open_figures.items():
            self.note("figures", figure.is_right(), f"{what}: {figure}")
            if sum(figure.shown) and sum(figure.real):
                self.errors_by_column[what.split(", ")[-1]].append(sum(figure.shown) / sum(figure.real))
        self.open_figures.clear()

    def note(self, kind, is_right, text):
        self.results[kind].append((is_right, text))
        print("ok   " if is_right else "WRONG", text, flush=True)

    def finish(self):
        print()
        for column, errors in self.errors_by_column.items():
            bias = statistics.geometric_mean(errors)
            self.note("columns", 1 / BIAS_MAX <= bias <= BIAS_MAX, f"{column}: shown {bias:.2f} times as high as real")

        shares = {}
        for kind, results in self.results.items():
            wrong = [text for is_right, text in results if not is_right]
            shares[kind] = 1 - len(wrong) / max(1, len(results))
            print(f"{kind}: {len(results) - len(wrong)} of {len(results)}", *wrong, sep="\n    ")
        sys.exit(shares.pop("verdicts") < VERDICTS_MIN or min(shares.values()) < 1)


def main():
    commands = ["pollers", "persistence", "eviction", "replication"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bench", type=lambda path: Path(path).resolve())
    parser.add_argument("server", type=lambda path: Path(path).resolve())
    parser.add_argument("--recorded", help="the server to record, if it is another one, such as Redis")
    parser.add_argument("--applications", nargs="+", choices=APPLICATIONS, default=list(APPLICATIONS))
    parser.add_argument("--commands", nargs="+", choices=commands, default=commands)
    parser.add_argument("--keep", type=Path, help="a folder for the recordings and the reports")
    args = parser.parse_args()

    tally = Tally()
    with tempfile.TemporaryDirectory() as scratch:
        for name in args.applications:
            folder = (args.keep or Path(scratch)).resolve() / name
            folder.mkdir(parents=True, exist_ok=True)
            comparison = Comparison(args, name, folder, tally)
            comparison.record()
            for command in args.commands:
                tally.note("verdicts", comparison.judge(command), f"{name} has a verdict on {command}")
    tally.finish()


if __name__ == "__main__":
    main()
