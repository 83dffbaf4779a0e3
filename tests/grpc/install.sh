#!/bin/sh
# Installs clients and servers of HTTP/2, HTTP/3, WebSockets and MCP (from PyPI, in the versions that are pinned beside
# this file) into the folder given, unless they are there.
set -eu
folder=$1
here=$(cd "$(dirname "$0")" && pwd)
# Tests that run side by side install them once.
mkdir -p "$(dirname "$folder")"
exec 9>"$folder.lock"
flock 9
if ! cmp -s "$here/requirements.txt" "$folder/installed"; then
    python3 -m venv "$folder"
    "$folder/bin/pip" install --quiet --disable-pip-version-check --requirement "$here/requirements.txt"
    cp "$here/requirements.txt" "$folder/installed"
fi
