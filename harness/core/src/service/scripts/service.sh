# The part of a service's control script that is common to managed services and systemd units.
# Usage on a node: sh /var/lib/deposed-state/SYSTEM/NODE/services/NAME.sh start|stop|list|wipe
#
# The other part defines `locate`, which sets $cgroup, $main and $main_ticks (each may be empty),
# `marked`, which prints the pids of members that are known by other means, and `exits`, which
# prints "exit STATUS UPTIME" for each time that the main process has ended.

records=$state/services/$name

# Prints "PID START_TICKS" for each live process, the main one first. Members are the processes in
# the cgroup or below it, the session of the main process, and all descendants of those: PAM, for
# one, moves a child of `su` into another cgroup.
list() {
    locate
    ! is_gone || return 0
    {
        # Every fault lists the processes several times, so the usual case starts few programs.
        set -- "$cgroup"/*/cgroup.procs
        if [ -z "$cgroup" ]; then
            marked
        elif [ -e "$1" ]; then
            find "$cgroup" -name cgroup.procs -exec cat {} +
        fi
        exec cat ${cgroup:+"$cgroup/cgroup.procs"} /proc/[0-9]*/stat
    } 2>/dev/null | awk -v main="$main" -v main_ticks="$main_ticks" '
        NF == 1 { if ($1 > 1) member[$1]; next }
        {
            # The command name may contain spaces and parentheses.
            pid = $1; sub(/.*\) /, "")
            # A zombie holds its files and ports for as long as it has other threads.
            if ($1 ~ /[ZXx]/ && $18 <= 1) next
            pids[++count] = pid; parent[pid] = $2; session[pid] = $4; ticks[pid] = $20
        }
        END {
            alive = (main in ticks) && ((main in member) || ticks[main] == main_ticks)
            if (alive) { member[main]; print main, ticks[main] }
            do {
                grown = 0
                for (i = 1; i <= count; i++) {
                    pid = pids[i]
                    if (pid in member) continue
                    if ((parent[pid] in member) || (alive && session[pid] == main)) { member[pid]; grown = 1 }
                }
            } while (grown)
            for (i = 1; i <= count; i++)
                if ((pids[i] in member) && !(alive && pids[i] == main)) print pids[i], ticks[pids[i]]
        }'
}

# Succeeds if the service certainly has no process, which it finds out without starting any program.
is_gone() {
    set -- "$cgroup"/*/cgroup.procs
    [ -n "$cgroup" ] && [ ! -e "$1" ] && [ ! -e "/proc/${main:-none}" ] && ! has_member
}

has_member() { read -r _ <"$cgroup/cgroup.procs"; } 2>/dev/null

# Prints "listens SOCKET /proc/PID/fd" for those of the pids $@ that listen on a port of the service.
servers() {
    sockets=$(for port in $ports; do listeners "$port"; done)
    [ -n "$sockets" ] || return 0
    directories=
    for pid; do directories="$directories /proc/$pid/fd"; done
    set -- $sockets
    tests=-false
    while [ $# -ge 2 ]; do tests="$tests -o -lname socket:?$2?" && shift 2; done
    (set -f && find $directories \( $tests \) -printf 'listens %l %h\n' 2>/dev/null)
    return 0
}

# The input of `ServiceStatus::parse`.
status() {
    read -r now _ </proc/uptime
    members=$(list) || exit 1
    printf 'uptime %s\n%s\n' "$now" "$members"
    set -- $members
    pids=
    if [ $# -gt 2 ]; then
        while [ $# -ge 2 ]; do pids="$pids $1" && shift 2; done
        servers $pids
    fi
    export_log && exits
}

running() { [ -n "$(list)" ]; }

# To list TCP sockets in /proc, the kernel walks its whole table of connections. `ss` asks for listeners only.
listening() {
    case $1 in
        */*) sockets=$(listeners "$1") ;;
        *) sockets=$(ss -Hltn "sport = :$1" 2>/dev/null) || sockets=$(listeners "$1") ;;
    esac
    [ -n "$sockets" ] || die "nothing listens on port $1"
}

kill_all() {
    rounds=0
    while members=$(list) && [ -n "$members" ]; do
        pids=$(echo "$members" | cut -d ' ' -f 1)
        [ $((rounds += 1)) -le 200 ] || die "$name still has processes after SIGKILL:" $pids
        kill -KILL $pids 2>/dev/null
        if [ $rounds -le 3 ]; then sleep 0.005; else sleep 0.05; fi
    done
}

