#!/usr/bin/env bash
# Builds the image quorate:dev (or $1) from the working tree. It is the image of a release, as
# release/image.go defines it. Needs Go and a Docker engine; pulls nothing.
set -euo pipefail
cd "$(dirname "$0")/../release"
go run . -image "${1:-quorate:dev}" | docker load --quiet
