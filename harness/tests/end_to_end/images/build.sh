# Writes Debian's etcd as the Docker archive $1. The image has no shell, and its second layer deletes
# a file of the first. $2 is its user.
set -eu
archive=$(realpath "$1") work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p 1/opt/etcd 2/opt/etcd
for program in etcd etcdctl; do
    path=$(command -v $program)
    cp "$path" 1/opt/etcd
    ldd "$path" | grep -o '/[^ ]*' | xargs cp -L --parents -t 1
done
touch 1/opt/etcd/deleted 2/opt/etcd/.wh.deleted
for layer in 1 2; do tar -C $layer -cf $layer.tar .; done
digest() { echo "\"sha256:$(sha256sum <"$1" | cut -c 1-64)\""; }
cat >config.json <<END
{
  "os": "linux",
  "architecture": "amd64",
  "config": {
    "Entrypoint": ["./etcd", "--logger", "zap"],
    "Env": ["PATH=/opt/etcd", "ETCD_DATA_DIR=/etcd-data"],
    "User": "$2",
    "StopSignal": "SIGINT",
    "WorkingDir": "/opt/etcd",
    "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} },
    "Volumes": { "/etcd-data": {} }
  },
  "rootfs": { "type": "layers", "diff_ids": [$(digest 1.tar), $(digest 2.tar)] }
}
END
echo '[{ "Config": "config.json", "Layers": ["1.tar", "2.tar"] }]' >manifest.json
tar -cf "$archive" manifest.json config.json 1.tar 2.tar