# Prints the pids that a graceful stop should signal now: the main process, which may stop the others
# in its own way, and once it has gone, those that have no parent in the service.
stop_targets() {
    members=" $(list | cut -d ' ' -f 1 | tr '\n' ' ')"
    locate
    case $members in *" ${main:-none} "*) echo "$main" && return ;; esac
    for pid in $members; do
        parent=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$pid/status" 2>/dev/null)
        case $members in *" $parent "*) ;; *) echo "$pid" ;; esac
    done
}

# The time since boot, which clock faults do not change.
seconds() { read -r now _ </proc/uptime && echo "${now%.*}"; }

# Stops the service gracefully, or kills it after $1 seconds. Prints the input of `Termination::parse`.
terminate() {
    suppress_restart || exit 1
    running || return 0
    deadline=$(($(seconds) + $1 + 1)) known_exits=$(exits | wc -l) asked=' '
    locate
    if [ -z "$stop_command" ] && [ -n "$image" ] && [ -s "$image/stop-signal" ]; then
        stop_command="kill -$(cat "$image/stop-signal") $main"
    fi
    if [ -n "$stop_command" ]; then
        timeout -s KILL "$1" sh -c "$stop_command" </dev/null >>"$log_file" 2>&1
        result=$?
        echo "command $result"
        [ $result != 0 ] || asked=" $main "
    fi
    while running; do
        if [ "$(seconds)" -ge $deadline ]; then
            echo killed
            stop
            return
        fi
        for pid in $(stop_targets); do
            case $asked in *" $pid "*) continue ;; esac
            asked="$asked$pid "
            kill -TERM "$pid" 2>/dev/null && echo signalled
        done
        sleep 0.1
    done
    # The exit is recorded a moment after the process has gone, and must precede the next start.
    for _ in 1 2 3 4 5 6 7 8 9 10; do
        export_log
        [ "$(exits | wc -l)" -le "$known_exits" ] || { exits | tail -n 1 && return; }
        sleep 0.1
    done
}

# Succeeds if the root directory of process $1 is $2.
# shellcheck disable=SC3013 # dash, bash and BusyBox all have -ef, as does POSIX since 2024.
has_root() { [ "/proc/$1/root" -ef "$2" ]; }

# Prints the pids that use a file below directory $1: as a program or a library, as an open file, or
# as the first operand, which is all that remains of a script. In an image, it is their root directory.
using() {
    real=$(realpath "$1") || exit 1
    for pid in $(list | cut -d ' ' -f 1); do
        {
            ! has_root "$pid" "$real/root" || echo "$real/root"
            sed -n 's|^[^/]*/|/|p' "/proc/$pid/maps"
            readlink "/proc/$pid"/fd/*
            tr '\n\0' ' \n' <"/proc/$pid/cmdline" | sed '1!{/^-/!q}'
        } 2>/dev/null | given="$1/" real="$real/" awk -v pid="$pid" '
            index($0, ENVIRON["given"]) == 1 || index($0, ENVIRON["real"]) == 1 { found = 1 }
            END { if (found) print pid }'
    done
}

update_seed() {
    copy=$records/seed/${1#"$data"/}
    [ -z "$data" ] || [ ! -f "$copy" ] || { cp -a "$1" "$copy" && sync "$copy"; }
}

wipe() {
    real=$(owned_data) || exit 1
    ! running || die "stop $name before wiping its data"
    empty_directory "$real" && sync -f "$real"
}

# Prints the files that match the log patterns. With an empty IFS, only globbing applies.
matching_logs() {
    printf '%s\n' "$log_patterns" | while IFS= read -r pattern; do
        IFS=
        for file in $pattern; do [ ! -f "$file" ] || printf '%s\n' "$file"; done
    done
}

# Logs that exist already are not ours to delete, and this run must not be blamed for their
# contents. Their length and the checksum of their end tell where this run's part begins.
fingerprint() { tail -c "+$(($2 > 4096 ? $2 - 4095 : 1))" "$1" | head -c "$(($2 > 4096 ? 4096 : $2))" | cksum; }

prepare() {
    open_state "services/$name"
    echo "$name" >>"$state/order"
    matching_logs | while IFS= read -r file; do
        size=$(stat -L -c %s "$file")
        echo "$size $(fingerprint "$file" "$size")" >"$records/log-$(key "$file")"
    done
    prepare_backend
}

# Prints "LENGTH PATH" for each log that still begins with what it held before this run.
preexisting_logs() {
    matching_logs | while IFS= read -r file; do
        record=$records/log-$(key "$file")
        if [ -e "$record" ] && read -r size sum <"$record" && [ "$(fingerprint "$file" "$size")" = "$sum" ]; then
            printf '%s %s\n' "$size" "$file"
        fi
    done
}

# The marker is `TRUNCATED` of excerpt.rs.
log_tail() { export_log && tail -n 8 "$log_file" | LC_ALL=C sed -E 's/^(.{500}).+/\1 [truncated]/'; }
