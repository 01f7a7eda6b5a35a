"""Runs the tests of public projects with fakeredis and with Dovetail's stand-in, and fails unless the results are equal.

`cargo x fakeredis-projects` runs this with the packages of requirements.txt. The argument is a folder for downloads and logs.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

# The only difference between the two runs: a new conftest.py in the top folder.
CONFTEST = """\
import dovetail_db.fakeredis

dovetail_db.fakeredis.install()
"""

# Each project, with the arguments of pytest that select its tests with fakeredis. requirements.txt has the versions.
PROJECTS = {
    # That test allows 0.2 seconds of real time, so it fails on a busy machine, also with fakeredis.
    "celery-redbeat": "tests -k 'not test_due_next_just_ran'",
    "django-tasks-rq": "tests/tests.py --ds tests.settings",
    "hishel": "tests/_core/_sync/test_redis_storage.py tests/_core/_async/test_redis_storage.py tests/test_sync_httpx.py "
    "tests/test_async_httpx.py tests/test_sync_httpx2.py tests/test_async_httpx2.py -k redis",
    "opentelemetry-instrumentation-redis": "tests",
    # Its tests for clusters use no fakeredis and disturb the others. Those for arq import a module that fakeredis no longer has.
    "sentry-sdk": "tests/integrations/redis tests/integrations/rq --ignore-glob=*/cluster* -o addopts=",
}


def download(name, folder):
    """Returns the path of the project's source distribution."""
    lines = Path(__file__).with_name("requirements.txt").read_text().splitlines()
    (pinned,) = (line for line in lines if line.startswith(f"{name}=="))
    downloads = folder / pinned
    if not list(downloads.glob("*.tar.gz")):
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", name]
        subprocess.run([*pip, "--dest", downloads, pinned], check=True)
    (archive,) = downloads.glob("*.tar.gz")
    return archive


def run_tests(name, server, folder):
    """Runs the tests in a fresh copy of the project, and returns the outcome of each."""
    copy = folder / f"{name}-{server}"
    shutil.rmtree(copy, ignore_errors=True)
    copy.mkdir(parents=True)
    subprocess.run(["tar", "-xf", download(name, folder), "--strip-components=1", "-C", copy], check=True)
    if (missing_files := Path(__file__).with_name(name)).is_dir():
        shutil.copytree(missing_files, copy, dirs_exist_ok=True)
    if server == "dovetail":
        with open(copy / "conftest.py", "x") as conftest:
            conftest.write(CONFTEST)

    pytest = [sys.executable, "-m", "pytest", "--junitxml=results.xml", *shlex.split(PROJECTS[name])]
    with open(copy / "log.txt", "w") as log:
        subprocess.run(pytest, cwd=copy, stdout=log, stderr=log, timeout=3600)

    cases = ElementTree.parse(copy / "results.xml").iter("testcase")
    return {f"{case.get('classname')}::{case.get('name')}": outcome(case) for case in cases}


def outcome(case):
    kinds = {child.tag for child in case}
    if kinds & {"failure", "error"}:
        return "failed"
    return "skipped" if "skipped" in kinds else "passed"


def compare(name, folder):
    """Prints the counts and the differences, and returns whether the project passes."""
    expected = run_tests(name, "fakeredis", folder)
    found = run_tests(name, "dovetail", folder)
    print(f"{name}: {dict(Counter(expected.values()))} with fakeredis, {dict(Counter(found.values()))} with Dovetail")

    different = [test for test in sorted({*expected, *found}) if expected.get(test) != found.get(test)]
    for test in different:
        print(f"  {test}: {expected.get(test)} with fakeredis, {found.get(test)} with Dovetail")
    return "passed" in expected.values() and not different


def main():
    folder = Path(os.path.abspath(sys.argv[1]))
    failed = [name for name in sys.argv[2:] or PROJECTS if not compare(name, folder)]
    if failed:
        sys.exit(f"the results of {', '.join(failed)} differ: see log.txt in the folders of {folder}")


if __name__ == "__main__":
    main()
