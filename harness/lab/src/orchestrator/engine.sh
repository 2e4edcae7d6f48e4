# Starts $engine, which is docker or podman. $project is the path of /run/lab-project on the controller, or empty.

# An overlay cannot write to the node's root, which is an overlay itself. This is on the disk below it.
state=/var/cache/lab-engine
socket=/run/lab/engine.sock
rm -f $socket

# Compose names the sources of bind mounts by their paths on the controller. Writes stay on the node.
if [ -n "$project" ]; then
    mkdir -p $state/project $state/work "$project"
    mount -t overlay -o lowerdir=/run/lab-project,upperdir=$state/project,workdir=$state/work project "$project"
fi

# A container gets a /proc of its own, in which a privileged one could change the machine's sysctls.
real=$(command -v runc || command -v crun)
runtime=$state/${real##*/}
mkdir -p $state
cat >"$runtime" <<END
#!/bin/sh
for word; do
    [ "\$option" = --log ] && log=\$word
    if [ "\$option" = --bundle ] && ! grep -qF '"/proc/sys"' "\$word/config.json"; then
        echo '{"level": "error", "msg": "a lab runs no privileged container; use cap_add"}' | tee \$log >&2
        exit 1
    fi
    option=\$word
done
exec $real "\$@"
END
chmod 755 "$runtime"

# The files in /etc replace the node's view of the machine's own settings.
start_docker() {
    mkdir -p /etc/docker
    printf '{"default-runtime": "lab", "runtimes": {"lab": {"path": "%s"}}}' "$runtime" >/etc/docker/daemon.json
    keep docker dockerd --data-root $state/docker --host unix:///run/docker.sock --host unix://$socket
    await docker docker --host unix://$socket version
}

start_podman() {
    mkdir -p /etc/containers
    rm -rf /etc/containers/containers.conf.d
    cat >/etc/containers/storage.conf <<END
[storage]
driver = "overlay"
graphroot = "$state/podman"
runroot = "/run/containers/storage"
END
    # A node has neither systemd nor a journal, and its cgroup may have no controller.
    cat >/etc/containers/containers.conf <<END
[containers]
log_driver = "k8s-file"
pids_limit = 0
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "${real##*/}"
[engine.runtimes]
${real##*/} = ["$runtime"]
[network]
network_backend = "netavark"
END
    keep podman podman system service --time 0 unix://$socket
    await podman podman --url unix://$socket version
}

"start_$engine"
for image in /run/lab-images/*; do
    "$engine" load --quiet --input "$image"
done
