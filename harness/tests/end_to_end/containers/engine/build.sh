# Writes etcd.tar, an image with this machine's etcd and a shell.
set -eu
mkdir -p image/root/bin && cd image
for program in etcd etcdctl sh; do
    path=$(command -v $program)
    cp "$path" root/bin
    ldd "$path" | grep -o '/[^ ]*' | xargs cp -L --parents -t root
done
tar -C root -cf layer.tar .
cat >config.json <<END
{
  "os": "linux",
  "architecture": "amd64",
  "config": { "Env": ["PATH=/bin"], "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} } },
  "rootfs": { "type": "layers", "diff_ids": ["sha256:$(sha256sum <layer.tar | cut -c 1-64)"] }
}
END
echo '[{ "Config": "config.json", "RepoTags": ["deposed.invalid/etcd:latest"], "Layers": ["layer.tar"] }]' >manifest.json
tar -cf ../etcd.tar manifest.json config.json layer.tar
cd .. && rm -r image
