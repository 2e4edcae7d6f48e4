# A file system of its own for /var/lib/deposed, on a host that has none there. Faults can fill it and
# cut its power without touching anything else. It is a loop device, as in a lab.

disk_image=/var/lib/deposed-state/data-disk.img
disk_point=/var/lib/deposed

# Also needed after a reboot. By default ext4 flushes a file that replaces another, which would hide a
# missing fsync.
mount_data_disk() {
    [ ! -e $disk_image ] || mountpoint -q $disk_point ||
        mount -o loop,noatime,noinit_itable,noauto_da_alloc $disk_image $disk_point
}

holds_files() { [ -n "$(find $disk_point/ ! -type d ! -name '.deposed*' -print -quit)" ]; }

lock_data_disk() { mkdir -p /run/deposed && exec 8>/run/deposed/data-disk.lock && flock -w 100 8; }

# Makes a disk of $1 MiB, or of a size that suits the free space. Prints the reason if it cannot.
make_data_disk() {
    ! mountpoint -q $disk_point || return 0
    lock_data_disk && mkdir -p $disk_point ${disk_image%/*} || exit 1
    if [ ! -e $disk_image ]; then
        free=$(df -Pm ${disk_image%/*} | awk 'NR == 2 { print $4 }')
        size=${1:-$((free / 4 < 4096 ? free / 4 : 4096))}
        if [ -L $disk_point ] || grep -q " $disk_point/" /proc/self/mounts || holds_files; then
            echo "$disk_point is in use"
        elif [ "$size" -lt 256 ] || [ "$free" -lt $((2 * size)) ]; then
            echo "only $free MiB are free in /var/lib"
        elif ! losetup -f >/dev/null 2>&1; then
            echo "the node has no loop devices"
        else
            # The space is taken at once, since a disk that runs out of it later would lose synced data.
            (umask 077 && fallocate -l "${size}M" $disk_image.new &&
                mkfs.ext4 -q -F -m 0 -E nodiscard,lazy_journal_init=1 $disk_image.new &&
                sync $disk_image.new && mv $disk_image.new $disk_image && sync ${disk_image%/*} &&
                mount_data_disk) 2>&1 || rm -f $disk_image.new $disk_image
        fi
    fi
    mount_data_disk 2>&1 || :
}

# Leaves the disk if a store still has its data there, or if it may hold any other file.
remove_data_disk() {
    [ -e $disk_image ] || [ -e $disk_image.new ] || return 0
    lock_data_disk || exit 1
    for record in /var/lib/deposed-state/*/*/data/*; do
        [ ! -e "$record" ] || ! grep -q "^$disk_point/" "$record" || return 0
    done
    if [ -e $disk_image ]; then
        mount_data_disk && [ -n "$(losetup -j $disk_image)" ] && ! holds_files && umount $disk_point || return 0
    fi
    rm -f $disk_image $disk_image.new
}
