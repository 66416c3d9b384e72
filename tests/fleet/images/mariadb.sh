#!/bin/sh
# Initializes an empty volume and starts MariaDB, as the official image does.
set -eu
set -- --user=mysql --innodb-log-file-size=8M --innodb-buffer-pool-size=32M --innodb-use-native-aio=0 --skip-name-resolve
chown mysql /var/lib/mysql
if [ ! -d /var/lib/mysql/data ]; then
    rm -rf /var/lib/mysql/new
    mariadb-install-db --datadir=/var/lib/mysql/new --skip-test-db "$@"
    mariadbd --datadir=/var/lib/mysql/new --bootstrap "$@" <<SQL
flush privileges;
create database app;
grant all on app.* to app identified by 'app';
SQL
    mv /var/lib/mysql/new /var/lib/mysql/data
fi
exec mariadbd --datadir=/var/lib/mysql/data "$@"
