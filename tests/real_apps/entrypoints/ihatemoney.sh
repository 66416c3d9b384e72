#!/bin/sh
# Like the official image, this turns variables into settings and does not wait for the database.
set -eu
{
    printf '%s = "%s"\n' SECRET_KEY "$SECRET_KEY" ADMIN_PASSWORD "${ADMIN_PASSWORD:-}" \
        SQLALCHEMY_DATABASE_URI "$SQLALCHEMY_DATABASE_URI"
    printf '%s = %s\n' SESSION_COOKIE_SECURE "${SESSION_COOKIE_SECURE:-True}"
} >/etc/ihatemoney/ihatemoney.cfg
exec python3 -m gunicorn --bind 0.0.0.0:8000 --timeout 300 ihatemoney.wsgi:application
