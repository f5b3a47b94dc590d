#!/bin/sh
# The user comes before the files, since its group owns the settings.
set -e
getent group quorate >/dev/null || groupadd --system quorate
getent passwd quorate >/dev/null || useradd --system --gid quorate --comment Quorate \
  --home-dir /var/lib/quorate --no-create-home --shell /usr/sbin/nologin quorate
