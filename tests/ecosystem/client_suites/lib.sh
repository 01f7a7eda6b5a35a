# Functions for the scripts that run the test suites of client libraries.
#
# `cargo x client-suites` starts each script in its own network and PID namespaces, so the suites can use their fixed
# ports and no server outlives them. It sets these variables:
#
#   PATH     finds the server under test as `redis-server`, Redis 8.8's `redis-cli`, and the client's `languages`
#   TMPDIR   the working directory, in which the archives of the client have just been unpacked
#   LOGS     the folder for the servers' logs
#   INSTALLED  the folder into which `cargo x setup` installs redis-py, ioredis and node-redis

set -euo pipefail
ip link set lo up

# group NAME COMMAND...: runs some tests, between the two lines that `cargo x` looks for.
group() {
    local status=0
    printf '\ngroup: %s\n' "$1"
    timeout 15m "${@:2}" || status=$?
    printf '\nexit status: %s\n' "$status"
}

# junit_group NAME COMMAND...: the same, for a command that writes a JUnit report to $REPORT.
export REPORT=$TMPDIR/report.xml
junit_group() {
    group "$1" python3 "$(dirname "$0")/junit.py" "${@:2}"
}

# pytest_group NAME ARGUMENT...
pytest_group() {
    junit_group "$1" python3 -m pytest --quiet --tb=short --junitxml="$REPORT" \
        --override-ini=addopts= --override-ini=log_cli=false --override-ini=filterwarnings=ignore "${@:2}"
}

# await PORT PATTERN COMMAND...: repeats a command until its reply matches the pattern.
await() {
    local deadline=$((SECONDS + 120))
    until [[ $(redis-cli -p "$1" "${@:3}" 2>&1) == *$2* ]]; do
        if ((SECONDS > deadline)); then
            echo "port $1 does not answer \"${*:3}\" with \"$2\""
            exit 1
        fi
        sleep 0.1
    done
}

# server PORT [OPTION...]
server() {
    mkdir "$TMPDIR/$1"
    redis-server --port "$1" --dir "$TMPDIR/$1" --save "" --enable-debug-command yes "${@:2}" &>"$LOGS/$1.log" &
    await "$1" PONG ping
}

# sentinel PORT PRIMARY_NAME PRIMARY_PORT QUORUM
sentinel() {
    echo "sentinel monitor $2 127.0.0.1 $3 $4" >"$TMPDIR/$1.conf"
    redis-server "$TMPDIR/$1.conf" --sentinel --port "$1" &>"$LOGS/$1.log" &
    await "$1" PONG ping
}
