# Writes base.tar, the image deposed.invalid/base. A container of it runs this machine's programs by mounting /usr.
# Without a command it only waits, so it also serves as the sandbox of a pod.
# Argument: the path of catatonit, which is linked statically.

umask 022
mkdir image && cd image || exit
mkdir -p root/etc root/usr root/run root/var
mkdir -m 1777 root/tmp root/var/tmp
ln -s ../run root/var/run
for link in bin sbin lib lib64; do ln -s usr/$link root/$link; done
cp /etc/passwd /etc/group root/etc
# Some programs in /usr, such as awk, are links that lead through this directory.
mkdir root/etc/alternatives
find /etc/alternatives -lname '*bin/*' -exec cp -P -t root/etc/alternatives {} + || true
cp "$1" root/pause
tar -C root -cf layer.tar .

cat >config.json <<END
{
  "os": "linux",
  "architecture": "amd64",
  "config": {"Cmd": ["/pause", "-P"], "Env": ["PATH=/usr/sbin:/usr/bin"]},
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}
}
END
echo '[{"Config": "config.json", "RepoTags": ["deposed.invalid/base:latest"], "Layers": ["layer.tar"]}]' >manifest.json
tar -cf ../base.tar manifest.json config.json layer.tar
cd .. && rm -r image
