# Starts Kubernetes on a node. Node N has the address $network.N, and its pods have 10.244.N.0/24.

api=https://$network.$NODES:6443
# This file exists after a reboot, when nobody waits for this script, and a fault may keep the API server away.
has_joined=/var/cache/containerd/joined
cd /run/lab || exit

# Runs a command as root of the user namespace. Fewer garbage collections shorten the start.
confined() {
    nsenter --target "$holder" --user --mount --uts --ipc env -C /run/lab GOGC=200 "$@"
}

# request PATH CURL_OPTION...: asks the API server, at a fraction of the cost of kubectl.
request() {
    path=$1
    shift
    curl -sf -m 10 --cacert ca.crt --cert admin.crt --key admin.key "$@" "$api$path"
}

patch_node() {
    request "/api/v1/nodes/n$NODE" -X PATCH -H 'Content-Type: application/merge-patch+json' -d "$1"
}

own() {
    install -d -o $root_id -g $root_id "$@"
}

make_directories() {
    own /run/containerd /run/netns /run/mount /run/cni /run/cni/state /var/cache/containerd /var/cache/etcd \
        /var/log/pods /var/log/containers $data $data/kubelet
    install -o $root_id /dev/null /run/xtables.lock
    # The machine may have files of its own in these two.
    mount --bind -o X-mount.mkdir $data/kubelet /var/lib/kubelet
    mount --bind -o X-mount.mkdir /run/cni/state /var/lib/cni
    [ -e $has_joined ] || own -m 777 $(seq -f "$data/volumes/%g" $volumes)
    sync -f $data
}

# With a cgroup to manage, runc gives each container one of its own.
delegate_cgroup() {
    mkdir -p /sys/fs/cgroup/kubernetes/daemons
    chown -R $root_id:$root_id /sys/fs/cgroup/kubernetes
    echo $$ >/sys/fs/cgroup/kubernetes/daemons/cgroup.procs
}

# Starts a process that holds the other namespaces of the daemons, which the user namespace must own too.
# The kernel lets a user namespace mount proc and sysfs only where it has them with no part covered. Those
# are mounted in a directory that the namespace cannot enter.
make_namespaces() {
    mkdir -m 700 /run/lab-mounts
    unshare --mount sh -ec '
        mount -t proc -o X-mount.mkdir proc /run/lab-mounts/proc
        mount -t sysfs -o X-mount.mkdir sysfs /run/lab-mounts/sys
        mount -o remount,rw /run/lab-mounts/sys
        exec nsenter --user="$USER_NAMESPACE" unshare --mount --uts --ipc --propagation shared sleep infinity
    ' >$logs/unshare.log 2>&1 &
    holder=$!
    await unshare grep -qx sleep /proc/$holder/comm
}

connect_pods() {
    echo 1 >/proc/sys/net/ipv4/ip_forward
    ip address add 169.254.20.10/32 dev lo scope host
    for other in $(seq "$NODES"); do
        [ "$other" = "$NODE" ] || ip route add "10.244.$other.0/24" via "$network.$other"
    done
    cat >/run/cni/pods.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.244.$NODE.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
]}
END
}

start_api_server() {
    # Its ports are unusual, to leave the usual ones to a pod in the node's network.
    keep etcd confined etcd --data-dir=/var/cache/etcd --unsafe-no-fsync --heartbeat-interval=20 --election-timeout=100 \
        --listen-client-urls=http://127.0.0.1:6479 --advertise-client-urls=http://127.0.0.1:6479 \
        --listen-peer-urls=http://127.0.0.1:6480
    # Without that plugin, a new node need not wait for a controller to remove its first taint.
    keep kube-apiserver confined kube-apiserver --etcd-servers=http://127.0.0.1:6479 \
        --advertise-address="$network.$NODE" --service-cluster-ip-range=10.96.0.0/16 \
        --tls-cert-file=server.crt --tls-private-key-file=server.key --client-ca-file=ca.crt --authorization-mode=RBAC \
        --service-account-key-file=server.crt --service-account-signing-key-file=server.key \
        --service-account-issuer=https://kubernetes.default.svc.cluster.local \
        --kubelet-client-certificate=admin.crt --kubelet-client-key=admin.key --kubelet-preferred-address-types=InternalIP \
        --allow-privileged --disable-admission-plugins=TaintNodesByCondition
}

start_controllers() {
    set -- --kubeconfig=kubeconfig --leader-elect=false --secure-port=0 --kube-api-qps=200 --kube-api-burst=200
    keep kube-scheduler confined kube-scheduler "$@"
    keep kube-controller-manager confined kube-controller-manager "$@" --root-ca-file=ca.crt \
        --service-account-private-key-file=server.key --flex-volume-plugin-dir=/var/lib/kubelet/volume-plugins
}

load_images() {
    await containerd test -S /run/containerd/containerd.sock
    for image in /run/lab-images/*; do
        zcat -f <"$image" | confined ctr -n k8s.io images import - >/dev/null ||
            { echo "cannot load the image ${image#/run/lab-images/*-}" && exit 1; }
    done
}

# start_node KUBELET_OPTION...
start_node() {
    keep kubelet confined kubelet --config=kubelet.yaml --kubeconfig=kubeconfig --node-ip="$network.$NODE" "$@"
    # The zeros leave the kernel's settings as they are.
    keep kube-proxy confined kube-proxy --kubeconfig=kubeconfig --proxy-mode=iptables --oom-score-adj=0 \
        --conntrack-max-per-core=0 --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0
    keep coredns confined coredns -conf Corefile
}

is_ready() {
    request "/api/v1/nodes/n$NODE" | grep -q '"KubeletReady"'
}

has_services() {
    iptables -t nat -S KUBE-SERVICES | grep -qF 10.96.0.1/
}

make_directories
delegate_cgroup
make_namespaces
connect_pods
role=node-role.kubernetes.io/control-plane
[ "$NODE" != "$NODES" ] || start_api_server
keep containerd confined containerd --config containerd.toml
if [ ! -e $has_joined ]; then
    load_images
    # A daemon that finds no API server backs off for seconds.
    [ "$NODE" != "$NODES" ] || { await kube-apiserver request /readyz && touch api-is-ready; }
    until [ -e api-is-ready ]; do sleep 0.1; done
fi
if [ "$NODE" = "$NODES" ]; then
    start_controllers
    start_node --register-with-taints=$role:NoSchedule
else
    start_node
fi
[ ! -e $has_joined ] || exit 0

[ "$NODE" != "$NODES" ] || kubectl --kubeconfig=kubeconfig create --cache-dir=/tmp/kubectl --validate=false -f storage.json >/dev/null
await kubelet is_ready
await kubelet patch_node "{\"spec\": {\"podCIDR\": \"10.244.$NODE.0/24\"}}"
await kube-proxy has_services
if [ "$NODE" = "$NODES" ]; then
    await kubelet patch_node "{\"metadata\": {\"labels\": {\"$role\": \"\"}}}"
    await kube-controller-manager request /api/v1/namespaces/default/serviceaccounts/default
fi
touch $has_joined
