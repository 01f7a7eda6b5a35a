#!/usr/bin/env bash
# SeaweedFS 4.18 and rclone 1.73.3 (from conda-forge).
#
# S3 has no folders: a prefix is listed only while an object has it. The S3 service of SeaweedFS stores objects in real
# folders, and keeps listing a folder after its last object has been deleted. After a successful `rclone purge` of the newest
# backup, a script that takes the last name from `rclone lsf` therefore picks a backup that does not exist, and
# `rclone copy` of that backup succeeds without restoring anything.
#
# Seen: right after the purge, the bucket has one object, monday/data, but
#   rclone lsf prints monday/ and tuesday/
#   rclone copy of tuesday ends with status 0 and copies no file
# Expected by most: only monday/ is listed.
set -euo pipefail
dir=$(mktemp -d)
server=
trap '[[ -z $server ]] || kill -KILL "$server" 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"

micromamba create -q -y -p "$dir/programs" -c conda-forge seaweedfs=4.18 rclone=1.73.3 >/dev/null
PATH=$dir/programs/bin:$PATH

echo '{"identities": [{"name": "a", "actions": ["Admin"], "credentials": [{"accessKey": "a", "secretKey": "b"}]}]}' >users.json
weed server -dir=. -ip=127.0.0.1 -master.peers=none -master.volumeSizeLimitMB=64 -master.port=21881 -volume.port=21882 \
  -filer.port=21883 -s3 -s3.port=21884 -s3.config=users.json -s3.port.iceberg=0 \
  -filer.localSocket=filer.sock -s3.localSocket=s3.sock >log 2>&1 &
server=$!
until (: </dev/tcp/127.0.0.1/21884) 2>/dev/null; do kill -0 "$server"; sleep 0.2; done

export RCLONE_CONFIG=$dir/rclone.conf
printf '%s\n' '[s3]' 'type = s3' 'provider = SeaweedFS' 'endpoint = http://127.0.0.1:21884' \
  'access_key_id = a' 'secret_access_key = b' >"$RCLONE_CONFIG"
mkdir backup restored
echo hello >backup/data
rclone mkdir s3:backups
rclone copy backup s3:backups/monday
rclone copy backup s3:backups/tuesday
rclone purge s3:backups/tuesday

objects=$(rclone lsf -R --files-only s3:backups | xargs)
folders=$(rclone lsf s3:backups | xargs)
rclone copy s3:backups/tuesday restored
echo "objects: $objects; folders: $folders; restored: $(ls restored | wc -l) files"
[[ $objects == monday/data && $folders == 'monday/ tuesday/' && -z $(ls restored) ]]
