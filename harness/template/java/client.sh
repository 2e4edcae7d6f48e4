#!/bin/sh
# Compiles the Java files here, once for each change, and runs Client with the jars in libs/. Needs a JDK 17 or later.
set -eu
command -v javac >/dev/null || { echo "this client needs a JDK: apt-get install default-jdk-headless" >&2 && exit 1; }
# In a lab this runs as root, who would own any classes in this directory.
checksum=$({ realpath "$(command -v javac)" libs && ls libs 2>/dev/null || true; cat ./*.java; } | sha256sum | cut -c -16)
classes=${XDG_CACHE_HOME:-$HOME/.cache}/deposed/java/$checksum
mkdir -p "$classes"
(
    flock 9
    [ -e "$classes/complete" ] || javac -J-XX:TieredStopAtLevel=1 -cp 'libs/*' -d "$classes" ./*.java >&2
    touch "$classes/complete"
) 9<"$classes"
# These flags leave the processors to the store.
exec java -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xms16m -cp "$classes:libs/*" Client
