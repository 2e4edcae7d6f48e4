# Installs the Debian packages in "$@" without starting their services.

# One installation at a time: the first to finish would remove the policy of the others.
mkdir -p /run/deposed
exec 9>/run/deposed/packages.lock
flock -w 240 9 || { echo "another installation is still running" >&2 && exit 1; }
policy=/usr/sbin/policy-rc.d
mark='# made by deposed while it installs packages; delete it if no installation is running'
# The administrator's own policy stays in force.
if [ ! -e "$policy" ] || grep -qF "$mark" "$policy"; then
    trap 'rm -f "$policy"' EXIT
    trap 'exit 1' HUP INT TERM
    printf '#!/bin/sh\n%s\nexit 101\n' "$mark" >"$policy"
    chmod 755 "$policy"
fi
export DEBIAN_FRONTEND=noninteractive
get() { apt-get -q -y -o DPkg::Lock::Timeout=120 "$@" >&2 </dev/null 9>&-; }
# Updating the package lists is slow, and only needed if they are missing or outdated.
get install --no-remove --no-install-recommends "$@" || {
    get update && get install --no-remove --no-install-recommends "$@"
}
