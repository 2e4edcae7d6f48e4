# Builds the guest image in the current directory: Debian with systemd, chrony, the etcd unit and a
# user `admin` with sudo. Leaves `disk`, `kernel`, the login key `id` and `known_hosts`.
set -eu

# The cloud kernel has NVMe and ext4 built in, so the guests need no initramfs.
if [ ! -e base.tar ]; then
    INITRD=No mmdebstrap --variant=apt --dpkgopt=force-unsafe-io \
        --include=linux-image-cloud-amd64,systemd-sysv,udev,dbus,chrony,openssh-server,sudo \
        --include=iproute2,nftables,iptables,procps,etcd-server,etcd-client bookworm partial.tar
    mv partial.tar base.tar
fi
rm -rf root disk id id.pub
mkdir root
tar -C root --numeric-owner -xf base.tar

ssh-keygen -q -t ed25519 -N '' -f id
echo "* $(cat root/etc/ssh/ssh_host_ed25519_key.pub)" >known_hosts
chroot root useradd --create-home --password '*' admin
install -D -m 644 id.pub root/home/admin/.ssh/authorized_keys
echo 'admin ALL=(ALL) NOPASSWD: ALL' >root/etc/sudoers.d/admin
rm -f root/etc/hostname root/etc/resolv.conf root/etc/update-motd.d/*
printf '127.0.0.1 localhost\n10.74.0.1 n1\n10.74.0.2 n2\n10.74.0.3 n3\n' >root/etc/hosts

# The guests differ only in the host name on the kernel's command line.
cat >root/usr/local/sbin/configure-node <<'END'
ip=10.74.0.$(hostname | tr -d n)
modprobe -a virtio_pci virtio_net
ip addr add $ip/24 dev eth0
ip link set eth0 up
cat >/etc/default/etcd <<EOF
ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
ETCD_ADVERTISE_CLIENT_URLS=http://$ip:2379
ETCD_LISTEN_PEER_URLS=http://$ip:2380
ETCD_INITIAL_ADVERTISE_PEER_URLS=http://$ip:2380
ETCD_INITIAL_CLUSTER=n1=http://10.74.0.1:2380,n2=http://10.74.0.2:2380,n3=http://10.74.0.3:2380
ETCD_HEARTBEAT_INTERVAL=500
ETCD_ELECTION_TIMEOUT=3000
EOF
# n1 serves time. The others would undo a clock jump within seconds unless chrony is paused.
case $ip in
*.1) printf 'local stratum 8\nallow\n' ;;
*) printf 'server 10.74.0.1 iburst minpoll 2 maxpoll 2\nmakestep 1 -1\n' ;;
esac >/etc/chrony/chrony.conf
END
units=root/etc/systemd/system
cat >$units/configure-node.service <<'END'
[Unit]
Before=etcd.service chrony.service ssh.service
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=/bin/sh /usr/local/sbin/configure-node
[Install]
WantedBy=multi-user.target
END
mkdir -p $units/etcd.service.d
printf '[Service]\nRestart=always\nTimeoutStartSec=600\n' >$units/etcd.service.d/site.conf
echo 'table inet site { chain input { type filter hook input priority 0; tcp dport 23 drop; }; }' \
    >root/etc/nftables.conf
chroot root systemctl --quiet enable configure-node nftables
# Every process is expensive under emulation.
chroot root systemctl --quiet mask systemd-udevd systemd-udev-trigger getty.target timers.target \
    e2scrub_reap ldconfig systemd-logind systemd-udevd-control.socket systemd-udevd-kernel.socket

cp root/boot/vmlinuz-* kernel
mkfs.ext4 -q -E lazy_itable_init=0 -d root disk 3G
rm -rf root
