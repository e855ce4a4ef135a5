#!/bin/sh
# Pre-removal script. Stops the node on uninstall, but not on upgrade. Data and settings are kept.
set -e
case "$1" in
    remove | 0)
        if [ -d /run/systemd/system ]; then
            systemctl disable --now horolog
        fi
        ;;
esac
