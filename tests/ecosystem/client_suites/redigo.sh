# Runs the tests of Go's redigo and of its cluster client redisc. Most of them start their own servers.

. "$(dirname "$0")/lib.sh"

# The first entry of GOPATH hides the older redigo that Debian installs with redisc.
debian=/usr/share/gocode
own=$TMPDIR/go/src/github.com
export GOPATH=$TMPDIR/go:$debian GO111MODULE=off
mkdir -p "$own/gomodule" "$own/mna"
mv redigo-*/ "$own/gomodule/redigo"
cp -rL "$debian/src/github.com/mna/redisc" "$own/mna"

# One test covers most commands. As an expected failure, for this message of Redis 5, it would check none of them.
sed -i 's/ERR Client sent AUTH, but no password is set/without any password configured/' "$own/mna/redisc/cluster_test.go"

package() {
    group "$(basename "$1")" go test -vet=off -count=1 -v "github.com/$1"
}

package gomodule/redigo/redis
package mna/redisc

server 6379
package gomodule/redigo/redisx
