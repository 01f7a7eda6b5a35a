# Runs the tests of redis-py for search, JSON, time series, sketches and vector sets.

# shellcheck shell=bash source=tests/ecosystem/client_suites/lib.sh
. "$(dirname "$0")/lib.sh"
cd redis-*/

export PYTHONPATH=$INSTALLED/module-clients/redis-py

# A busy machine cannot promise that a search takes less than 10 ms, or that a timestamp is less than a second old.
sed -i -E 's/timeout=(10|1000),/timeout=60_000,/' tests/{,test_asyncio/}test_search.py
sed -i '/abs(time.time() - /s/< 1.0$/< 60/' tests/{,test_asyncio/}test_timeseries.py

# Each test gets the same random vectors in every run.
cat >>tests/conftest.py <<'END'

@pytest.fixture(autouse=True)
def fixed_seeds():
    import numpy
    numpy.random.seed(1)
    random.seed(1)
END

left_out=(
    # It needs a search that takes longer than 1 ms.
    test_hybrid_search_query_with_timeout
    # It searches against deadlines of its own.
    test_expire_while_search
    # Each asynchronous test runs again with a pool, and sends the same commands.
    '[single'
)
options=(--redis-mod-url redis://localhost:6379 -k "$(printf 'not %s and ' "${left_out[@]}") test")

server 6379
# The first Chinese index unpacks the dictionary, which takes longer than redis-py's timeout on a busy machine.
redis-cli FT.CREATE first LANGUAGE chinese SCHEMA text TEXT
redis-cli FLUSHALL

pytest_group resp2 "${options[@]}" --protocol 2 tests/test_{search,json,timeseries,bloom,vsets}.py
pytest_group resp3 "${options[@]}" tests/{,test_asyncio/}test_{search,json,timeseries,bloom,vsets}.py
