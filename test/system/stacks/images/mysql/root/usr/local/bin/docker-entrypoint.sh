#!/bin/sh
# Runs MariaDB as the official image runs MySQL: on an empty volume it makes the system tables, and then the database
# and the users that MYSQL_DATABASE, MYSQL_USER, MYSQL_PASSWORD and MYSQL_ROOT_PASSWORD name. NAME_FILE names a file
# with the value of NAME, such as a secret.
set -eu
data=/var/lib/mysql
users=/run/mysqld/users.sql

case "${1:-}" in
'' | -*) set -- mysqld "$@" ;;
mysqld) ;;
*) exec "$@" ;;
esac

# value NAME prints a setting, as text between single quotes in SQL.
value() {
	eval "text=\${$1:-} file=\${$1_FILE:-}"
	[ -z "$file" ] || text=$(cat "$file")
	printf %s "$text" | sed "s/[\\\\']/\\\\&/g"
}

database=$(value MYSQL_DATABASE)
user=$(value MYSQL_USER)
root=$(value MYSQL_ROOT_PASSWORD)

# A start that was interrupted is repeated: the last step of the first start makes this file.
if [ ! -e "$data/initialized" ]; then
	if [ -z "$root" ] && [ -z "${MYSQL_ALLOW_EMPTY_PASSWORD:-}" ]; then
		echo "the database has no files, and neither MYSQL_ROOT_PASSWORD nor MYSQL_ALLOW_EMPTY_PASSWORD is set" >&2
		exit 1
	fi
	chown -R mysql:mysql "$data"
	mariadb-install-db --user=mysql --datadir="$data" --auth-root-authentication-method=normal --skip-test-db \
		--skip-name-resolve >&2
	touch "$data/initialized"
fi

umask 077
{
	[ -z "$database" ] || echo "CREATE DATABASE IF NOT EXISTS \`$database\`;"
	echo "CREATE USER IF NOT EXISTS 'root'@'%' IDENTIFIED BY '$root';"
	echo "GRANT ALL ON *.* TO 'root'@'%' WITH GRANT OPTION;"
	echo "ALTER USER 'root'@'localhost' IDENTIFIED BY '$root';"
	if [ -n "$user" ]; then
		echo "CREATE USER IF NOT EXISTS '$user'@'%' IDENTIFIED BY '$(value MYSQL_PASSWORD)';"
		[ -z "$database" ] || echo "GRANT ALL ON \`$database\`.* TO '$user'@'%';"
	fi
} >"$users"
chown mysql "$users"
exec "$@" --user=mysql --datadir="$data" --skip-name-resolve --init-file="$users"
