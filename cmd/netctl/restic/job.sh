# Uploads what the node has mounted at /backup. The arguments are the options of restic forget.
# netctl status explains the exit codes 20 (no access), 21 (old or missing data), 22 (damage) and 23 (no space).
set -eua
. /run/secrets/restic
set +a
trap 'rm -rf /root/.cache' EXIT

# attempt runs a command, and sets status. It ends the task when restic starts to retry a request that cannot succeed.
# It uses no named pipe, because the exit of a child can interrupt BusyBox while it opens one.
attempt() {
	: >/tmp/output
	echo 1 >/tmp/status # remains if the pipe is closed early
	{ sh -c 'echo $$ >/tmp/pid; exec "$@"' sh "$@" 2>&1 && echo 0 >/tmp/status || echo $? >/tmp/status; } |
		while IFS= read -r line || [ -n "$line" ]; do
			printf '%s\n' "$line"
			printf '%s\n' "$line" >>/tmp/output
			case $line in *retrying*)
				if printf '%s\n' "$line" | grep -Eqi "$DENIED|$FULL"; then
					kill -9 "$(cat /tmp/pid)" || :
					break
				fi
			esac
		done
	status=$(cat /tmp/status)
	if [ "$status" != 0 ]; then
		! grep -Eqi "$FULL" /tmp/output || exit 23
		! grep -Eqi "$DENIED" /tmp/output || exit 20
	fi
}

locked() { [ "$status" != 0 ] && [ "$status" != 3 ] && grep -q 'already locked' /tmp/output; }

# run repeats a command while the repository is locked. restic unlock removes only the locks of dead processes.
run() {
	pause=0
	while attempt restic "$@" && locked; do
		holder=$(sed -n 's/.*already locked.* by PID [0-9]* on \([^ ]*\) by .*/\1/p' /tmp/output)
		if [ "$1" != backup ] && [ "$pause" -gt 0 ] && [ -s /backup/prune ] && ! grep -qxF "$holder" /backup/prune; then
			echo "Postponed restic $1, because $holder has locked the repository and is not a running node."
			return 0
		fi
		attempt restic unlock
		sleep "$pause"
		pause=$((pause < 30 ? pause + 1 : 30))
	done
	return "$status"
}

# This tests the access, and removes the locks that a power cut of this node has left. restic keeps a lock whose process
# ID is one of its own thread IDs, which differ in the second call.
for _ in 1 2; do
	attempt timeout -s KILL 120 restic unlock
	[ "$status" = 0 ] || exit 20
done

cluster=$(cat /backup/cluster-id)
failed=0
upload() {
	run backup --host "$cluster" "$@" && return
	if [ "$status" = 3 ]; then # restic has saved a snapshot without the files that it could not read
		case $PWD in */live-*) # the application may delete files during the upload
			grep '^error' /tmp/output >/tmp/errors && ! grep -qv 'no such file or directory' /tmp/errors && return
		esac
		run forget "$(sed -n 's/^snapshot \(.*\) saved$/\1/p' /tmp/output)" || :
	fi
	failed=1
}
upload_volumes() {
	[ -d "$1" ] || return 0
	cd "$1"
	upload --time "$(cat .time)" --tag "$(cat .tags)" -- *
}

cd /backup
if [ -e cluster ]; then
	head -c 16 cluster | grep -q shoal-backup-key ||
		echo "WARNING: every node can read the cluster's keys in this backup: upgrade the managers."
	upload --tag cluster cluster
fi
for copy in /backup/volumes/*; do
	case $copy in */live-*) ;; *) upload_volumes "$copy" ;; esac
done
[ ! -d /backup/signals ] || : >/backup/signals/copies-read
for live in /backup/volumes/live-*; do
	upload_volumes "$live"
done
[ "$failed" = 0 ]

if [ -e /backup/prune ]; then
	run check --quiet --with-cache || exit 22
	# Each standby copy has its own paths, so a new volume never displaces the backups of an earlier volume.
	[ $# = 0 ] || run forget --quiet --host "$cluster" --group-by paths --prune "$@" || exit 1
fi
if [ -e /backup/incomplete ]; then
	echo "The backup lacks the current data of these volumes:"
	cat /backup/incomplete
	exit 21
fi
