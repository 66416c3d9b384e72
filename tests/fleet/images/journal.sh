#!/bin/sh
# An application that writes each entry to PostgreSQL and to SQLite, at /cgi-bin/journal?NUMBER on port 8000.
#
# Each $VERSION renames the tables, so no version works on a later one's data. $BEHAVIOUR says what follows that.
set -eu

postgres() { psql -qAt -v ON_ERROR_STOP=1 'host=db user=postgres connect_timeout=2 tcp_user_timeout=2000 sslmode=disable gssencmode=disable' -c "$1"; }
sqlite() { sqlite3 -bail -cmd '.timeout 5000' /data/journal.db "$1"; }

# $1 is the database, and $2 the query that lists its tables.
migrate() {
    table="$("$1" "$2")"
    if [ -z "$table" ]; then
        "$1" "create table v$VERSION (entry integer)"
    elif [ "${table#v}" -gt "$VERSION" ]; then
        echo "the data in $1 is from a later version" >&2
        exit 1
    elif [ "$table" != "v$VERSION" ]; then
        "$1" "alter table $table rename to v$VERSION"
    fi
}

if [ -n "${REQUEST_METHOD:-}" ]; then
    case "$QUERY_STRING,$BEHAVIOUR" in
        ,errors) printf 'Status: 500 Internal Server Error\r\n\r\n' && exit ;;
        ,*) rows= ;;
        postgres,*) rows="$(postgres "select * from v$VERSION")" ;;
        sqlite,*) rows="$(sqlite "select * from v$VERSION where (select * from pragma_integrity_check) = 'ok'")" ;;
        *) rows="$(postgres "insert into v$VERSION values ($QUERY_STRING)" && sqlite "insert into v$VERSION values ($QUERY_STRING)")" ;;
    esac
    printf 'Content-Type: text/plain\r\n\r\n%s\nversion %s\n' "$rows" "$VERSION"
    exit
fi

until postgres 'select 1' >/dev/null; do sleep 0.2; done
sqlite 'pragma journal_mode = wal' >/dev/null
migrate postgres "select tablename from pg_tables where schemaname = 'public'"
migrate sqlite 'select name from sqlite_master'
# Even a bad version would acknowledge the writes that reach it.
httpd -p 8000 -h /www
case "$BEHAVIOUR" in
    crashes) sleep 1 && exit 1 ;;
    renames) mv /media/film /media/renamed; exit 1 ;;
    fills) cat /dev/zero >/data/filler || true ;;
    # All of the work shows in the database.
    slow) postgres "do 'begin while clock_timestamp() < now() + interval ''20 s'' loop end loop; end'" ;;
esac
touch /tmp/healthy
exec sleep 1d
