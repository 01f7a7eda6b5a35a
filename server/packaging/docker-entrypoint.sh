#!/bin/bash
# The entry point of the image. All names of the server on the path are links to this script, so that the server also gives
# up root when a shell or `--entrypoint` starts it.
set -o errexit -o nounset -o noglob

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

is_start=true
case ${1:-} in
--check-* | --list-files | --help | -h | --version | -v) is_start=false ;;
esac

# As in Valkey's image, these flags are split at spaces and come last. Only the dash for standard input stays behind them.
if $is_start; then
	# shellcheck disable=SC2206
	extra_flags=(${VALKEY_EXTRA_FLAGS:-})
	if (($# > 1)) && [ "${!#}" = - ]; then
		set -- "${@:1:$#-1}" "${extra_flags[@]}" -
	else
		set -- "$@" "${extra_flags[@]}"
	fi
fi

if [ "$(id -u)" != 0 ] || [ -n "${SKIP_DROP_PRIVS:-}" ]; then
	exec "$program" "$@"
fi

as_redis=(setpriv --reuid redis --regid redis --clear-groups --no-new-privs)
if ! "${as_redis[@]}" true 2>/dev/null; then
	! $is_start || echo 'The server stays root: the container lacks the capabilities SETUID and SETGID. Consider --user 999:999.' >&2
	exec "$program" "$@"
fi
$is_start || exec "${as_redis[@]}" "$program" "$@"

can() {
	"${as_redis[@]}" test "$@"
}

# A client may have rewritten the configuration, so it cannot make us change anything outside the data folder.
is_in_data_folder() {
	local path
	path=$(realpath --canonicalize-missing "$@")/
	[[ $path == /data/* || ($PWD != / && $path == "$PWD"/*) ]]
}

# Whether a folder has only the server's files, their temporary copies, and the folders that lead to them.
has_only_own_files() {
	local entry path
	while read -r -d '' entry; do
		[[ $entry != "$1"/.dovetail-*.lock ]] || continue
		for path in "${written[@]}" "${provided[@]}" "$1/lost+found"; do
			[[ $entry != "$path" && $entry != "$path".* && $path != "$entry"/* && $entry != "$1"/temp-* ]] || continue 2
		done
		return 1
	done < <(find "$1" -mindepth 1 -maxdepth 1 -print0)
}

# Adds an ACL entry for the server. That widens the mask, so the other entries are first reduced to their effective rights.
grant() {
	local folder=$1 rights=$2
	{
		getfacl --access --absolute-names "$folder" | sed --quiet --regexp-extended 's/[-rwx]{3}\s+#effective://p'
		echo "user:redis:$rights"
	} | setfacl --modify-file=- "$folder"
}

# Lets the server enter (x) or write to (w) a folder. If that has other files too, the rights of all other users stay as they are.
open_folder() {
	local folder=$1 right=$2
	[ -d "$folder" ] && is_in_data_folder "$folder" || return 0
	open_folder "$(dirname "$folder")" x
	! can "-$right" "$folder" || return 0

	if has_only_own_files "$folder"; then
		chown redis:redis "$folder"
	elif [[ $folder/ == /data/* ]]; then
		local rights=rx
		[ "$right" = x ] || rights=rwx
		if grant "$folder" $rights; then
			echo "$folder also has files that are not the server's. They stay as they are, and user 999 gets access to the folder." >&2
		else
			echo "$folder also has files that are not the server's. Give user 999 access to it, or use --user." >&2
		fi
	fi
}

give_own_files() {
	local written=() provided=() access path
	# The server reports a wrong configuration when it starts, and standard input is for that start only.
	while read -r access path; do
		if [ "$access" = write ]; then written+=("$path"); else provided+=("$path"); fi
	done < <("$program" --list-files "$@" </dev/null 2>/dev/null)

	for path in "${written[@]}"; do
		open_folder "$(dirname "$path")" w
		if [ -e "$path" ] && is_in_data_folder "$path" && is_in_data_folder "$path/.."; then
			find "$path" -depth ! -user redis -execdir chown --no-dereference redis:redis {} +
		fi
	done
	for path in "${provided[@]}"; do
		# A sentinel replaces its file, so that a crash cannot damage it.
		if $is_sentinel && [ "$path" -ef "$config_file" ]; then
			open_folder "$(dirname "$path")" w
		fi
		open_folder "$(dirname "$path")" x
		if [ -f "$path" ] && is_in_data_folder "$path" && ! can -r "$path"; then
			chown redis:redis "$path"
		fi
	done
}

fix_permissions() {
	give_own_files "$@"

	# `logfile /dev/stdout` opens the pipe or the terminal again, which only its owner may do.
	for descriptor in 0 1 2; do
		if [ -p /dev/fd/$descriptor ] || [ -t $descriptor ]; then
			chown --silent redis /dev/fd/$descriptor
		fi
	done

	# A sentinel must write its file. The owner stays, so that whoever has made the file can write it again.
	if $is_sentinel && [ -f "$config_file" ] && [ ! -L "$config_file" ] && ! can -w "$config_file"; then
		chgrp redis "$config_file" && chmod g+rw "$config_file"
	fi
}

# Replaces `config_file` by a copy that the server can read. CONFIG REWRITE fails on it, since its changes would be lost.
copy_config_file() {
	local folder
	folder=$("${as_redis[@]}" sh -c 'mktemp --directory --tmpdir=/dev/shm 2>/dev/null || mktemp --directory')
	"${as_redis[@]}" tee "$folder/redis.conf" <"$config_file" >/dev/null
	"${as_redis[@]}" chmod --recursive a-w "$folder"
	echo "The server reads a copy of $config_file, so CONFIG REWRITE will fail." >&2
	config_file=$folder/redis.conf
}

is_sentinel=false
[[ $program != *-sentinel && " $* " != *' --sentinel '* ]] || is_sentinel=true

# The place of the configuration file among the arguments, if they have one.
file_index=1
[ "${1:-}" != --sentinel ] || file_index=2
config_file=${!file_index:-}

# A pipe can be read only once, and the health check runs in another working directory.
if [ -e "$config_file" ] && [ ! -d "$config_file" ]; then
	[ -f "$config_file" ] && [[ $config_file != /dev/stdin && $config_file != /dev/fd/* ]] || copy_config_file
	config_file=$(realpath --no-symlinks -- "$config_file")
	set -- "${@:1:file_index-1}" "$config_file" "${@:file_index+1}"
fi

# This may fail, for example on a read-only volume. The server says so if it needs to write there.
[ -n "${SKIP_FIX_PERMS:-}" ] || fix_permissions "$@" || true

# A private file may belong to a user of the host, or be mounted read-only. A link in the data folder could lead to any secret.
if [ -f "$config_file" ] && [ -r "$config_file" ] && ! can -r "$config_file"; then
	if [ ! -L "$config_file" ] || ! is_in_data_folder --no-symlinks "$config_file"; then
		copy_config_file
		set -- "${@:1:file_index-1}" "$config_file" "${@:file_index+1}"
	fi
fi

exec "${as_redis[@]}" "$program" "$@"
