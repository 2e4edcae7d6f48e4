# Installs the Debian packages in "$@", on a node or on the controller. Their services are neither
# started nor enabled, and the services that were there before are left as they are.
# A shell does the cleaning up, so that it happens even if the controller is killed.

# One installation at a time: the first to finish would remove the policy of the others.
mkdir -p /run/deposed
exec 9>/run/deposed/packages.lock
flock -w 480 9 || { echo "another installation is still running" >&2 && exit 1; }

policy=/usr/sbin/policy-rc.d
saved=$policy.before-deposed
mark='# made by deposed while it installs packages; delete it if no installation is running'

packages() {
    dpkg-query -W -f '${db:Status-Status} ${binary:Package}\n' | sed -n '/^not-installed /d; /^config-files /d; s/^[^ ]* //p'
}
# The links that start a unit or an init script. One that a removed package left behind is not among
# them until its target is back.
links() {
    find /etc/systemd/system /etc/systemd/user /etc/rc[2-5S].d -type l -xtype f ! -name 'K[0-9][0-9]*' 2>/dev/null || true
}
packages_before=$(packages)
links_before=$(links)

# Debian's policy-rc.d can forbid starting a service, but nothing forbids enabling it. A package's
# later upgrades respect a missing systemd link and a K link, as they would after `systemctl disable`.
disable_new_services() {
    names=$(packages | grep -vxF "$packages_before" | xargs -r dpkg-query -L | sed 's|.*/||')
    links | grep -vxF "${links_before:-none}" | while read -r link; do
        target=$(readlink "$link")
        printf '%s\n' "$names" | grep -qxF "${target##*/}" || continue
        case $link in
        /etc/rc?.d/S*) mv "$link" "${link%/*}/K${link#/etc/rc?.d/S}" ;;
        *) rm "$link" ;;
        esac
    done
    if [ -d /run/systemd/system ]; then systemctl daemon-reload || true; fi
}
restore_policy() {
    rm -f "$policy"
    if [ -e "$saved" ] || [ -L "$saved" ]; then mv "$saved" "$policy"; fi
}
trap 'set +e; trap "" HUP INT TERM; disable_new_services; restore_policy' EXIT
trap 'exit 130' HUP INT TERM

# A policy that carries the mark was left by an installation that was killed.
if [ -e "$policy" ] || [ -L "$policy" ]; then
    grep -qsF "$mark" "$policy" || mv "$policy" "$saved"
fi
printf '#!/bin/sh\n%s\nexit 101\n' "$mark" >"$policy"
chmod 755 "$policy"

# needrestart would restart the running services whose libraries the installation upgrades.
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
# apt can wait for dpkg's lock, but not for those of its package lists and its downloads.
deadline=$(($(date +%s) + 300))
get() {
    until said=$(LANGUAGE=C apt-get -qq -y -o DPkg::Lock::Timeout=300 "$@" 2>&1 </dev/null 9>&-); do
        case $said in
        *'Could not get lock'*) [ "$(date +%s)" -lt $deadline ] && sleep 1 && continue ;;
        esac
        printf '%s\n' "$said" >&2
        return 1
    done
}
add() { get install --no-remove --no-upgrade --no-install-recommends "$@"; }
# Updating the package lists is slow, and only needed if they are missing or outdated.
add "$@" || { get update && add "$@"; }
