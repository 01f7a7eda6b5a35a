"""Compiles programs in Java and Go against the libraries of `cargo x setup --clients`, and returns their commands."""

import os
import subprocess
from pathlib import Path

LIBRARIES = Path(os.environ["LIBRARIES"])

# Several JVMs share a small machine with the shard, whose members must not miss their heartbeats.
THRIFTY_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m"]


def java(library, sources, main_class, folder):
    """`folder` gets the classes. The program also finds its configuration there."""
    class_path = ["-cp", f"{folder}:{LIBRARIES / library}/jars/*"]
    options = [f"-J{option}" for option in THRIFTY_JVM]
    subprocess.run(["javac", *options, *class_path, "-proc:none", "-d", folder, *sources], check=True)
    return ["java", *THRIFTY_JVM, *class_path, main_class]


def go(source, folder):
    """The versions come from the `go.mod` beside this file."""
    subprocess.run(["go", "build", "-o", folder / "program", source], cwd=Path(__file__).parent, check=True)
    return [folder / "program"]
