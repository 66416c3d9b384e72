#!/bin/sh
# Like LinuxServer's image, this starts as root and continues as PUID. It looks for no peers.
set -eu
echo "abc:x:$PUID:$PGID::/config:/bin/sh" >>/etc/passwd
chown "$PUID:$PGID" /config /downloads /watch
exec su -s /usr/bin/transmission-daemon abc -- --foreground --config-dir /config --download-dir /downloads \
    --watch-dir /watch --auth --username "$USER" --password "$PASS" --allowed '*' --peerport "$PEERPORT" \
    --no-dht --no-lpd --no-portmap
