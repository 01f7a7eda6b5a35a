# What must work after the package was installed. `cargo x package deb --check` runs it as the service `check`.
ask() { redis-cli -e "$@"; }
wait_for_server() { until dovetail-server --check-ready; do sleep 0.1; done; }
main_pid() { systemctl show --property MainPID --value "$1"; }

# The server runs since the start of the machine, and its own user can do all that the server needs.
systemctl is-active dovetail-server
[ "$(stat --format %U "/proc/$(main_pid dovetail-server)")" = dovetail ]
ask SET greeting hello
ask EVAL 'return redis.call("GET", "greeting")' 0
for poller in select poll epoll auto; do ask CONFIG SET poller "$poller"; done
for way in fork slices; do
	ask CONFIG SET snapshot-method "$way"
	ask BGSAVE
	until ask INFO persistence | grep rdb_bgsave_in_progress:0; do sleep 0.1; done
	ask INFO persistence | grep rdb_last_bgsave_status:ok
done
[ -e /var/lib/dovetail/appendonlydir ]
[ ! -e /var/lib/dovetail/history ]
ask CONFIG SET metrics-port 9121
ask CONFIG REWRITE

# The data and the settings survive a restart, and a crash.
systemctl restart dovetail-server
ask -s /run/dovetail/dovetail.sock GET greeting | grep hello
ask SET unsaved kept
killed=$(main_pid dovetail-server)
kill -KILL "$killed"
while [ "$(main_pid dovetail-server)" = "$killed" ]; do sleep 0.1; done
wait_for_server
ask GET greeting | grep hello
ask GET unsaved | grep kept
ask CONFIG GET metrics-port | grep 9121

# The commented line turns the history on. Losing it, as with a replaced configuration file, loses no data.
sed -i 's/^# history-retention /history-retention /' /etc/dovetail/dovetail.conf
systemctl restart dovetail-server
until ls /var/lib/dovetail/history/*.base.rdb; do sleep 0.1; done
ask APPEND greeting again
sed -i '/^history-retention /d' /etc/dovetail/dovetail.conf
systemctl restart dovetail-server
ask GET greeting | grep helloagain

# The server begins a new log when the old one has another name.
logrotate --force /etc/logrotate.d/dovetail
ask CONFIG REWRITE
grep 'CONFIG REWRITE' /var/log/dovetail/dovetail-server.log

# The sentinel starts when its configuration names a primary.
[ "$(systemctl is-enabled dovetail-sentinel)" = disabled ]
echo 'sentinel monitor db 127.0.0.1 6379 1' >>/etc/dovetail/sentinel.conf
systemctl start dovetail-sentinel
ask -p 26379 SENTINEL CKQUORUM db

# Nothing is left when the package is purged.
dpkg --purge dovetail
for path in /usr/bin/dovetail-server /etc/dovetail /var/lib/dovetail /var/log/dovetail /run/dovetail; do
	[ ! -e "$path" ]
done
