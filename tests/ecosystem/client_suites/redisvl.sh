# Runs the integration tests of RedisVL.

# shellcheck shell=bash source=tests/ecosystem/client_suites/lib.sh
. "$(dirname "$0")/lib.sh"
cd redisvl-*/

export PYTHONPATH=$INSTALLED/module-clients/frameworks

# The fixtures would start Redis with Docker. These later definitions replace them.
sed -i '/^from testcontainers/d' tests/conftest.py
cat >>tests/conftest.py <<'END'

@pytest.fixture(scope="session")
def redis_container():
    return None

@pytest.fixture(scope="session")
def redis_url():
    return "redis://localhost:6379"
END

left_out=(
    # These download models, call the services of other companies, or start a cluster with Docker.
    -m 'not requires_hf and not requires_api_keys and not requires_cluster'
    --ignore-glob='*vectorizer*' --ignore-glob='*reranker*' --ignore-glob='*langcache*'
    --deselect=tests/integration/test_key_separator_handling.py::Test{KeySeparatorHandling::test_semantic_router,SemanticRouter}
    --deselect=tests/integration/test_message_history.py::test_{bad_dtype_connecting,passes_through_dtype,deprecated_dtype}
    --deselect=tests/integration/test_role_filter_get_recent.py::TestSemanticMessageHistoryRoleFilter
    # These test an MCP server, which needs a web framework, and sends the same commands as the other tests.
    --ignore=tests/integration/test_mcp
    # This one connects to another host.
    -k 'not test_unknown_redis'
)

server 6379
pytest_group tests "${left_out[@]}" tests/integration
