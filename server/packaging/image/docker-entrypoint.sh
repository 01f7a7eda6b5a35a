#!/bin/sh
# The entry point of the image. All names of the server on the path are links to this script, so that the server also gives
# up root when a shell or `--entrypoint` starts it.
set -eu

case $0 in
*-server) program=/usr/bin/dovetail-server ;;
*-sentinel) program=/usr/bin/dovetail-sentinel ;;
*)
	case ${1:-} in
	'' | -* | *.conf) program=/usr/bin/dovetail-server ;;
	*) exec "$@" ;;
	esac
	;;
esac

# Data files are private, unless the caller has chosen a mask.
[ "$(umask)" != 0022 ] || umask 0077

if [ "$(id -u)" != 0 ] || [ -n "${SKIP_DROP_PRIVS:-}" ]; then
	exec "$program" "$@"
fi

as_redis='setpriv --reuid redis --regid redis --clear-groups --no-new-privs'
if ! $as_redis true; then
	echo 'The server does not run as root. Start the container with --user 999:999, or with the capabilities SETUID and SETGID.' >&2
	exit 1
fi

# A sentinel must write its file. The owner stays, so that whoever has made the file can write it again.
share_sentinel_file() {
	[ "${1:-}" != --sentinel ] || shift
	if [ -f "${1:-}" ] && [ ! -L "$1" ] && ! $as_redis test -w "$1"; then
		chgrp redis "$1" && chmod g+rw "$1"
	fi
}

fix_permissions() {
	find /data ! -user redis -execdir chown --no-dereference redis:redis {} +
	# Another working directory may be a new volume. If it has files, they need not be the server's.
	find . -maxdepth 0 -empty ! -user redis -exec chown redis:redis {} +
	# `logfile /dev/stdout` opens the pipe again, which only its owner may do.
	for stream in /dev/stdout /dev/stderr; do
		[ ! -p $stream ] || chown redis $stream
	done

	case "$program $* " in
	'/usr/bin/dovetail-sentinel '* | *' --sentinel '*) share_sentinel_file "$@" ;;
	esac
}

case ${1:-} in
--check-* | --help | --version) ;;
# This may fail, for example on a read-only volume. The server says so if it needs to write there.
*) [ -n "${SKIP_FIX_PERMS:-}" ] || fix_permissions "$@" || true ;;
esac
exec $as_redis "$program" "$@"
