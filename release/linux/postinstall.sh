#!/bin/sh
# dpkg passes "configure" and the earlier version, if any. rpm passes how many versions are there.
set -e

# The package does not own the data directory, so that no package manager ever removes it.
[ -e /var/lib/quorate ] || install -d -m 0700 -o quorate -g quorate /var/lib/quorate
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

case "$1:${2-}" in
configure: | 1:)
  cat <<END
Quorate is installed. Nothing was started.
  To try it:      quorate dev
  To run a node:  edit /etc/quorate.yaml, then: sudo systemctl enable --now quorate
END
  ;;
configure:* | [0-9]*)
  cat <<END
Quorate is installed. Nothing was restarted: a node that runs still has the earlier program.
On one node after the other:
  sudo systemctl restart quorate
  until quorate health; do sleep 1; done
If no node runs here: edit /etc/quorate.yaml, then: sudo systemctl enable --now quorate
END
  ;;
esac
