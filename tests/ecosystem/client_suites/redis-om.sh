# Runs the tests of Redis OM for Python. Its source distribution has only those of the synchronous API.

# shellcheck shell=bash source=tests/ecosystem/client_suites/lib.sh
. "$(dirname "$0")/lib.sh"
cd redis_om-*/

export PYTHONPATH=$INSTALLED/module-clients/frameworks
export REDIS_OM_URL='redis://localhost:6380?decode_responses=True'

# The tests import a file from the folder of the asynchronous tests, and have a copy of it.
ln -s tests_sync tests

server 6380
pytest_group sync tests_sync
