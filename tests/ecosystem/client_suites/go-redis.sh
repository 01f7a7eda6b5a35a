# Runs the tests of go-redis for search, JSON, time series, sketches and vector sets.

# shellcheck shell=bash source=tests/ecosystem/client_suites/lib.sh
. "$(dirname "$0")/lib.sh"

# Without RE_CLUSTER, the suite first asks for a ring, sentinels and a cluster, which these tests do not use.
export RE_CLUSTER=true REDIS_VERSION=8.8

server 6379
junit_group modules "$INSTALLED/module-clients/go-redis/tests" -test.run=TestGinkgoSuite \
    -ginkgo.focus-file='/(search|json|timeseries|probabilistic|vectorset)[a-z_]*_test.go' \
    -ginkgo.seed=1 -ginkgo.no-color -ginkgo.junit-report="$REPORT"
