"""Reads the programs that the guide for clients prints."""

import re
from pathlib import Path

GUIDE = Path(__file__).resolve().parents[4] / "docs/operations/failover-clients.md"

# For each language of the guide but Java: the name of the file, and the command that runs it.
LANGUAGES = {
    "python": ("example.py", ["python3", "-u"]),
    "js": ("example.js", ["node"]),
    "php": ("example.php", ["php", "-d", "include_path=php"]),
    "ruby": ("example.rb", ["ruby", "-W0"]),
    "perl": ("example.pl", ["perl"]),
    "go": ("example.go", None),
    "yaml": ("application.yaml", None),
    "haproxy": ("haproxy.cfg", ["haproxy", "-db", "-f"]),
}


def file_name(language, source):
    if language == "java":
        return re.search(r"public class (\w+)", source)[1] + ".java"
    return LANGUAGES[language][0]


def sections():
    """The name of each section in the guide that has a program, and its blocks by the names of their files."""
    for section in GUIDE.read_text().split("\n## ")[1:]:
        name = section.split("\n")[0].lower().replace(" ", "-")
        blocks = re.findall(r"(?ms)^```(\w+)\n(.*?)^```$", section)
        if blocks:
            yield name, {file_name(language, source): source for language, source in blocks}
