# Control of a service that deposed starts itself, in a session and a cgroup of its own.

# A reboot empties this directory, as it invalidates the pid and the cgroup.
run=/run/deposed/services/$id/$name

locate() {
    main= main_ticks= cgroup=
    [ ! -s "$run/main" ] || read -r main main_ticks cgroup <"$run/main"
}

marked() { [ -z "$main" ] || grep -lzxF "DEPOSED_SERVICE=$run" /proc/[0-9]*/environ | cut -d / -f 3; }

started_by_deposed() { list | grep -q "^$1 "; }

# Prints the directory for the service's cgroup. It lies below the cgroup of init, so that it stays
# within a container's limits and outlives the SSH session. Containers may share a hierarchy, hence
# the pid namespace in the name.
cgroup_directory() {
    mount=$(cgroup_mount pids)
    [ -n "$mount" ] || return 0
    if [ -e "$mount/cgroup.controllers" ]; then controller=; else controller=pids; fi
    parent=$(sed -n "s/^[0-9]*:$controller://p" /proc/1/cgroup)
    parent=$mount${parent%/init.scope}
    [ -e "$parent/cgroup.procs" ] || parent=$mount
    echo "${parent%/}/deposed-$(stat -L -c %i /proc/self/ns/pid)-${id%/*}-${id#*/}-$name"
}

remove_cgroup() {
    locate
    [ ! -d "$cgroup" ] || rmdir "$cgroup" 2>/dev/null ||
        find "$cgroup" -depth -type d -exec rmdir {} + 2>/dev/null
}

lock() {
    { [ -d "$run" ] || mkdir -p "$run"; } && exec 9>"$run/lock" && flock -w 20 9 || die "cannot lock $run/lock"
}

