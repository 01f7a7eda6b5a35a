# Runs workers of Celery, RQ and BullMQ against a group whose primary keeps failing.

. "$(dirname "$0")/lib.sh"

programs=$(dirname "$0")/workers
export PYTHONPATH=$programs:$INSTALLED/programs/python PYTHONDONTWRITEBYTECODE=1
export PATH=$INSTALLED/programs/python/interpreter/bin:$PATH NODE_PATH=$INSTALLED/programs/node/node_modules

# The rules of a partition must come before the one that delivers to local addresses.
ip rule add pref 2 lookup local
ip rule del pref 0

for fault in ${DOVETAIL_FAULTS:-partition crash planned_failover}; do
    mkdir "$TMPDIR/$fault" "$LOGS/$fault"
    cd "$TMPDIR/$fault"
    # The servers and workers end with their PID namespace.
    group "$fault" env LOGS="$LOGS/$fault" unshare --pid --fork --kill-child --mount-proc \
        python3 -u "$programs/run.py" "${DOVETAIL_GROUP:-members}" "$fault"
done
