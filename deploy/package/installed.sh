#!/bin/sh
# Post-install script. Does not start the node, because its id must be configured first.
set -e
getent passwd horolog >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/horolog --shell /usr/sbin/nologin horolog
for name in secret token; do
    file=/etc/horolog/$name
    if [ ! -e "$file" ]; then
        (umask 077 && od -An -v -N32 -tx1 /dev/urandom | tr -d ' \n' >"$file")
    fi
done
chown root:horolog /etc/horolog /etc/horolog/*
chmod 750 /etc/horolog
chmod 640 /etc/horolog/*
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
