# The only code that deletes or replaces files during setup and teardown. Records in $state:
#   data/KEY, log/KEY  a claimed directory: its identity, original owner and mode, and real path
#   files/KEY/         a written file: its path, the original if there was one, and a checksum
#   staged/SERVICE/    the files that are mounted in the image of a service
#   parents            the parent directories that had to be created
#   named              exists while a lab node has the host name of a description
#   upgraded           exists while the node uses the second build of the store

key() { printf %s "$1" | sha256sum | cut -c 1-32; }

# Prints a value that changes when directory $1 is replaced by another one of the same name: its
# birth time, or its inode number (which may be reused) if the file system has no birth times.
identity() {
    set -- "$1" "$(TZ=UTC0 stat -c %w "$1")"
    case $2 in [2-9]*) echo "$2" ;; *) stat -c %i "$1" ;; esac
}

# Succeeds if the real path $2 is still the directory that was claimed as kind $1.
owns() {
    [ -d "$2" ] && [ "$(realpath "$2")" = "$2" ] &&
        [ "$(head -n 1 "$state/$1/$(key "$2")" 2>/dev/null)" = "$(identity "$2")" ]
}

# A directory that cannot be listed, as under a disk fault, is not empty.
is_empty() {
    entry=$(find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name '.deposed*' -print -quit) ||
        [ ! -e "$1" ] && [ -z "$entry" ]
}

# `find -xdev` is not enough: it descends into bind mounts of the same file system.
check_no_mounts() {
    below="$1/" awk '{ gsub(/\\040/, " ", $2) } index($2, ENVIRON["below"]) == 1 { exit 1 }' \
        /proc/self/mounts || die "refusing to empty $1: unmount the file systems below it first"
}

empty_directory() {
    check_no_mounts "$1"
    find "$1" -xdev -ignore_readdir_race -mindepth 1 -delete || exit 1
}

# Fails for the real paths that cannot be handed over even with --allow-data-loss.
check_not_system_directory() {
    case $1/ in
        /bin/* | /boot/* | /dev/* | /etc/* | /lib*/* | /proc/* | /sbin/* | /sys/* | /usr/*) ;;
        /var/lib/deposed-* | /var/lib/dpkg/*) ;;
        /home/*/*/ | /var/*/*/) return ;;
        /home/* | /var/*) ;;
        /*/*/) return ;;
    esac
    die "$1 is unsafe as a data directory, because its contents may be deleted:" \
        "name a directory that holds only the store's data"
}

# Fails unless directory $2 can be claimed as kind $1 (data or log). $3 is true if the user has
# handed it over. Sets $real.
check_directory() {
    real=$(realpath -m "$2") || exit 1
    [ -e "$real" ] || return 0
    [ -d "$real" ] || die "$2 is not a directory"
    case $1:$real in
        log:/var/log/deposed/*) return ;;
        data:/var/lib/deposed/*) is_empty "$real" && return ;;
    esac
    owns "$1" "$real" && return
    [ "$1" = data ] ||
        die "the log directory $real was not created by deposed and is left alone: name a new one"
    check_not_system_directory "$real"
    check_no_mounts "$real"
    pid=$(user_of "$real")
    [ -z "$pid" ] || die "$real is in use by $(describe_process "$pid") and is left alone"
    [ "$3" = true ] || die "$real was not created by deposed and is left alone: name a new data" \
        "directory, or pass --allow-data-loss to have its contents deleted"
}

# Fails unless the data directories of a run that was kept or killed may still be emptied: their
# owner may have put them back to use since. $1 is true if this run may destroy the user's data.
check_leftover_data() {
    for record in "$state"/data/*; do
        [ -e "$record" ] && { read -r _ && read -r owner _ && IFS= read -r real; } <"$record" &&
            owns data "$real" || continue
        case $real in /var/lib/deposed/*) continue ;; esac
        keep="to keep its contents, delete $record"
        pid=$(user_of "$real")
        [ -z "$pid" ] || is_leftover "$pid" ||
            die "$real remains from an earlier run, but is in use by $(describe_process "$pid")" \
                "and is left alone: stop that process or, $keep"
        [ -z "$owner" ] || [ "$1" = true ] ||
            die "$real was handed over to an earlier run, and is left alone: pass" \
                "--allow-data-loss again to have it emptied or, $keep"
    done
}

open_state() { (umask 077 && mkdir -p "$state/$1") || exit 1; }

# The records have to survive the power cuts that the test itself causes.
sync_state() { [ ! -d "$state" ] || find "$state" \( -type f -o -type d \) -exec sync {} +; }

select_build() {
    case $1 in
        new) : >"$state/upgraded" && sync "$state/upgraded" ;;
        old) rm -f "$state/upgraded" ;;
    esac && sync "$state"
}

make_parents() {
    set -- "${1%/*}"
    [ -d "$1/" ] && return
    make_parents "$1"
    printf '%s\n' "$1" >>"$state/parents" && mkdir -p "$1" || exit 1
}

# Takes the arguments of check_directory, and leaves an empty directory that is recorded as ours.
claim_directory() {
    check_directory "$@"
    open_state "$1"
    case $1:$real in
        log:/var/log/deposed/*) mkdir -p "$real" || exit 1 ;;
        *) owns "$1" "$real" || {
            original=$(stat -c '%u:%g %a' "$real" 2>/dev/null)
            make_parents "$real"
            mkdir -p "$real" && sync "$real" || exit 1
            printf '%s\n' "$(identity "$real")" "$original" "$real" >"$state/$1/$(key "$real")" || exit 1
        } ;;
    esac
    empty_directory "$real"
}

# Sets $file to $1 with its directory resolved, and $record. A symbolic link at $1 itself is
# replaced and restored as a link, so its target is never written.
locate_file() {
    file=$(realpath -m "${1%/*}/") || exit 1
    file=${file%/}/${1##*/}
    record=$state/files/$(key "$file")
}

