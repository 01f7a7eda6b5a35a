"""The Python examples in the documentation pass as they are printed."""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]


def test_the_examples_pass(tmp_path):
    pages = [(ROOT / page).read_text() for page in ["docs/testing/README.md", "server/python/README.md"]]
    examples = re.findall(r"```python\n(.*?)```", "".join(pages), re.DOTALL)
    for number, example in enumerate(examples):
        (tmp_path / f"test_example_{number}.py").write_text(example)

    subprocess.run([sys.executable, "-m", "pytest", "--strict-markers"], cwd=tmp_path, check=True)
