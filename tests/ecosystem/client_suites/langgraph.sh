# Runs LangGraph's conformance suite for checkpointers on its checkpointer for Redis, whose own tests are in no package.

# shellcheck shell=bash source=tests/ecosystem/client_suites/lib.sh
. "$(dirname "$0")/lib.sh"

export PYTHONPATH=$INSTALLED/module-clients/frameworks

server 6379
group conformance python3 -u "$(dirname "$0")/langgraph_conformance.py" redis://localhost:6379
