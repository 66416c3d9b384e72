# shellcheck shell=dash
# What the tests do inside a node. Runs in a privileged BusyBox container that sees the node's processes.

find_process() {
    grep -l "$1" /proc/[0-9]*/cmdline 2>/dev/null | head -n 1 | cut -d / -f 3
}

kill_daemon() {
    kill -9 "$(find_process 'appliance-daemo[n]')"
}

# Overwrites 3 MiB next to the database.
write_ballast() {
    dd if=/dev/urandom of="/proc/$(find_process 'ledger.d[b]')/root/data/ballast" bs=1M count=3 conv=notrunc,fsync
}

enter_data() {
    cd "/proc/$(find_process 'ledger.d[b]')/root/data" || return
}

# Overwrites KiB number $1 of this node's copy of the 32 MiB volume, without DRBD's knowledge.
damage_copy() {
    dd if=/dev/urandom of="$(find /proc/1/root/data/bramble/replicas -name data -size 32768k)" bs=1k seek="$1" count=1 conv=notrunc,fsync
}

# Prints the identifier of the current generation of this node's only copy.
print_generation() {
    chroot /proc/1/root /usr/lib/drbd/drbdsetup-84 get-gi 0 | cut -d: -f1
}

# Makes this node's only copy a successor of generation $1, as a promotion does. The daemon attaches it again.
succeed_generation() {
    local daemon metadata status
    daemon="$(find_process 'appliance-daemo[n]')"
    metadata="$(find /proc/1/root/data/bramble/replicas -name metadata)"
    kill -STOP "$daemon"
    chroot /proc/1/root /usr/lib/drbd/drbdsetup-84 down bramble-0 &&
        chroot /proc/1/root /usr/sbin/drbdmeta --force 0 v08 "${metadata#/proc/1/root}" flex-external set-gi "4000000000000010:$1"
    status=$?
    kill -CONT "$daemon"
    return "$status"
}

# Fills memory from the file $1, by default with zeros, until the kernel kills a process. The volume has dirty pages meanwhile.
exhaust_memory() {
    local before size
    before="$(grep oom_kill /proc/vmstat)"
    size="$(awk '/^(Mem|Swap)Total:/ { sum += $2 } END { print sum - 4096 }' /proc/meminfo)"
    (while write_ballast; do sleep 1; done) >/dev/null 2>&1 &
    (echo 1000 >/proc/self/oom_score_adj && exec dd if="${1:-/dev/zero}" of=/dev/null bs="${size}k" count=1)
    kill "$!"
    [ "$(grep oom_kill /proc/vmstat)" != "$before" ]
}

# The checksums of this node's copies, without DRBD's metadata.
checksum_copy() {
    local image
    set -o pipefail
    for image in /proc/1/root/data/bramble/replicas/*/drbd/data; do
        dd if="$image" iflag=direct bs=1M status=none | md5sum || return
    done
}

FILLER=/proc/1/root/data/bramble/images/filler

# Fills the disk with the copies, except for $1 MiB.
leave_free() {
    fallocate -l $(($(stat -f -c '%a * %S' "${FILLER%/*}") - ($1 << 20))) "$FILLER"
}

# Takes all free space of the disk with the copies for $1 seconds.
fill_disk() {
    leave_free 2 && sleep "$1" && rm "$FILLER"
}

# The number of loop devices, DRBD devices and images.
count_leftovers() {
    find /sys/block/loop*/loop /sys/block/drbd* /proc/1/root/data/bramble/replicas/* -maxdepth 0 2>/dev/null | wc -l
}

# The write requests that the file systems have sent to DRBD.
count_writes() {
    awk '$3 ~ /^drbd/ { sum += $8 } END { print sum + 0 }' /proc/diskstats
}

report() {
    cat /proc/drbd
    grep drbd /proc/1/mounts
    free
    ps -o pid,stat,args | awk '$2 ~ /D/ || $3 !~ /^[[]/'
}

# Waits up to 20 s. It uses only built-ins, because new processes would starve an emulated node.
is_in_sync() {
    local line states polls=0
    while [ $((polls += 1)) -le 40 ]; do
        states=
        [ -e /proc/drbd ] && while read -r line; do
            case "$line" in
                *cs:Connected*ds:UpToDate/UpToDate*) states="$states+" ;;
                *cs:*) states="$states-" ;;
            esac
        done </proc/drbd
        case "$states" in '' | *-*) ;; *) return 0 ;; esac
        # shellcheck disable=SC3045 # BusyBox has -t. The connection stays silent.
        read -r -t 0.5 line
    done
    return 1
}

# The size of the database's file system, in bytes.
volume_size() {
    echo $(($(stat -f -c '%b * %S' "/proc/$(find_process 'ledger.d[b]')/root/data")))
}

# The memory that the kernel cannot reclaim, in KiB. Free pages on per-CPU lists are not in MemFree.
pinned_memory() {
    sync
    echo 3 >/proc/sys/vm/drop_caches
    awk '/^MemTotal:/ { used += $2 } /^(MemFree|Active.file.|Inactive.file.|SReclaimable):/ { used -= $2 }
        $1 == "count:" { used -= 4 * $2 } END { print used }' /proc/meminfo /proc/zoneinfo
}

enter_files() {
    cd "/proc/$(find_process 'http[d]')/root/files" || return
}

add_files() {
    enter_files && mkdir -m 750 private && echo from the task >private/file &&
        ln private/file hard && ln -s private/file soft && chown -R 1000:2000 . && sync
}

list_files() {
    enter_files || return
    find . | sort | while read -r path; do stat -c '%N %A %u:%g %h' "$path"; done
    find . -type f -size -2 | sort | xargs cat
}
