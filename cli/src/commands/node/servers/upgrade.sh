#!/bin/sh
# What `atoll upgrade` does on a server, as root. It is a script because it must work whatever the programs there do.
set -eu
work=/var/lib/atoll-upgrade

units() {
    systemctl list-units --plain --no-legend --state=active,activating,reloading 'atoll-*.service' | cut -d' ' -f1
}

restart() {
    systemctl daemon-reload
    while read -r unit; do
        if ! systemctl restart "$unit" </dev/null; then
            journalctl --unit "$unit" --lines 8 --output cat --no-pager >&2
            return 1
        fi
    done <"$work/units"
}

# Says which package the installed program came from.
mark() {
    echo "$1 $(sha256sum </usr/bin/atoll)"
}

# PACKAGE_SHA256 PID: checks that this is the node's server, and prints `done` if it has the package already.
inspect() {
    case $(readlink "/proc/$2/exe" || true) in
        /usr/bin/atoll | "/usr/bin/atoll (deleted)") ;;
        *) echo "process $2 is not /usr/bin/atoll: this is not the node's server, or Atoll is installed elsewhere" >&2 && exit 1 ;;
    esac
    [ -n "$(units)" ] || { echo "no unit atoll-*.service runs here" >&2 && exit 1; }
    if [ ! -e "$work/previous.tar" ] && [ "$(cat "$work/installed" 2>/dev/null)" = "$(mark "$1")" ]; then echo "done"; fi
}

prepare() {
    rm -rf "$work/new"
    mkdir -p "$work/new/usr/bin"
}

# KIND: unpacks the package, and has the new program read every configuration. Changes nothing that runs.
check() {
    case $1 in
        deb) dpkg-deb --extract "$work/new/package" "$work/new" ;;
        tarball) tar --extract --gzip --no-same-owner --strip-components=1 --directory "$work/new/usr" --file "$work/new/package" ;;
        program) mv "$work/new/package" "$work/new/usr/bin/atoll" ;;
    esac
    for unit in $(units); do
        config=$(systemctl show --value --property=ExecStart "$unit" | sed -n 's/.* node --config \([^ ]*\).*/\1/p')
        [ -z "$config" ] || "$work/new/usr/bin/atoll" node --config "$config" --check --file-only
    done
    "$work/new/usr/bin/atoll" --version
}

# KIND
replace() {
    # After an interrupted upgrade, that is still the last version that was seen to work.
    if [ ! -e "$work/previous.tar" ]; then
        units >"$work/units"
        (cd / && find usr/bin usr/lib/systemd/system -maxdepth 1 -name 'atoll*' -print0 | tar --null --create --files-from - --file "$work/previous.part")
        sync "$work/previous.part"
        mv "$work/previous.part" "$work/previous.tar"
    fi
    trap 'each_installed drop_link' EXIT
    each_installed keep_link
    if [ "$1" = deb ]; then
        dpkg --install "$work/new/package" >&2
    else
        for file in "$work"/new/usr/bin/atoll* "$work"/new/usr/lib/systemd/system/atoll*; do
            [ -f "$file" ] || continue
            place "$file" "${file#"$work/new"}"
        done
        # Versions before this command have no unit in them.
        if [ "$1" = program ] && /usr/bin/atoll refresh-unit --help >/dev/null 2>&1; then /usr/bin/atoll refresh-unit; fi
    fi
    if ! restart; then
        # The running process waits 3 s for a successor, and then stops serving. That is too short for `revert`, which
        # takes a round trip and copies the programs.
        each_installed restore_link
        restart 2>/dev/null || true
        return 1
    fi
}

# FUNCTION: calls it with each program and unit, and the name of a hidden hard link beside it.
each_installed() {
    for installed in /usr/bin/atoll* /usr/lib/systemd/system/atoll*; do
        [ ! -f "$installed" ] || "$1" "$installed" "${installed%/*}/.${installed##*/}.previous"
    done
}

keep_link() { ln -f "$1" "$2"; }
drop_link() { rm -f "$2"; }
# mv refuses a file that the upgrade has not replaced.
restore_link() { mv -f "$2" "$1" 2>/dev/null || true; }

# FROM TO: at no moment is the file missing or partly written.
place() {
    cp -p "$1" "$2.new"
    sync "$2.new"
    mv -f "$2.new" "$2"
    sync "$(dirname "$2")"
}

revert() {
    rm -rf "$work/old"
    mkdir "$work/old"
    tar --extract --directory "$work/old" --file "$work/previous.tar"
    (cd "$work/old" && find . -type f) | while read -r file; do place "$work/old/$file" "/$file"; done
    # A process that has given up on its successor holds the node's lock while it drains.
    restart || { sleep 5 && restart; } || { sleep 60 && restart; }
    rm -rf "$work/previous.tar" "$work/old" "$work/new"
}

# PACKAGE_SHA256
finish() {
    mark "$1" >"$work/installed"
    rm -rf "$work/previous.tar" "$work/new"
    sync "$work/installed" "$work"
}

case $1 in
    inspect | prepare | check | replace | revert | finish) "$@" ;;
esac
