# Fetches one version of a store into the cache, through the mirrors that micromamba and apt are
# configured with. Prints the directory, the full version and the origin, one per line, after a line
# "progress: ..." for each slow step.
# Arguments: NODE_DIR VERSION CONDA_PACKAGE [DEBIAN_PACKAGE...]

node_dir=$1 version=$2 conda=$3
shift 3
umask 022
progress() { echo "progress: $*"; }
cache=${node_dir%/*}
mkdir -p "$cache" 2>/dev/null && [ -w "$cache" ] || cache=${XDG_CACHE_HOME:-$HOME/.cache}/deposed/stores
mkdir -p "$cache" && dir=$(realpath "$cache")/${node_dir##*/} || exit 1
# A version that is cached need not wait for the download of another.
[ -s "$dir.origin" ] && [ -d "$dir" ] || {
    exec 9<"$cache" && { flock -n 9 || { progress "waiting for another download" && flock 9; }; }
} || exit 1
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work"' EXIT

note() { printf '\n  %s' "$*" >&2 && return 1; }

from_conda() {
    [ -n "$conda" ] || return 1
    command -v micromamba >/dev/null || note "conda-forge: micromamba is not installed" || return
    progress "fetching $conda $version from conda-forge"
    # Conda packages embed their prefix, which has to be the path on the nodes.
    micromamba create -y -p "$dir" --relocate-prefix "$node_dir" --override-channels -c conda-forge \
        "$conda=$version" >"$work/log" 2>&1 ||
        note "conda-forge:" "$(grep -m 1 -o "$conda .*does not exist" "$work/log" || tail -n 1 "$work/log")" || return
    found=$(ls "$dir/conda-meta" | sed -n "s/^$conda-\([0-9][^-]*\)-[^-]*\.json$/\1/p") origin=conda-forge
    # These records contain dates, which would make the checksum differ between fetches.
    rm -rf "$dir/conda-meta"
}

# Runs an apt tool with state of its own, leaving the machine's untouched. It reads the machine's
# sources, unless there is a `sources.list` here.
private() {
    [ ! -e sources.list ] || set -- "$@" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=-
    "$@" -o Dir::State::Lists="$work/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$work" \
        -o APT::Default-Release= -o Acquire::Languages=none
}

# Debian's mirrors serve all of its releases. On a derivative, only its own release is searched.
from_debian() {
    [ $# -gt 0 ] || return 1
    command -v apt-get >/dev/null || note "Debian: this machine has no apt-get" || return
    distribution=$(. /etc/os-release && echo "${NAME%% *}")
    codename=$(. /etc/os-release && echo "${VERSION_CODENAME:-sid}")
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' \
        "Release: $codename" "Component: main" 2>/dev/null | grep -m 1 -i debian)
    [ "$distribution" = Debian ] || mirror=
    mkdir -p "$work/lists/partial" && cd "$work" || return 1
    for suite in "$codename" ${mirror:+stable testing unstable oldstable}; do
        release="$distribution $suite"
        progress "looking for $1 $version in $release"
        [ -z "$mirror" ] ||
            echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $suite main" >sources.list
        private apt-get -qq --error-on=any update >log 2>&1 || note "$release: $(tail -n 1 log)" || continue
        found=$(private apt-cache show --no-all-versions "$1" 2>/dev/null | sed -n 's/^Version: \([0-9]*:\)\{0,1\}//p')
        case $found- in
            "$version"[-.+~]*) origin=$release ;;
            *) note "$release has ${found:-no $1}" || continue ;;
        esac
        progress "fetching $1 $found from $origin"
        private apt-get -qq download "$@" >log 2>&1 || note "$origin: $(tail -n 1 log)" || return
        for package in *.deb; do dpkg-deb -x "$package" "$dir" || return; done
        return
    done
    return 1
}

# The origin is written last, and marks the entry as complete.
if [ ! -s "$dir.origin" ] || [ ! -d "$dir" ]; then
    [ -n "$conda$*" ] || note "[builds] names neither a \`conda\` nor a \`debian\` package" || exit
    rm -rf "$dir" "$dir.origin"
    from_conda || { rm -rf "$dir" && from_debian "$@"; } || { rm -rf "$dir" && exit 1; }
    printf '%s\n' "$found" "$origin" >"$dir.origin"
fi
printf '%s\n' "$dir" && cat "$dir.origin"
