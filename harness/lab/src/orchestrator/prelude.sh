# The beginning of an orchestrator's script, which root runs on every node after each boot.
#
#   NODE, NODES         the node's number, and the number of nodes
#   USER_NAMESPACE      the path of the user namespace that owns the node's network, if it has one
#   /run/lab            the directory that all nodes share with the controller
#   /run/lab-images     the image archives to load
#   /run/lab-packages   the packages from conda-forge

set -eu
for bin in /run/lab-packages/*/bin; do PATH=$bin:$PATH; done
logs=/var/log/lab
mkdir -p $logs

# keep NAME COMMAND...: runs a daemon, and restarts it whenever it ends.
keep() {
    log=$logs/$1.log
    shift
    while :; do
        "$@" || echo "exit status $?"
        sleep 1
    done >>"$log" 2>&1 &
}

# await NAME COMMAND...: repeats a command until it succeeds, or fails with the end of that daemon's log.
await() {
    daemon=$1 deadline=$(($(date +%s) + 240))
    shift
    until "$@" >/dev/null 2>&1; do
        if [ "$(date +%s)" -gt $deadline ]; then
            echo "$daemon is not ready: $(tail -c 300 "$logs/$daemon.log")"
            exit 1
        fi
        sleep 0.3
    done
}

