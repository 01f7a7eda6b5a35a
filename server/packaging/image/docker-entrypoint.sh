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

case ${1:-} in
--check-* | --help | --version) ;;
# This may fail, for example on a read-only volume. The server says so if it needs to write there.
*) [ -n "${SKIP_FIX_PERMS:-}" ] || find /data ! -user redis -execdir chown --no-dereference redis:redis {} + || true ;;
esac
exec $as_redis "$program" "$@"
