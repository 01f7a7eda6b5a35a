#!/usr/bin/env bash
# SeaweedFS 4.18 and rclone 1.73.3 (from conda-forge).
#
# Two independent `weed server` processes run on one machine, each with its own address and its own directory, and with the
# same port numbers. Both start without an error. But the parts of a server talk through unix sockets whose names contain
# only the port, so the second server replaces the sockets of the first, and the first then uses parts of the second.
#
# Seen: a bucket that is created through the first server is listed by the second one.
# Expected by most: servers with different addresses and directories have nothing to do with each other.
set -euo pipefail
dir=$(mktemp -d)
servers=
trap '[[ -z $servers ]] || kill -KILL $servers 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"

micromamba create -q -y -p "$dir/programs" -c conda-forge seaweedfs=4.18 rclone=1.73.3 >/dev/null
PATH=$dir/programs/bin:$PATH
export RCLONE_CONFIG=$dir/rclone.conf

echo '{"identities": [{"name": "a", "actions": ["Admin"], "credentials": [{"accessKey": "a", "secretKey": "b"}]}]}' >users.json
for n in 1 2; do
  mkdir $n
  weed server -dir=$n -ip=127.0.0.$n -ip.bind=127.0.0.$n -master.peers=none -master.port=21885 -volume.port=21886 \
    -filer.port=21887 -s3 -s3.port=21888 -s3.config=users.json -s3.port.iceberg=0 \
    -filer.localSocket=$n/filer.sock -s3.localSocket=$n/s3.sock >$n.log 2>&1 &
  servers="$servers $!"
  until (: </dev/tcp/127.0.0.$n/21888) 2>/dev/null; do kill -0 $!; sleep 0.2; done
  printf '%s\n' "[server$n]" 'type = s3' 'provider = SeaweedFS' "endpoint = http://127.0.0.$n:21888" \
    'access_key_id = a' 'secret_access_key = b' >>"$RCLONE_CONFIG"
done

rclone mkdir server1:first
listed=$(rclone lsf server2:)
echo "the second server lists: $listed"
[[ $listed == first/ ]]
