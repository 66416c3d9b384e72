# shellcheck shell=bash
# What the reader of docs/walkthrough.md does away from the terminal. The page's `test:` comments call these functions,
# in a shell with its own network and mount namespaces. `set -e` has no effect there, so commands are chained.

ADDRESS=10.67.0.222
PASSWORD='open sesame'
card='' servers=()

clean_up() {
    [ "${#servers[@]}" -eq 0 ] || kill "${servers[@]}"
    [ -z "$card" ] || losetup --detach "$card"
    [ ! -e "$LAB" ] || lab down
}
trap clean_up EXIT

# Substitutes the card's device, and agrees to erase it.
bramble() {
    [ "$1" != flash ] || set -- "$@" --yes
    "$BINARY" "${@/#\/dev\/sdX/$card}"
}

lab() { "$BINARY" lab --dir "$LAB" "$@"; }
on_node() (unset DOCKER_CERT_PATH && DOCKER_HOST="unix://$LAB/1/bramble.sock" "$@")
fetch() { curl --silent --show-error --fail --insecure "$@"; }

wait_until() {
    local deadline=$((SECONDS + 180)) output
    until output="$("$@" 2>&1)"; do
        [ "$SECONDS" -lt "$deadline" ] || { echo "timed out: $*: $output"; return 1; }
        sleep 0.3
    done
}

# Usage: prints COUNT PATTERN COMMAND...
prints() { [ "$("${@:3}" | grep --count --extended-regexp "$2")" = "$1" ]; }

in_browser() { PYTHONPATH="$BRAMBLE_SDKS" python3 -B "$REPOSITORY/tests/browser/walkthrough.py" "$1"; }

# The image has only the settings partition: 34 MiB of FAT32, starting at 1 MiB.
insert_card() {
    mkdir dist && truncate --size 35M image card &&
        printf '\0\0\0\0\x0c\0\0\0\0\x08\0\0\0\x10\x01\0' | dd of=image bs=1 seek=446 conv=notrunc status=none &&
        printf '\x55\xaa' | dd of=image bs=1 seek=510 conv=notrunc status=none &&
        mkfs.fat -F 32 -s 1 -n BRAMBLE --offset 2048 image &&
        mcopy -i image@@1M "$REPOSITORY/firmware/config/src/bramble.toml" :: &&
        zstd --quiet image -o dist/bramble-0.1.0-rpi.img.zst &&
        card="$(losetup --find --show card)"
}

check_card() { mtype -i card@@1M ::bramble.toml | grep '^hostname = "board1"'; }

# Connects this shell to the nodes' switch, and resolves `.local` names with Avahi.
join_lan() {
    nsenter --net="$LAB/net/switch" ip link add laptop up master segment type veth peer name eth0 netns $$ &&
        ip link set eth0 addrgenmode none && ip address add "$ADDRESS/24" dev eth0 && ip link set eth0 up &&
        mkdir -p /run/avahi-daemon && mount -t tmpfs none /run/avahi-daemon &&
        echo 'hosts: files mdns4_minimal' >nsswitch.conf && mount --bind nsswitch.conf /etc/nsswitch.conf &&
        echo 'nameserver 127.0.0.1' >resolv.conf && mount --bind resolv.conf /etc/resolv.conf || return
    printf '[server]\nhost-name=laptop\nenable-dbus=no\nuse-ipv6=no\n[wide-area]\nenable-wide-area=no\n' >avahi.conf
    avahi-daemon --no-drop-root --no-chroot --file "$PWD/avahi.conf" &>avahi.log &
    servers+=($!)
}

# Like flashed boards without a key, the nodes ask to join the cluster that they find.
power_on() {
    local node
    lab up --nodes 3 --isolated --standalone && join_lan || return
    for node in 1 2 3; do
        sed -i -e '/^\[cluster\]/d' "$LAB/$node/bramble.toml" &&
            printf '\n[cluster]\nask = true\n' >>"$LAB/$node/bramble.toml" &&
            lab kill "$node" && lab start "$node" && wait_until prints 1 Leader on_node bramble node ls || return
    done
    wait_until prints 2 board on_node bramble node approve &&
        wait_until grep '"authority":"' "$LAB/1/data/page" &&
        wait_until fetch --max-time 10 https://bramble.local:7443
}

await_managers() { wait_until prints 3 'Ready.*(Leader|Reachable)' on_node bramble node ls; }

approve_nodes() {
    fetch --data "password=$PASSWORD&again=$PASSWORD" https://bramble.local:7443/password &&
        on_node bramble node approve board2 board3 && await_managers
}

download_credentials() {
    fetch --data "name=laptop&password=$PASSWORD" --create-dirs --output Downloads/bramble-laptop.tar \
        https://bramble.local:7443/access
}

# The reader has only a browser, but the test needs the CLI to set up the store and to find the plug.
observe() {
    download_credentials && mkdir observer && tar -xf Downloads/bramble-laptop.tar -C observer &&
        export DOCKER_HOST=tcp://bramble.local:2376 DOCKER_CERT_PATH="$PWD/observer"
}

# Usage: import_image NAME PROGRAM FILE [OPTION...]
# A program without libraries can still need the dynamic loader, which `ldd` lists for /bin/sh.
import_image() {
    install -D "$3" "$2/usr/bin/$2" &&
        { ldd "$3"; ldd /bin/sh; } | grep --only-matching '/[^ ]*' | sort --unique | xargs cp --parents -t "$2" &&
        tar -cC "$2" . | on_node docker import --change 'ENV PATH=/usr/bin' "${@:4}" - "$1"
}

# Stands in for the stores and Docker Hub.
open_store() {
    busybox httpd -f -p "$ADDRESS:8088" -h "$REPOSITORY/tests/walkthrough/store" &>store.log &
    servers+=($!)
    import_image binwiederhier/ntfy ntfy "$BRAMBLE_NTFY" --change 'ENTRYPOINT ["ntfy"]' &&
        import_image caddy caddy "$BRAMBLE_CADDY" && bramble ingress config --image caddy &&
        wait_until fetch "http://$ADDRESS:8088/index.json" &&
        bramble settings set "apps.sources=test=http://$ADDRESS:8088/index.json"
}

wait_for_ntfy() { wait_until prints 1 '"healthy":true' fetch --max-time 3 http://ntfysh.local/v1/health; }

# Without a registry, the other nodes must first have copied the proxy's image.
pull_plug() {
    wait_until prints 3 'bramble-ingress.*Running +Running' bramble ps || return
    unplugged="$(bramble service ps ntfysh_app --filter desired-state=running --format '{{.Node}}')" &&
        lab kill "${unplugged#board}" && wait_until prints 1 "$unplugged +Down" timeout 10 "$BINARY" node ls
}

plug_in() { lab start "${unplugged#board}" && wait_until prints 3 Ready bramble node ls; }
