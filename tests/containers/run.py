"""Builds the image from programs that are already compiled, and tests it on Docker and Kubernetes.

Other options go to pytest: `-k compose` selects tests by name.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from support import HERE, IMAGE, LAB, PACKAGING, PEER_IMAGE, ROOT, run


def parse_arguments() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--programs", type=Path, help="build the image from dovetail-server and dovetail-check in this folder")
    parser.add_argument("--image", default=IMAGE, help="the image's name; without --programs, the engine or cluster must have it")
    parser.add_argument("--base", help="the base image; by default, debootstrap makes one")
    parser.add_argument("--existing", choices=["docker", "kubernetes"], help="use the current engine or cluster, and start no lab")
    parser.add_argument("--lab", type=Path, default=ROOT / "target/clients/lab", help="the folder of the lab")
    parser.add_argument("--keep", action="store_true", help="leave the lab running, for the next run or for a look inside")

    options, for_pytest = parser.parse_known_args()
    if options.existing == "kubernetes" and options.programs:
        parser.error("an existing cluster needs an --image that it can pull, instead of --programs")
    return options, for_pytest


def build(name: str, recipe: Path, context: Path, base: str, enter: list[str]) -> None:
    """Builds an image outside the lab, where Debian's packages can be reached, and gives it to Docker."""
    print(f"building {name}", flush=True)
    options = ["--layers", "--format=docker", "--isolation=chroot", f"--build-arg=BASE={base}"]
    with tempfile.TemporaryDirectory() as folder:
        identity, archive = Path(folder, "id"), Path(folder, "image.tar")
        run("buildah", "build", *options, "--tag", name, "--iidfile", identity, "--file", recipe / "Containerfile", context)
        # Another run may have taken the name by now.
        run("buildah", "push", identity.read_text().removeprefix("sha256:"), f"docker-archive:{archive}:{name}")
        run(*enter, "docker", "load", "--input", archive)


def build_images(options: argparse.Namespace, enter: list[str]) -> None:
    base = options.base or run(PACKAGING / "image/build-base")
    build(PEER_IMAGE, HERE / "peer", HERE / "peer", base, enter)

    if options.programs:
        architecture = run("buildah", "info", "--format", "{{.host.arch}}")
        with tempfile.TemporaryDirectory() as context:
            run(PACKAGING / "image/build-root", options.programs, Path(context, architecture))
            build(options.image, PACKAGING / "image", Path(context), base, enter)


def build_and_test(options: argparse.Namespace, for_pytest: list[str], enter: list[str]) -> int:
    """`enter` is the beginning of each command line that needs the engine or the cluster."""
    if options.existing != "kubernetes":
        build_images(options, enter)
    return subprocess.call([*enter, sys.executable, "-B", "-m", "pytest", f"--image={options.image}", *for_pytest], cwd=HERE)


def main() -> int:
    options, for_pytest = parse_arguments()
    if options.existing:
        return build_and_test(options, [f"--existing={options.existing}", *for_pytest], enter=[])

    os.environ["LAB"] = str(options.lab.resolve())
    run(LAB, "install")
    try:
        run(LAB, "up")
        return build_and_test(options, for_pytest, enter=[str(LAB), "run"])
    finally:
        if not options.keep:
            run(LAB, "down")


if __name__ == "__main__":
    sys.exit(main())
