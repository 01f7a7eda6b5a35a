# Runs the programs of docs/operations/failover-clients.md against a shard whose primary keeps failing, and counts what
# the libraries in docs/retries.md apply.

. "$(dirname "$0")/lib.sh"

suite=$(dirname "$0")/failover
export LIBRARIES=$INSTALLED/failover
if [[ ! -d $LIBRARIES/go-cache ]]; then
    echo 'the libraries for Java and Go are missing: `cargo x setup --clients` installs them'
    exit 1
fi

RUBYLIB=$(printf '%s:' "$TMPDIR"/redis-*/lib)
export RUBYLIB PYTHONPATH=$INSTALLED/python PYTHONDONTWRITEBYTECODE=1 NODE_PATH=$INSTALLED/node/node_modules
export GOMODCACHE=$LIBRARIES/go-modules GOCACHE=$LIBRARIES/go-cache GOPROXY=off CGO_ENABLED=0
mkdir -p php/vendor
echo "<?php require '$(echo "$TMPDIR"/php-nrk-predis-*)/autoload.php';" >php/vendor/autoload.php

# The rules of a partition must come before the one that delivers to local addresses.
ip rule add pref 2 lookup local
ip rule del pref 0

for scenario in ${DOVETAIL_SCENARIOS:-counts defaults loading cut-off discovery-port frozen-host restart-all password}; do
    if [[ $scenario == counts ]]; then
        group counts python3 -u "$suite/counts.py"
    else
        group "$scenario" python3 -u "$suite/run.py" "$scenario"
    fi
done
