"""The fixtures that say where the tests run. `run.py` passes the options."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from compose import Project
from support import IMAGE, LAB, run


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--image", default=IMAGE)
    parser.addoption("--existing", choices=["docker", "kubernetes"])


@pytest.fixture(scope="session")
def image(pytestconfig: pytest.Config) -> str:
    """The name of the image under test, with its tag."""
    return str(pytestconfig.getoption("image"))


@pytest.fixture
def project(pytestconfig: pytest.Config, tmp_path: Path, image: str) -> Iterator[Project]:
    """An empty Compose project, for tests on Docker."""
    if pytestconfig.getoption("existing") == "kubernetes":
        pytest.skip("this run has no Docker engine")

    project = Project(tmp_path, image)
    yield project
    project.remove()


@pytest.fixture(scope="session")
def kubernetes(pytestconfig: pytest.Config, image: str) -> None:
    """For tests that use `kubectl` and `helm`. The lab starts its node for the first of them."""
    existing = pytestconfig.getoption("existing")
    if existing == "docker":
        pytest.skip("this run has no Kubernetes cluster")
    if existing is None:
        run(LAB, "kubernetes", image)
