# shellcheck shell=sh
echo 'bramble:x:1000:1000::/:/bin/false' >> /etc/passwd
echo 'bramble:x:1000:' >> /etc/group
password=$(cat /run/secrets/password)
printf '%s\n%s\n' "$password" "$password" | smbpasswd -c /etc/smb.conf -s -a bramble
exec smbd --foreground --no-process-group --debug-stdout --configfile=/etc/smb.conf
