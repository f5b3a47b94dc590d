#!/bin/sh
# The data stays, and so does its user: another one with the same id could read it.
set -e
case "$1" in
remove | purge | 0)
  [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
  echo "Quorate's data is kept: in /var/lib/quorate, unless your settings named another directory."
  ;;
esac
