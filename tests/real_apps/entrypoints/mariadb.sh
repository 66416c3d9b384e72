#!/bin/sh
# Like the official image, this reads the passwords only when it initializes an empty directory.
set -eu
set -- --user=mysql --datadir=/var/lib/mysql --character-set-server=utf8mb4 --skip-name-resolve \
    --innodb-log-file-size=8M --innodb-buffer-pool-size=32M --innodb-use-native-aio=0
chown mysql /var/lib/mysql /run/mysqld
if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --skip-test-db "$@"
    mariadbd --bootstrap "$@" <<SQL
flush privileges;
alter user root@localhost identified by '$MYSQL_ROOT_PASSWORD';
create database $MYSQL_DATABASE;
grant all on $MYSQL_DATABASE.* to $MYSQL_USER identified by '$MYSQL_PASSWORD';
SQL
fi
exec mariadbd "$@"
