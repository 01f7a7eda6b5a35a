"""The fixtures that say where the tests run. `run.py` passes the options."""

import pytest
from support import IMAGE, LAB, run


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--image", default=IMAGE)
    parser.addoption("--existing", choices=["docker", "kubernetes"])


@pytest.fixture(scope="session")
def image(pytestconfig: pytest.Config) -> str:
    """The name of the image under test, with its tag."""
    return str(pytestconfig.getoption("image"))


@pytest.fixture(scope="session")
def docker(pytestconfig: pytest.Config) -> None:
    """For tests that use `docker`."""
    if pytestconfig.getoption("existing") == "kubernetes":
        pytest.skip("this run has no Docker engine")


@pytest.fixture(scope="session")
def kubernetes(pytestconfig: pytest.Config, image: str) -> None:
    """For tests that use `kubectl` and `helm`. The lab starts its node for the first of them."""
    existing = pytestconfig.getoption("existing")
    if existing == "docker":
        pytest.skip("this run has no Kubernetes cluster")
    if existing is None:
        run(LAB, "kubernetes", image)
