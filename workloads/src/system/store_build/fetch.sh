# Fetches one version of a store into the cache, through the mirrors that micromamba, Maven and apt are
# configured with. Prints the directory, the full version and the origin, one per line, after a line
# "progress: ..." for each slow step.
# Arguments: NODE_DIR VERSION PROGRAM CONDA_PACKAGE MAVEN_ARTIFACTS JDK [DEBIAN_PACKAGE...]

node_dir=$1 version=$2 program=$3 conda=$4 maven=$5 jdk=$6
shift 6
umask 022
keyring=/usr/share/keyrings/debian-archive-keyring.gpg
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

# Copies the artifacts of the version or range $1, and all that they need to run, into the build.
resolve_artifacts() {
    {
        echo '<project><modelVersion>4.0.0</modelVersion><groupId>deposed</groupId><artifactId>store</artifactId>'
        echo '<version>1</version><dependencies>'
        for artifact in $maven; do
            echo "$artifact:$1" | awk -F : '{
                printf "<dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>\n", $1, $2, $3
            }'
        done
        echo '</dependencies></project>'
    } >"$work/pom.xml" &&
        mvn -B -q -f "$work/pom.xml" dependency:copy-dependencies -DincludeScope=runtime \
            -DoutputDirectory="$dir/libs" >"$work/log" 2>&1
}

# Puts the JDK into the build, and its `java` next to the program, where all commands find it first.
add_jdk() {
    command -v micromamba >/dev/null || note "JDK $jdk: it comes from conda-forge, but micromamba is not installed" || return
    progress "fetching JDK $jdk from conda-forge"
    micromamba create -y -p "$dir/jdk" --relocate-prefix "$node_dir/jdk" --override-channels -c conda-forge \
        "openjdk=$jdk" >"$work/log" 2>&1 ||
        note "JDK $jdk:" "$(grep -m 1 -o "openjdk .*does not exist" "$work/log" || tail -n 1 "$work/log")" || return
    rm -rf "$dir/jdk/conda-meta" && ln -s ../jdk/bin/java "$dir/bin/java" &&
        java=$node_dir/bin/java origin="Maven, with JDK $jdk"
}

# The build has the jars in `libs`, and its program runs `java` with them as the class path.
from_maven() {
    [ -n "$maven" ] || return 1
    command -v mvn >/dev/null || note "Maven: mvn is not installed; on Debian, install the package maven" || return
    first=${maven%% *}
    progress "fetching $first $version with Maven"
    resolve_artifacts "$version" || resolve_artifacts "[$version,$version.99999]" ||
        note "Maven:" "$(grep -m 1 ERROR "$work/log" | cut -c -400)" || return
    found=$(ls "$dir/libs" | sed -n "s/^${first#*:}-\([0-9].*\)\.jar$/\1/p" | head -n 1) origin=Maven
    java=java
    mkdir "$dir/bin" && { [ -z "$jdk" ] || add_jdk; } &&
        printf '#!/bin/sh\nexec %s -cp "%s/libs/*" "$@"\n' "$java" "$node_dir" >"$dir/bin/$program" &&
        chmod 755 "$dir/bin/$program"
}

# Runs an apt tool with state of its own, leaving the machine's untouched. It reads the machine's
# sources, unless there is a `sources.list` here.
private() {
    [ ! -e "$work/sources.list" ] || set -- "$@" -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=-
    "$@" -o Dir::State::Lists="$work/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$work" \
        -o APT::Default-Release= -o Acquire::Languages=none
}

# Prints the programs and libraries below a directory that are linked to others.
linked_files() {
    find "$1" -type f \( -perm /111 -o -name '*.so*' \) | while IFS= read -r file; do
        [ -z "$(patchelf --print-needed "$file" 2>/dev/null)" ] || printf '%s\n' "$file"
    done
}

# Unpacks the machine's own patchelf without installing it.
unpack_patchelf() {
    command -v patchelf >/dev/null && return
    echo "deb [signed-by=$keyring] $mirror $codename main" >sources.list &&
        mkdir tool && private apt-get -qq -o APT::Get::List-Cleanup=0 --error-on=any update &&
        (cd tool && private apt-get -qq download patchelf && dpkg-deb -x ./*.deb .) && PATH=$work/tool/usr/bin:$PATH
}

# The packages of another release need its libraries, libc among them. This copies those into the
# build, and makes the build's programs load them and nothing else do so.
add_libraries() {
    mv sources.list release.list && unpack_patchelf && mv release.list sources.list || return
    [ -n "$(linked_files "$dir")" ] || return 0
    mkdir -p archives/partial needed "$dir/.libraries" &&
        private apt-get -qq -o Debug::NoLocking=1 --download-only --no-install-recommends install "$@" || return
    for package in archives/*.deb; do dpkg-deb -x "$package" needed || return; done
    for libraries in needed/lib/*-linux-gnu* needed/usr/lib/*-linux-gnu*; do
        [ ! -d "$libraries" ] || find "$libraries" -maxdepth 1 -name '*.so*' -exec cp -a -t "$dir/.libraries" {} + || return
    done
    linked_files "$dir" | while IFS= read -r file; do
        own=$(patchelf --print-rpath "$file")
        # A library inherits the search path of its program, unless it has one of its own.
        if loader=$(patchelf --print-interpreter "$file" 2>/dev/null) && [ "${file%/*}" != "$dir/.libraries" ]; then
            patchelf --set-interpreter "$node_dir/.libraries/${loader##*/}" "$file" || exit
        elif [ -z "$own" ]; then
            continue
        fi
        moved=$(echo ":$own" | sed "s|:/|:$node_dir/|g; s|:$||")
        patchelf --force-rpath --set-rpath "$node_dir/.libraries$moved" "$file" || exit
    done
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
            echo "deb [signed-by=$keyring] $mirror $suite main" >sources.list
        private apt-get -qq --error-on=any update >log 2>&1 || note "$release: $(tail -n 1 log)" || continue
        found=$(private apt-cache show --no-all-versions "$1" 2>/dev/null | sed -n 's/^Version: \([0-9]*:\)\{0,1\}//p')
        case $found- in
            "$version"[-.+~]*) origin=$release ;;
            *) note "$release has ${found:-no $1}" || continue ;;
        esac
        progress "fetching $1 $found from $origin"
        private apt-get -qq download "$@" >log 2>&1 || note "$origin: $(tail -n 1 log)" || return
        for package in *.deb; do dpkg-deb -x "$package" "$dir" || return; done
        [ "$suite" != "$codename" ] || return 0
        progress "fetching the libraries of $origin"
        add_libraries "$@" >log 2>&1 || note "the libraries of $origin: $(tail -n 1 log)"
        return
    done
    return 1
}

# The origin is written last, and marks the entry as complete.
if [ ! -s "$dir.origin" ] || [ ! -d "$dir" ]; then
    [ -n "$conda$maven$*" ] || note "[builds] names no \`conda\`, \`maven\` or \`debian\` package" || exit
    rm -rf "$dir" "$dir.origin"
    from_conda || { rm -rf "$dir" && from_maven; } || { rm -rf "$dir" && from_debian "$@"; } || { rm -rf "$dir" && exit 1; }
    printf '%s\n' "$found" "$origin" >"$dir.origin"
fi
printf '%s\n' "$dir" && cat "$dir.origin"
