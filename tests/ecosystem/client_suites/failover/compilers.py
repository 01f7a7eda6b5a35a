"""Compiles programs in Java and Go against the libraries of `cargo x setup --clients`, and returns their commands.

A program that is already in its folder is not compiled again.
"""

import os
import subprocess
from pathlib import Path

LIBRARIES = Path(os.environ["LIBRARIES"])

# Several JVMs share a small machine with the shard, whose members must not miss their heartbeats.
# The file for `PerfData` is named after the PID, which another namespace may have too. The JVM then warns on its standard output.
THRIFTY_JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx128m", "-XX:-UsePerfData"]


def java(library, sources, main_class, folder):
    """`folder` gets the classes. The program also finds its configuration there."""
    class_path = ["-cp", f"{folder}:{LIBRARIES / library}/jars/*"]
    options = [f"-J{option}" for option in THRIFTY_JVM]
    if not any(folder.rglob("*.class")):
        subprocess.run(["javac", *options, *class_path, "-proc:none", "-d", folder, *sources], check=True)
    return ["java", *THRIFTY_JVM, *class_path, main_class]


def go(source, folder):
    """The versions come from the `go.mod` beside this file."""
    program = folder / "program"
    if not program.exists():
        subprocess.run(["go", "build", "-o", program, source], cwd=Path(__file__).parent, check=True)
    return [program]
