# Runs the programs in docs/operations/failover-clients.md against a shard whose primary keeps failing.

. "$(dirname "$0")/lib.sh"

RUBYLIB=$(printf '%s:' "$TMPDIR"/redis-*/lib)
export RUBYLIB PYTHONPATH=$INSTALLED/python NODE_PATH=$INSTALLED/node/node_modules
export GOPATH=/usr/share/gocode GO111MODULE=off
mkdir vendor
echo "<?php require '$(echo "$TMPDIR"/php-nrk-predis-*)/autoload.php';" >vendor/autoload.php

for scenario in defaults discovery-port frozen-host; do
    group "$scenario" python3 -u "$(dirname "$0")/failover.py" "$scenario"
done
