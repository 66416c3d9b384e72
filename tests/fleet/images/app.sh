#!/bin/sh
# An application whose rows refer to files in /uploads. It uses MariaDB if MYSQL_HOST is set, and otherwise PostgreSQL.
#
#   app serve    creates the schema, stays connected and serves /cgi-bin/app?list and ?add+NAME on port 8000
#   app work     writes a thumbnail for each upload, and moves messages from the server $MAILBOX to /uploads
#   app add NAME, app list
set -eu

sql() {
    if [ -n "${MYSQL_HOST:-}" ]; then
        mariadb --connect-timeout=2 --skip-reconnect --skip-column-names --user=app --password=app app
    else
        psql -qAt -v ON_ERROR_STOP=1 'user=postgres connect_timeout=2 tcp_user_timeout=2000 sslmode=disable gssencmode=disable'
    fi
}

# Neither table has a key, so a dump that is loaded on top of existing rows leaves duplicates.
hold_connection() {
    {
        echo "begin; create table if not exists users (name text); create table if not exists photos (name text);
              insert into users select 'admin' where not exists (select 1 from users); commit;"
        while sleep 0.3; do echo 'select 1;' || break; done
    } | sql >/dev/null
}

fetch() {
    number="$(timeout 2 wget -qO- "http://$MAILBOX/next")" && echo "$number" >>"$number.mail" &&
        timeout 2 wget -qO/dev/null "http://$MAILBOX/delete/$number"
}

if [ -n "${QUERY_STRING:-}" ]; then
    printf 'Content-Type: text/plain\r\n\r\n'
    set -- "${QUERY_STRING%+*}" "${QUERY_STRING#*+}"
fi
cd /uploads
case "$1" in
    serve)
        httpd -p 8000 -h /www
        while true; do hold_connection || true; done ;;
    work)
        while [ -n "${MAILBOX:-}" ]; do fetch || true; sleep 1; done &
        while sleep 0.3; do
            for file in *.photo; do
                [ ! -s "$file" ] || [ -e "$file.thumbnail" ] || cp "$file" "$file.thumbnail"
            done
        done ;;
    add)
        echo "$2" >"$2.photo"
        echo "insert into photos values ('$2');" | sql ;;
    list)
        echo "select concat('user ', name) from users; select concat('row ', name) from photos;" | sql
        for file in *.photo; do
            if [ -s "$file" ] && read -r name <"$file" && [ "$name.photo" = "$file" ]; then echo "file $name"; fi
        done ;;
    *) exit 2 ;;
esac
echo ok
