#!/bin/sh
# This runs for upgrades too. For a removal, dpkg passes "remove" and rpm passes 0.
set -e
case "$1" in
remove | 0)
  [ ! -d /run/systemd/system ] || systemctl stop quorate.service quorate-continuous-backup.service || true
  systemctl --no-reload disable quorate.service quorate-continuous-backup.service >/dev/null 2>&1 || true
  ;;
esac
