//! The package installation script, run on a node with a recording `apt-get`.

use crate::support::{TestLab, succeeded};

const SCRIPT: &str = include_str!("../../../core/src/service/scripts/apt.sh");

/// Builds a package that enables its service. Of two other services, one is enabled beforehand and
/// one during the installation.
const PACKAGE: &str = r"set -e
units=/etc/systemd/system; wants=$units/toy.target.wants
mkdir -p $wants /etc/rc2.d /tmp/toy/DEBIAN /tmp/toy/opt/toy /tmp/toy/etc/init.d
touch $units/old.service $units/meanwhile.service /tmp/toy/opt/toy/toy.service /tmp/toy/etc/init.d/toy
ln -s $units/old.service $wants
cd /tmp/toy/DEBIAN
printf 'Package: toy\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: toy\n' >control
printf '#!/bin/sh\nln -s /opt/toy/toy.service %s %s\nln -s ../init.d/toy /etc/rc2.d/S01toy\n' \
    $units/meanwhile.service $wants >postinst
chmod 755 . postinst
dpkg-deb --build /tmp/toy /tmp/toy.deb";

#[test]
fn install_neither_starts_nor_enables_services_and_updates_lists_only_if_needed() {
    let lab = TestLab::up("install", 1);
    // The node sees this machine's files, so it would meet the policy of a real installation by another test.
    std::fs::create_dir_all("/run/deposed").unwrap();
    let installations = std::fs::File::create("/run/deposed/packages.lock").unwrap();
    installations.lock().unwrap();
    let on_n1 = |command: &str| succeeded(lab.ssh("n1", command));
    let fake = "#!/bin/sh\n\
        for word; do case $word in install | update) verb=$word;; esac; done\n\
        /usr/sbin/policy-rc.d; echo $verb policy=$? >> /tmp/calls\n\
        [ $verb = update ] && mkdir /tmp/unlocked && echo E: Could not get lock && exit 100\n\
        [ $verb = update ] && touch /tmp/lists\n\
        [ ! -e /tmp/toy.deb ] || dpkg -i /tmp/toy.deb\n\
        [ -e /tmp/lists ]\n";
    on_n1(&format!(
        "mkdir /tmp/fake && cat > /tmp/fake/apt-get << 'END'\n{fake}END\nchmod 755 /tmp/fake/apt-get"
    ));
    on_n1(&format!("cat > /tmp/install.sh << 'END'\n{SCRIPT}END"));
    let run = "PATH=/tmp/fake:$PATH sh -c \"$(cat /tmp/install.sh)\" install some-package && cat /tmp/calls";

    on_n1("rm -f /usr/sbin/policy-rc.d");
    // The first update meets the lock of another.
    let calls =
        ["install", "update", "update", "install"].map(|verb| format!("{verb} policy=101\n"));
    assert_eq!(on_n1(run), calls.concat());
    on_n1("test ! -e /usr/sbin/policy-rc.d");

    on_n1(
        "rm /tmp/calls; printf '#!/bin/sh\\nexit 104\\n' > /usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d",
    );
    assert_eq!(on_n1(run), "install policy=101\n");
    assert_eq!(on_n1("/usr/sbin/policy-rc.d; echo $?"), "104\n", "the host's own is back");
    on_n1("test ! -e /usr/sbin/policy-rc.d.before-deposed");

    on_n1(PACKAGE);
    on_n1(run);
    let links = "ls /etc/systemd/system/toy.target.wants; ls /etc/rc2.d | grep toy";
    assert_eq!(on_n1(links), "meanwhile.service\nold.service\nK01toy\n");
}