# Becomes the service, running the command in the variable named $1.
become() {
    eval "command=\$$1"
    cgroup=$(cgroup_directory)
    [ -z "$cgroup" ] || { mkdir -p "$cgroup" && echo $$ >"$cgroup/cgroup.procs"; } ||
        die "deposed: cannot join the cgroup $cgroup"
    read -r stat </proc/$$/stat
    set -- ${stat##*) }
    # A tracer that waits for this start keeps the gate locked until it has found `main` and attached.
    gated=
    [ ! -e "$run/gate" ] || { gated=yes && exec 9<"$run/gate"; }
    echo "$$ ${20} $cgroup" >"$run/main.new" && mv "$run/main.new" "$run/main" && cd "${data:-/}" || exit 1
    [ -z "$gated" ] || { flock -w 10 9; exec 9<&-; }
    eval "$join_timekeeper"
    export DEPOSED_SERVICE="$run" HOME="${HOME:-/root}" PATH
    set -- sh -c "$command"
    if [ -n "$user" ]; then
        export HOME="${data:-/}" USER="$user" LOGNAME="$user"
        [ -z "$capabilities" ] || set -- "--inh-caps=-all$capabilities" "--ambient-caps=-all$capabilities" "$@"
        set -- setpriv --reuid "$user" --regid "$(id -g "$user")" --init-groups "$@"
    fi
    # A shell cannot reset the signals that were ignored when it started.
    if env --default-signal true 2>/dev/null; then set -- env --default-signal "$@"; fi
    exec "$@"
}

# Runs the service and records how it ends, which only its parent can learn. This process is not a
# member of the service, so faults do not reach it.
wait_for_exit() {
    cd / || exit 1
    output=$log_file
    # Images are written for a pipe: on a file, `echo >/dev/stderr` would truncate the log.
    if [ -n "$image" ] && rm -f "$run/output" && mkfifo -m 600 "$run/output"; then
        output=$run/output
        chown "$(cat "$records/owner")" "$output"
        cat "$output" >>"$log_file" &
    fi
    # In a subshell, so that the shell's own message about a fatal signal stays out of the log.
    (exec setsid sh "$0" become "$1" >>"$output" 2>&1)
    status=$?
    read -r now _ </proc/uptime
    # A command that starts a daemon has merely finished.
    [ $status = 0 ] && running || echo "exit $status $now" >>"$run/exits"
}

exits() {
    [ -e "$run/exits" ] || return 0
    while IFS= read -r line; do printf '%s\n' "$line"; done <"$run/exits"
}

launch() {
    hand_over
    remove_cgroup
    rm -f "$run/main"
    [ -e "$run/exits" ] || echo "boot $(cat /proc/sys/kernel/random/uuid)" >"$run/exits"
    setsid -f sh "$0" wait_for_exit "$1" </dev/null >/dev/null 2>&1 3>&- 4>&- 5>&- 6>&- 7>&- 8>&- 9>&- || exit 1
    rounds=0
    until [ -s "$run/main" ]; do
        [ $((rounds += 1)) -le 2000 ] || die "$name did not start: $(log_tail)"
        sleep 0.005
    done
}

bootstrap() {
    lock
    [ -s "$run/main" ] || launch bootstrap_command
}

start() {
    lock
    running && return
    mount_data_disk || exit 1
    if [ -e "$run/first" ]; then
        # A fault has interrupted the setup, which itself starts the services that it has not got to.
        [ ! -s "$run/main" ] || launch bootstrap_command
    elif [ -d "$data" ] && is_empty "$data"; then
        find "$records/seed" -mindepth 1 -maxdepth 1 -exec cp -a -t "$data" {} + && sync -f "$data" || exit 1
        launch rejoin_command
    else
        launch start_command
    fi
}

suppress_restart() { :; }

stop() { lock && kill_all; }

shut_down() {
    if [ -n "$stop_command" ] && running; then timeout -s KILL 10 sh -c "$stop_command" >>"$log_file" 2>&1; fi
    stop
}

# Prints the output of the `stacks` command, and then what the service has logged since it began.
dump_stacks() {
    pid=$(list | head -n 1 | cut -d ' ' -f 1)
    [ -n "$pid" ] || return 0
    size=$(stat -c %s "$log_file") || exit 1
    echo "The stacks of $name, process $pid:"
    MAINPID=$pid timeout -s KILL 20 sh -c "$stacks_command" </dev/null 2>&1 | head -c 4000000
    # A signal is handled some time after it was sent.
    sleep 2
    tail -c "+$((size + 1))" "$log_file" | head -c 4000000
}

release() {
    shut_down
    remove_cgroup || { sleep 1 && remove_cgroup; } || die "cannot remove the cgroup $cgroup"
}

owned_data() {
    [ -n "$data" ] || die "$name has no data directory"
    real=$(realpath "$data") && owns data "$real" || die "$data is not the directory that deposed created"
    printf '%s\n' "$real"
}

# Gives the service's files to its user, if that is new: another build may have another.
hand_over() {
    owner=${user:+$user:}
    [ -z "$image" ] || owner=$(DEPOSED_SERVICE=$run "$image/agent" image "$image" owner) || exit 1
    printf '%s\n' "$own_files" | while IFS= read -r file; do
        [ -z "$file" ] || [ ! -e "$file" ] || chown -h "$owner" "$file" || exit 1
    done || exit 1
    [ -n "$owner" ] && [ "$owner" != "$(cat "$records/owner" 2>/dev/null)" ] || return 0
    check_no_mounts "${log_file%/*}"
    chown -hR "$owner" "${log_file%/*}/" || exit 1
    if [ -n "$data" ]; then
        real=$(owned_data) || exit 1
        check_no_mounts "$real"
        chown -hR "$owner" "$real" && sync -f "$real" || exit 1
        [ ! -d "$records/seed" ] || chown -hR "$owner" "$records/seed" || exit 1
    fi
    echo "$owner" >"$records/owner"
}

check_image() {
    [ -n "$image" ] || return 0
    for pid in $(list | cut -d ' ' -f 1); do ! has_root "$pid" "$image/root" || return 0; done
    die "no process of $name runs in the image: start it with deposed_entrypoint or deposed_image"
}

prepare_backend() {
    : >>"$log_file" && sync "$log_file" || exit 1
    hand_over
    [ -n "$data" ] || return 0
    real=$(owned_data) || exit 1
    check_no_mounts "$real"
    # Configuration inside the data directory has to survive a power cut, and to return after a wipe.
    find "$real" \( -type f -o -type d \) -exec sync {} + && cp -aT "$real" "$records/seed"
}

export_log() { :; }