back_up_file() {
    locate_file "$1"
    [ ! -e "$file" ] || [ -f "$file" ] || die "$file is not a regular file"
    [ ! -s "$record/path" ] || return 0
    open_state "files/${record##*/}"
    if [ -e "$file" ] || [ -L "$file" ]; then cp -aT "$file" "$record/original" || exit 1; fi
    make_parents "$file"
    # The path makes the record valid, so the copy must be durable first.
    sync_state && printf %s "$file" >"$record/path" && sync "$record/path"
}

seal_file() {
    locate_file "$1"
    sync "$file" && cksum <"$file" >"$record/checksum"
}

restore_file() {
    file=$(cat "$1/path" 2>/dev/null) && [ -n "$file" ] || return 0
    # Someone may have edited the file since, especially after a run that was killed.
    if [ -f "$file" ] && [ "$(cksum <"$file")" != "$(cat "$1/checksum" 2>/dev/null)" ] &&
        ! cmp -s "$file" "$1/original"; then
        mv -T --backup=numbered "$file" "$file.deposed-modified" || exit 1
    fi
    if [ -e "$1/original" ] || [ -L "$1/original" ]; then
        mkdir -p "${file%/*}/" && cp -aT --remove-destination "$1/original" "$file" || exit 1
        [ -L "$file" ] || sync "$file"
    else
        rm -f "$file"
    fi
}

# Gives a lab node the host name $1, and the lines $2 of /etc/hosts. A real host is only checked.
name_hosts() {
    if [ ! -b /dev/deposed-data ]; then
        printf %s "$2" | while read -r address names; do
            for name in $names; do
                getent ahosts "$name" | grep -q "^$address " ||
                    die "the host name $name does not lead to $address: add it to /etc/hosts or to your DNS"
            done
        done
        return
    fi
    # A name such as n1 or controller may now mean another node.
    taken=" $(printf %s "$2" | tr -s '[:space:]' ' ') "
    kept=$(taken=$taken awk '/^#/ || !index(ENVIRON["taken"], " " $2 " ")' /etc/hosts) &&
        back_up_file /etc/hosts && back_up_file /etc/hostname && : >"$state/named" && sync_state &&
        printf '%s\n%s' "$kept" "$2" >/etc/hosts && seal_file /etc/hosts &&
        echo "$1" >/etc/hostname && seal_file /etc/hostname && hostname -F /etc/hostname
}

release_services() {
    # Reverse start order.
    tac "$state/order" 2>/dev/null | while read -r name; do
        [ ! -e "$state/services/$name.sh" ] || sh "$state/services/$name.sh" release </dev/null || exit 1
    done || exit 1
}

# Prints the reason if the files have to stay. Nodes that share a machine find the same leftovers.
remove_leftover() {
    mkdir -p /run/deposed && exec 7>/run/deposed/leftovers.lock && flock 7 || exit 1
    release_services >&2 7>&-
    (check_leftover_data false) 2>&1 || return 0
    # Nobody has asked for this store, and its owner may have filled a directory of theirs since.
    data_to_delete=/var/lib/deposed/
    teardown >&2 7>&-
    for record in "$state"/data/*; do
        [ ! -e "$record" ] || echo "its data in $(sed -n 3p "$record") stays until its next run"
    done
}

teardown() {
    [ -d "$state" ] || return 0
    release_services
    mount_data_disk || exit 1
    rm -rf "$state/services" "$state/order" "$state/faults" "$state/upgraded" "$state/initialized"
    for record in "$state"/files/*; do
        restore_file "$record" && rm -f "$record/path" && rm -rf "$record" || exit 1
    done
    [ ! -e "$state/named" ] || { hostname -F /etc/hostname && rm "$state/named"; } || exit 1
    for record in "$state"/data/*; do
        [ -e "$record" ] || continue
        real=
        { read -r _ && read -r owner mode && IFS= read -r real; } <"$record"
        case $real in "${data_to_delete:-}"*) ;; *) continue ;; esac
        if owns data "$real"; then
            empty_directory "$real"
            if [ -n "$owner" ]; then chown "$owner" "$real" && chmod "$mode" "$real"; else rmdir "$real"; fi || exit 1
        fi
        rm -f "$record"
    done
    tac "$state/parents" 2>/dev/null | while IFS= read -r parent; do rmdir "$parent" 2>/dev/null; done
    rm -rf "$state/parents" "$state/staged" "/run/deposed/services/$id"
    rmdir "$state/files" "$state/data" "$state/log" "$state" "${state%/*}" \
        "/run/deposed/services/${id%/*}" 2>/dev/null
    return 0
}
