#!/usr/bin/env bash
# Makes the Docker image $1: a minimal Debian with the packages $2..., and without Go. They come from
# this machine's apt sources. Nothing is installed on this machine, and no image is pulled.
set -euo pipefail
image=$1
shift
context=$(mktemp -d)
trap 'rm -rf "$context"' EXIT
root=$context/root
mkdir -p "$root/debs/partial"
touch "$context/status"
apt-get install -qq --download-only --no-install-recommends -o Debug::NoLocking=1 \
  -o Dir::State::status="$context/status" -o Dir::State::extended_states="$context/states" \
  -o Dir::Cache::archives="$root/debs" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= \
  '?essential' mawk usr-is-merged apt "$@"
for dir in bin sbin lib lib64; do
  mkdir -p "$root/usr/$dir"
  ln -s "usr/$dir" "$root/$dir"
done
for deb in "$root"/debs/*.deb; do
  dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$root"
done
cat > "$context/Dockerfile" <<'END'
FROM scratch
COPY root /
RUN export DEBIAN_FRONTEND=noninteractive DPKG_FORCE=depends,unsafe-io,confnew && \
  dpkg --install /debs/base-passwd_* /debs/mawk_* && dpkg --install /debs/base-files_* /debs/dpkg_* && \
  dpkg --unpack /debs/*.deb && dpkg --configure -a && rm -r /debs
END
DOCKER_BUILDKIT=0 docker build --quiet --force-rm --network none --tag "$image" "$context"
