# Control of an existing systemd unit, which was active when the run began and is left active.

override=$(restart_override "$unit")

locate() {
    main= main_ticks= cgroup=
    properties=$(systemctl show -p MainPID -p ControlGroup "$unit") || exit 1
    for property in $properties; do
        case $property in
            MainPID=*) main=${property#*=} ;;
            # An inactive unit has an empty path, which must not be taken for the root cgroup.
            ControlGroup=/?*) cgroup=$(cgroup_mount name=systemd)${property#*=} ;;
        esac
    done
}

marked() { :; }

started_by_deposed() { false; }

# `systemctl stop` would shut the unit down gracefully, along with the units that require it. The
# override is under /run, so it cannot outlive a reboot.
suppress_restart() {
    # A reload can take many seconds, and a kill gets here twice.
    [ -e "$override" ] && [ "$(systemctl show -p Restart "$unit")" = Restart=no ] && return
    mkdir -p "${override%/*}" && : >"$records/reload" &&
        printf '[Service]\nRestart=no\nRestartForceExitStatus=\n' >"$override" && systemctl daemon-reload
}

stop() { suppress_restart && kill_all; }

start() {
    if [ -e "$records/reload" ]; then
        rm -f "$override"
        rmdir "${override%/*}" 2>/dev/null
        systemctl daemon-reload && rm -f "$records/reload" || exit 1
    fi
    running && return
    # This also resets the start rate limit, which repeated kills would reach.
    systemctl reset-failed "$unit" 2>/dev/null
    # A unit of Type=notify may not finish starting until its peers are back.
    systemctl start --no-block "$unit" || exit 1
    rounds=0
    until running || systemctl -q is-failed "$unit" || [ $((rounds += 1)) -gt 50 ]; do sleep 0.2; done
}

bootstrap() { :; }

shut_down() { :; }

release() {
    start
    running || die "$unit was active before the run and does not start: see journalctl -u $unit"
}

owned_data() {
    [ -n "$data" ] || die "$name has no data directory: set \`data\` in system.toml"
    [ "$allow_data_loss" = true ] || die "$data belongs to $unit: pass --allow-data-loss to let faults damage it"
    real=$(realpath -e "$data") || exit 1
    check_not_system_directory "$real"
    printf '%s\n' "$real"
}

# A cursor, unlike a time, is not affected by clock faults.
prepare_backend() {
    journalctl -q -u "$unit" -n 1 --show-cursor | sed -n 's/^-- cursor: //p' >"$records/cursor"
    : >>"$log_file" && chmod 600 "$log_file" && sync "$log_file"
}

# Appends the new part of the unit's journal to the log file.
export_log() (
    exec 9>"$records/journal.lock" && flock -w 20 9 || die "cannot lock $records/journal.lock"
    cursor=$(cat "$records/cursor")
    journalctl -q -a -u "$unit" -o cat --show-cursor ${cursor:+"--after-cursor=$cursor"} >"$records/journal" || exit 1
    cursor=$(sed -n '$s/^-- cursor: //p' "$records/journal")
    [ -n "$cursor" ] || exit 0
    sed '$d' "$records/journal" >>"$log_file" && printf '%s\n' "$cursor" >"$records/cursor" || exit 1
    # systemd logs every exit of the main process but a successful one.
    awk -v prefix="${unit%.service}.service: Main process exited, code=" 'index($0, prefix) == 1 {
        status = $NF; sub(/^status=/, "", status)
        print "exit", status + ($0 ~ /code=exited/ ? 0 : 128), "-" }' "$records/journal" >>"$records/exits"
)

exits() { [ ! -e "$records/exits" ] || cat "$records/exits"; }
