# A kubelet and a container runtime, as far as the agent can see them.
#   runtime.sh pod UID           makes the network of a pod, and returns the pid of its sandbox
#   runtime.sh run UID NAME ...  runs a command as a container of that pod, again after each exit
# The containers of the pod `shared` have one pid namespace.
set -e
verb=$1 uid=$2 name=$3
pod=/var/lib/kubelet/pods/$uid
case $verb in
pod)
    mkdir -p "$pod"
    setsid -f unshare --net --pid --fork \
        sh -c 'ip link set lo up; read -r pid rest </proc/self/stat; echo $pid >"$0"; exec sleep 600' "$pod/sandbox"
    until test -s "$pod/sandbox"; do sleep 0.01; done
    cat "$pod/sandbox"
    ;;
run)
    shift 3
    logs=/var/log/pods/test_pod_$uid/$name root=$pod/$name
    mkdir -p "$logs" "$pod/containers/$name" "$root"/usr "$root"/proc "$root"/dev "$root"/volume "$root"/old
    touch "$pod/containers/$name/message" "$root/dev/termination-log" "$root/dev/null"
    chmod 777 "$root/volume"
    ln -s /volume "$root/data"
    for dir in bin lib lib64; do ln -s usr/$dir "$root/$dir"; done
    # Like a runtime, it prepares the container between the fork and the first program.
    prepare='
import ctypes, os, struct, sys
root, message, *command = sys.argv[1:]
if os.fork():
    os.wait()
    sys.exit()
os.setsid()
assert ctypes.CDLL(None).unshare(0x20000) == 0
assert os.system(f"""set -e; mount --bind {root} {root}; cd {root}; mount --bind -r /usr usr; mount -t proc proc proc
    mount --bind /dev/null dev/null; mount --bind {message} dev/termination-log; pivot_root . old; umount -l old""") == 0
os.chdir("/volume")
# A seccomp filter that fails the calls beyond number 1000 with ENOSYS.
code = ctypes.create_string_buffer(struct.pack("HBBI" * 4, 0x20, 0, 0, 0, 0x25, 0, 1, 1000, 6, 0, 0, 0x50026, 6, 0, 0, 0x7FFF0000))
assert ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", 4, ctypes.addressof(code))) == 0
os.setgid(70)
os.setuid(70)
os.execvpe(command[0], command, {"PATH": "/usr/bin", "ROLE": "store"})'
    starts=0 pids="unshare --pid"
    if [ "$uid" = shared ]; then pids="--pid --no-fork"; fi
    while test -d "$logs"; do
        nsenter -n -t "$(cat "$pod/sandbox")" $pids \
            /usr/bin/python3 -c "$prepare" "$root" "$pod/containers/$name/message" "$@" 2>&1 |
            while read -r line; do echo "$(date -u +%FT%T.%NZ) stdout F $line"; done >"$logs/$starts.log"
        starts=$((starts + 1))
        while test -e "$pod/back-off"; do sleep 0.01; done
    done
    ;;
esac
