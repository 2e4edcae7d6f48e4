//! Three emulated Debian machines on a bridge in a private network namespace.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use deposed_lab::Hub;
use deposed_lab::packages::{self, Install, Package};

use crate::support::succeeded;

const BUILD_SCRIPT: &str = include_str!("build-image.sh");

/// `norandmaps` lets the emulator reuse translated code, which makes starting processes much faster.
const KERNEL_ARGS: &str = "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off nokaslr \
    norandmaps no_timer_check tsc=reliable cryptomgr.notests init_on_alloc=0 audit=0";

/// The running guests, which are killed on drop. Their disk writes are discarded.
pub(super) struct Guests {
    /// The directory with `cluster.toml` and the console logs. It is kept for debugging.
    pub(super) dir: PathBuf,
    image: PathBuf,
    emulators: Vec<Child>,
}

impl Guests {
    /// Starts the guests and moves this thread into their network. Does not wait for the boot.
    pub(super) fn start() -> Self {
        let image = build_image();
        let dir = image.with_file_name("vm-test");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir(&dir).unwrap();
        Hub::enter().unwrap();
        sh(
            &dir,
            "ip link set lo up; ip link add br0 up type bridge; ip addr add 10.74.0.254/24 dev br0
            for n in n1 n2 n3; do
                ip tuntap add $n mode tap; ip link set $n master br0 up; mkfifo $n.in $n.out
            done",
        );
        // Halting the CPU and resetting the machine discards its memory, as a power cut does.
        let mut cluster = String::from(
            r#"user = "admin"
            key = "../vm-image/id"
            known_hosts = "../vm-image/known_hosts"
            ssh_config = "none"
            clock = "own"
            power.off = 'printf "stop\nsystem_reset\n" >$DEPOSED_NODE.in'
            power.on = 'echo cont >$DEPOSED_NODE.in'
            "#,
        );
        // Guests read the host's TSC, and would miscalibrate it while the host is busy.
        let cpu = fs::read_to_string("/proc/cpuinfo").unwrap();
        let bogomips = cpu.lines().find_map(|line| line.strip_prefix("bogomips\t: ")).unwrap();
        let tsc = format!("tsc_early_khz={:.0}", bogomips.parse::<f64>().unwrap() * 500.0);
        let emulators = (1..=3).map(|i| {
            cluster += &format!("[[nodes]]\nname = 'n{i}'\naddr = '10.74.0.{i}'\n");
            let args = format!(
                "--pdeathsig KILL qemu-system-x86_64 -accel tcg -m 512 -nodefaults -display none
                -kernel ../vm-image/kernel -serial file:n{i}.console -monitor pipe:n{i}
                -drive file=../vm-image/disk,format=raw,if=none,id=disk,snapshot=on
                -device nvme,drive=disk,serial=1 -netdev tap,id=net,ifname=n{i},script=no,downscript=no
                -device virtio-net-pci,netdev=net,romfile=,mac=02:00:00:00:00:0{i}"
            );
            let mut qemu = Command::new("setpriv");
            qemu.args(args.split_whitespace()).current_dir(&dir).stdin(Stdio::null());
            qemu.args(["-append", &format!("{KERNEL_ARGS} {tsc} systemd.hostname=n{i}")]).spawn().unwrap()
        });
        let emulators = emulators.collect();
        fs::write(dir.join("cluster.toml"), cluster).unwrap();
        Self { dir, image, emulators }
    }

    /// Runs a script as root on guest 1, 2 or 3 with OpenSSH, independently of the code under test.
    pub(super) fn run(&self, node: u8, script: &str) -> Result<String, String> {
        let options = "-F none -i id -o UserKnownHostsFile=known_hosts -o BatchMode=yes \
            -o ConnectTimeout=30 -o KexAlgorithms=curve25519-sha256";
        let mut ssh = Command::new("ssh");
        ssh.current_dir(&self.image).args(options.split(' ')).arg(format!("admin@10.74.0.{node}"));
        let output = ssh.args(["sudo sh -ec", &deposed_core::quote(script)]).output().unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8_lossy(&output.stdout).trim().into()),
            false => Err(format!("{output:?}")),
        }
    }
}

impl Drop for Guests {
    fn drop(&mut self) {
        for emulator in &mut self.emulators {
            let _ = emulator.kill();
            let _ = emulator.wait();
        }
    }
}

/// Builds the image unless the cached one came from the same script. Returns its directory.
fn build_image() -> PathBuf {
    let needed = [("qemu-system-x86_64", "qemu-system-x86"), ("mmdebstrap", "mmdebstrap")];
    let needed = needed.map(|(program, package)| Package::providing(program, package));
    let needed = [&needed[..], &packages::lab_requirements()].concat();
    packages::ensure(&needed, Install::Yes, &mut |line| println!("{line}")).unwrap();
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("vm-image");
    let stamp = dir.join("built-from");
    if !fs::read_to_string(&stamp).is_ok_and(|script| script == BUILD_SCRIPT) {
        fs::create_dir_all(&dir).unwrap();
        sh(&dir, BUILD_SCRIPT);
        fs::write(stamp, BUILD_SCRIPT).unwrap();
    }
    dir
}

/// Runs a script in its own mount namespace, so that a failed image build leaves no mounts.
fn sh(dir: &Path, script: &str) {
    succeeded(
        Command::new("unshare")
            .args(["-m", "sh", "-ec", script])
            .current_dir(dir)
            .output()
            .unwrap(),
    );
}
