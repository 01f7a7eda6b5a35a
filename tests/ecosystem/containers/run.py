"""Builds the image from the Dockerfile, and tests it on Docker and Kubernetes.

Other options go to pytest: `-k compose` selects tests by name.
"""

import argparse
import os
import subprocess
import sys
import time
from pathlib import Path

from support import HERE, IMAGE, LAB, PEER_IMAGE, ROOT, run

LOCAL_BASES = {"BASE": "localhost/debian:12", "RUST": "localhost/rust:bookworm"}


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--image", help="test this image, which the engine or cluster must have, instead of building one")
    parser.add_argument("--existing", choices=["docker", "kubernetes"], help="use the current engine or cluster, and start no lab")
    parser.add_argument("--lab", type=Path, default=ROOT / "target/clients/lab", help="the folder of the lab")
    parser.add_argument("--keep", action="store_true", help="leave the lab running, for the next run or for a look inside")

    options, for_pytest = parser.parse_known_args()
    if options.existing == "kubernetes" and not options.image:
        parser.error("an existing cluster needs an --image that it can pull")
    return options, for_pytest


def build(enter: list[str], name: str, context: Path, bases: dict[str, str]) -> None:
    arguments = [f"--build-arg={argument}={image}" for argument, image in bases.items()]
    start = time.monotonic()
    subprocess.check_call([*enter, "docker", "build", "--tag", name, *arguments, context])
    print(f"built {name} in {time.monotonic() - start:.0f} s", flush=True)


def build_and_test(options: argparse.Namespace, for_pytest: list[str], enter: list[str], bases: dict[str, str]) -> int:
    """`enter` is the beginning of each command line that needs the engine or the cluster. `bases` replace the public images."""
    if options.existing != "kubernetes":
        build(enter, PEER_IMAGE, HERE / "peer", bases)
    if not options.image:
        build(enter, IMAGE, ROOT, bases)
    return subprocess.call(
        [*enter, sys.executable, "-B", "-m", "pytest", f"--image={options.image or IMAGE}", *for_pytest], cwd=HERE
    )


def main() -> int:
    options, for_pytest = parse_arguments()
    if options.existing:
        return build_and_test(options, [f"--existing={options.existing}", *for_pytest], enter=[], bases={})

    os.environ["LAB"] = str(options.lab.resolve())
    run(LAB, "install")
    try:
        run(LAB, "up")
        run(HERE / "lab/base-images", LOCAL_BASES["BASE"], LOCAL_BASES["RUST"])
        return build_and_test(options, for_pytest, enter=[str(LAB), "run"], bases=LOCAL_BASES)
    finally:
        if not options.keep:
            run(LAB, "down")


if __name__ == "__main__":
    sys.exit(main())
