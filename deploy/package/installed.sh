#!/bin/sh
# Post-install script. Does not start the node, because its id must be configured first.
#
# Sets the owner and mode of the package's own files, once. Everything else in /etc/horolog, and every later change,
# is the operator's.
set -e
getent passwd horolog >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/horolog --shell /usr/sbin/nologin horolog

# grant MODE PATH: gives the node's group access. A symlink's target is not the package's.
grant() {
    if [ -e "$2" ] && [ ! -L "$2" ]; then
        chown root:horolog "$2"
        chmod "$1" "$2"
    fi
}

for name in secret token; do
    file=/etc/horolog/$name
    if [ ! -e "$file" ] && [ ! -L "$file" ]; then
        (umask 077 && od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n' >"$file")
        grant 640 "$file"
    fi
done
# On a first installation, dpkg passes `configure` and no previous version, and rpm passes 1.
case "$1:${2:-}" in
    configure: | 1:)
        grant 750 /etc/horolog/.
        for name in secret token node.env horolog.toml; do
            grant 640 "/etc/horolog/$name"
        done
        ;;
esac
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
