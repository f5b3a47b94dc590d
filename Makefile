# Two commands do everything: make run, make test. See make help.
# macOS has GNU make 3.81, which knows no .SHELLFLAGS, and bash 3.2: a recipe of several commands must not need -e or pipefail.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

BIN     := bin/quorate
TOOLS   := $(CURDIR)/.tools
GO      ?= go

# The program, its tests, lint and the tools are built alike, so that each package is compiled once.
export CGO_ENABLED := 0
export GOFLAGS := $(shell $(GO) env GOFLAGS) -trimpath
# The commands that tests run must not use the cluster of your shell, such as that of dev-data/env.
unexport NATS_URL NATS_CONTEXT NATS_CREDS QUORATE_API QUORATE_SERVER QUORATE_CONTEXT QUORATE_CREDS

# Temporary files of tests are in memory, where 6 GB of it are free and programs may run there.
IN_MEMORY = $(shell awk '/^MemAvailable:/ && $$2 > 6e6' /proc/meminfo 2>/dev/null | grep -q . && test -w /dev/shm && \
  ! grep -q ' /dev/shm .*noexec' /proc/mounts && df -Pk /dev/shm | awk 'NR == 2 && $$4 > 6e6 { print "TMPDIR=/dev/shm" }')

# Property tests draw the same cases each time; RAPID_SEED=0 draws others.
SEEDED = RAPID_SEED=$${RAPID_SEED:-1}

# The tutorial's tests are run by the end-to-end test that follows it.
UNIT = $(filter-out %/examples/tutorial,$(shell $(GO) list ./...))
# These start no goroutine, and neither do their tests.
NO_RACE := %/repotest %/api %/internal/base/boltfile
# These work in one goroutine. Their tests start whole nodes, which other packages check.
NO_RACE += %/internal/backups %/internal/backups/rewind

# The end-to-end tests are a module of their own. Its package interop starts no cluster, and counts as unit tests.
E2E := internal/test/e2e
e2e-packages = $(sort $(patsubst $(E2E)/%/,./%,$(dir $(1))))
E2E_REAL     = $(filter-out ./interop,$(call e2e-packages,$(wildcard $(E2E)/*/*_test.go)))
E2E_VIRTUAL  = $(call e2e-packages,$(shell grep -l 'e2e\.Virtual.t, ' $(E2E)/*/*_test.go))

# Tools are built from the Go module proxy, pinned, into .tools.
STATICCHECK_VERSION := v0.8.2
GOVULNCHECK_VERSION := v1.11.0
APIDIFF_VERSION     := v0.0.0-20261211212107-2c960c75c82f
NATSCLI_VERSION     := v0.5.1
STATICCHECK := $(TOOLS)/staticcheck-$(STATICCHECK_VERSION)
GOVULNCHECK := $(TOOLS)/govulncheck-$(GOVULNCHECK_VERSION)
APIDIFF     := $(TOOLS)/apidiff-$(APIDIFF_VERSION)
NATSCLI     := $(TOOLS)/natscli-$(NATSCLI_VERSION)
NATSSERVER  := $(TOOLS)/natsserver-$(shell awk '/nats-server\/v2 v/{print $$2}' bench/nats/go.mod)
ETCD        := $(TOOLS)/etcd-$(shell awk '/etcd\/server\/v3/{print $$NF}' bench/etcd/go.mod)

# End-to-end tests make networks and disks of their own with these, look at the page, and check alert rules. A client in C is tested too.
E2E_PROGRAMS := ip:iproute2 iptables:iptables nsenter:util-linux mkfs.ext4:e2fsprogs promtool:prometheus chromium:chromium
# The manual's tutorial, recipes and examples use these.
E2E_PROGRAMS += jq:jq curl:curl openssl:openssl node:nodejs rclone:rclone age:age
# The recipes for proxies are tested too.
E2E_PROGRAMS += /usr/sbin/nginx:nginx-light /usr/sbin/haproxy:haproxy
# deploy/rollout.sh is tested with the real kubectl.
E2E_PROGRAMS += kubectl:kubernetes-client
# The clients in Python and Java are tested too.
E2E_PROGRAMS += python3:python3 javac:default-jdk-headless
# The clients' packages are installed, and their types checked. The tutorial in Python signs tokens.
E2E_PROGRAMS += npm:npm tsc:node-typescript mypy:mypy
E2E_LIBRARIES := /usr/lib/python3*/ensurepip:python3-venv /usr/lib/python3/dist-packages/jwt:python3-jwt
E2E_LIBRARIES += /usr/lib/python3/dist-packages/cryptography:python3-cryptography
# Views are kept in PostgreSQL, whose server Debian keeps off the PATH, and also through a pool.
E2E_PROGRAMS += /usr/lib/postgresql/*/bin/initdb:postgresql /usr/sbin/pgbouncer:pgbouncer

# The commits of the releases that tests build, the last one last; see internal/test/testcluster/released.go.
RELEASES := f78ee51 1969993 b74e3a06

.PHONY: help run build test unit race virtual e2e c-compiler e2e-programs soak soak-virtual soak-processes compat history chaos-long lint lint-systems lint-api notice vuln fmt bench bench-quick fuzz docker release packages release-test tools clean

# A target with two colons prints its time. Make runs the rules of such a target in their order: this
# one first, then the target's own with its prerequisites, then the one at the end of this file.
TIMED := $(shell awk -F :: '/^[a-z0-9-]+::/ { print $$1 }' Makefile)

$(TIMED)::
	@$(eval began-$@ := $(shell date +%s))

help: ## Print what there is to make.
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: build ## Build, start three nodes in one process, print what to try. Ctrl-C stops them.
	@exec $(BIN) dev --log-level warn

build:: ## Build the one binary, static, into bin/.
	$(GO) build -ldflags "-X main.commit=$$(git describe --tags --long --always --dirty 2>/dev/null)" -o $(BIN) ./cmd/quorate

test:: c-compiler e2e-programs tools build lint unit race vuln ## Run everything: lint, unit and property tests, the race detector, clusters in virtual time and of processes, the examples of the documents.
	@$(MAKE) --no-print-directory -j2 virtual e2e
	@echo "make test: all of it passed"

unit:: ## Unit, property and in-process tests of all packages, for a quick look.
	$(IN_MEMORY) $(SEEDED) $(GO) test -vet=off -parallel 4 -timeout 20m $(UNIT)
	cd $(E2E) && $(GO) test -vet=off ./interop
	cd bench && $(GO) test -vet=off ./...
	cd release && $(GO) test -vet=off ./...

race:: c-compiler ## Those of them that have goroutines, with the race detector.
	$(IN_MEMORY) $(SEEDED) CGO_ENABLED=1 $(GO) test -vet=off -race -timeout 20m $(filter-out $(NO_RACE),$(UNIT))
	cd $(E2E) && CGO_ENABLED=1 $(GO) test -vet=off -race ./interop

# go test, with the overlay that package sim needs.
# A busy machine does not disturb virtual time, so these tests yield to the others.
SIM_TEST = nice -n 19 $(GO) run ../sim/gotest -count=1
# go test, with one package at a time, because some tests with real processes must run alone.
REAL_TEST = $(GO) test -count=1 -p 1

virtual:: ## Clusters in virtual time: cuts, kills and pauses, also at random and at chosen moments of a wake, a sleep, a transfer, a move and an erasure.
	cd $(E2E) && $(IN_MEMORY) $(SIM_TEST) -timeout 1h $(E2E_VIRTUAL)

e2e:: $(NATSCLI) e2e-programs history ## Clusters of real processes: kill -9, partitions, power cuts, full disks, rolling restarts; and every marked example of the documents.
	cd $(E2E) && $(IN_MEMORY) NATS_CLI=$(NATSCLI)/nats $(REAL_TEST) -timeout 30m $(E2E_REAL)

APT_INSTALL = apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends
HAS_CC      = echo '\#include <stdlib.h>' | $$($(GO) env CC) -E - >/dev/null 2>&1

c-compiler: # The race detector needs one, except on macOS.
	@test "$$(uname)" = Darwin || $(HAS_CC) || { test "$$(id -u)" = 0 && command -v apt-get >/dev/null && $(APT_INSTALL) gcc libc6-dev; } || \
	{ echo "the race detector needs a C compiler; on Debian: sudo apt-get install gcc libc6-dev"; exit 1; }

e2e-programs: # Without root, or without apt-get, the tests that need them say that they are not run.
	@test "$$(id -u)" = 0 && command -v apt-get >/dev/null || exit 0; missing=; \
	for p in $(E2E_PROGRAMS); do command -v $${p%%:*} >/dev/null || missing="$$missing $${p##*:}"; done; \
	for p in $(E2E_LIBRARIES); do ls -d $${p%%:*} >/dev/null 2>&1 || missing="$$missing $${p##*:}"; done; \
	test -e /usr/include/nats/nats.h || missing="$$missing gcc libc6-dev libnats-dev"; \
	test -z "$$missing" || { $(APT_INSTALL) $$missing; } || echo "could not install$$missing: tests that need them are not run"

soak:: soak-virtual soak-processes ## All end-to-end tests, of both kinds, with those that take too long for make test: whole sweeps, 2,000 seeds, floods, chaos, more power cuts. make -j2 soak runs the two kinds side by side, in about an hour.
	@echo "make soak: all of it passed"

soak-virtual::
	cd $(E2E) && QUORATE_SOAK=1 $(IN_MEMORY) $(SIM_TEST) -p 1 -v -timeout 3h $(E2E_VIRTUAL)

soak-processes: E2E_PROGRAMS += radosgw:radosgw ceph-mon:ceph-mon ceph-osd:ceph-osd
soak-processes:: $(NATSCLI) e2e-programs
	cd $(E2E) && QUORATE_SOAK=1 NATS_CLI=$(NATSCLI)/nats $(REAL_TEST) -v -timeout 90m $(E2E_REAL)
	$(GO) test -count=1 -timeout 60m ./raftnode/wal -rapid.checks=2000
	QUORATE_SOAK=1 $(GO) test -count=1 ./internal/backups/rewind ./internal/backups/bucket

compat:: history ## Rolling restarts, and rolling upgrades from the last release and back, under traffic: many rounds, up to 1,000 stores. Some minutes.
	cd $(E2E) && QUORATE_SOAK=1 QUORATE_COMPAT=1 $(REAL_TEST) -v -parallel 1 -timeout 30m -run 'TestRolling' $(E2E_REAL)

history: # Earlier builds are made from the git history.
	@for c in $(RELEASES); do git cat-file -e $$c^{commit} 2>/dev/null || echo "NOT RUN: upgrades from earlier builds, since this clone has no commit $$c; git fetch --unshallow gets it"; done

chaos-long:: e2e-programs ## Things happen at random (kills, partitions, power cuts, flipped bits, old, full and new disks, erasures), also to stores that sleep, and histories are judged: CHAOS_TIME=30m, and SEED=… to replay.
	cd $(E2E) && QUORATE_SOAK=1 QUORATE_CHAOS_TIME=$${CHAOS_TIME:-30m} QUORATE_CHAOS_SEED=$${SEED:-} $(GO) test -count=1 -v -timeout 0 -run 'TestChaos$$' ./cluster

lint:: $(STATICCHECK) lint-systems lint-api ## gofmt, go vet, staticcheck; whether it builds for macOS and Windows; whether the Go API of the last release still holds.
	@unformatted=$$(gofmt -l $$(git ls-files '*.go')); test -z "$$unformatted" || { echo "gofmt would change:"; echo "$$unformatted"; exit 1; }
	$(GO) vet ./...
	$(STATICCHECK)/staticcheck ./...
	cd $(E2E) && $(GO) vet ./... && $(STATICCHECK)/staticcheck ./...
	cd otelquorate && $(GO) vet ./... && $(STATICCHECK)/staticcheck ./...
	cd bench && $(GO) vet ./... && $(STATICCHECK)/staticcheck ./...
	cd release && $(GO) vet ./... && $(STATICCHECK)/staticcheck ./...

UNOPTIMIZED := -gcflags='all=-N -l -dwarf=false'

lint-systems:: # The first time it compiles Go's library for each of them, which takes minutes. A node does not run on Windows, the other commands do.
	GOOS=darwin GOARCH=arm64 $(GO) vet $(UNOPTIMIZED) ./...
	cd $(E2E) && GOOS=darwin GOARCH=arm64 $(GO) vet $(UNOPTIMIZED) ./...
	GOOS=windows GOARCH=amd64 $(GO) build $(UNOPTIMIZED) ./api ./client ./cmd/quorate

# Programs that compile against the last release must compile against this tree.
PUBLIC      := api client quoratetest
API_RELEASE := $(lastword $(RELEASES))
OLD_API     := $(TOOLS)/api-$(API_RELEASE)

lint-api:: $(APIDIFF) # apidiff exits with 0 whatever it finds.
	@git cat-file -e $(API_RELEASE)^{commit} 2>/dev/null || { \
	  echo "NOT RUN: the comparison of exported names, since this clone has no commit $(API_RELEASE); git fetch --unshallow gets it"; exit 0; }; \
	rm -rf $(OLD_API) && mkdir $(OLD_API) && git archive $(API_RELEASE) | tar -x -C $(OLD_API) || exit 1; \
	trap 'rm -rf $(OLD_API)' EXIT; code=0; \
	for p in $(PUBLIC); do \
	  (cd $(OLD_API) && $(APIDIFF)/apidiff -w $$p.api ./$$p) && found=$$($(APIDIFF)/apidiff -incompatible $(OLD_API)/$$p.api ./$$p) || exit 1; \
	  test $$p != api || found=$$(sed -E '/^- (Version|MaxNodes): value changed /d' <<<"$$found"); \
	  test -z "$$found" || { echo "package $$p breaks programs that compile against $(API_RELEASE):"; echo "$$found"; code=1; }; \
	done; exit $$code

notice:: ## Rewrite NOTICE, after a change of what the program is made of.
	$(GO) test -count=1 -run 'TestNotice$$' ./internal/test/repotest -write-notice

vuln:: $(GOVULNCHECK) ## Known vulnerabilities, when the database can be reached; it says when not.
	@out=$$($(GOVULNCHECK)/govulncheck ./... 2>&1) && { echo "$$out" | tail -3; } || { \
	  if grep -qE 'dial tcp|no such host|i/o timeout|connection refused|vuln.go.dev|proxyconnect|TLS handshake' <<<"$$out" && ! grep -q 'Vulnerability #' <<<"$$out"; then \
	    echo "govulncheck: its database cannot be reached from here; vulnerabilities were NOT checked"; \
	  else echo "$$out"; exit 1; fi; }

fmt:: ## Format all Go files.
	gofmt -w $$(git ls-files '*.go')

BENCH = cd bench && $(GO) build -o ../bin/bench . && exec ../bin/bench -nats-server $(NATSSERVER)/nats-server -etcd $(ETCD)/etcd
BIG  ?= 10000000

bench:: build e2e-programs $(NATSSERVER) $(ETCD) ## Measure beside PostgreSQL, JetStream and etcd, as ratios within one run, into docs/reference/benchmarks.md: about two hours. BIG=0 leaves out the store of ten million events.
	$(BENCH) -command "$(strip make bench BIG=$(BIG) $(if $(BENCHFLAGS),BENCHFLAGS='$(BENCHFLAGS)'))" -big $(BIG) -json ../bin/bench.json -markdown ../docs/reference/benchmarks.md -svg ../docs/reference $(BENCHFLAGS)

bench-quick:: build e2e-programs $(NATSSERVER) $(ETCD) ## The same for the essential rows, printed only: less than five minutes.
	$(BENCH) -quick $(BENCHFLAGS)

# Go's fuzzing engine sometimes reports the end of -fuzztime as a failure, in place of its result.
# It has then saved any failing input in testdata, so the saved inputs decide (go.dev/issue/75804).
fuzz:: ## Fuzz every decoder for a while each (FUZZTIME=30s).
	@for module in . $(E2E); do cd "$(CURDIR)/$$module" || exit 1; \
	for pkg in $$($(GO) list ./...); do for f in $$($(GO) test -list '^Fuzz' $$pkg | grep ^Fuzz || true); do \
	  echo "$$pkg $$f"; code=0; out=$$($(GO) test -run '^$$' -fuzz "^$$f$$" -fuzztime $${FUZZTIME:-30s} $$pkg 2>&1) || code=1; echo "$$out"; \
	  test $$code = 0 || { grep -qx ' *context deadline exceeded' <<<"$$out" && $(GO) test -count=1 -run "^$$f$$" $$pkg; } || exit 1; done; done; done

docker:: ## Build the container image quorate:dev from scratch.
	docker/build.sh

release:: ## Make archives, packages and images of this commit in dist/, as its tag or VERSION=1.2.3 says.
	@cd release && $(GO) run . -version "$${VERSION:-}"

packages:: ## Make only the clients' packages for npm, pip and Maven, from the working tree, in dist/.
	@cd release && $(GO) run . -clients ../dist

release-test:: ## Make a release twice and compare; install, upgrade and remove it in containers. Some minutes.
	cd release && QUORATE_RELEASE_TEST=1 $(GO) test -count=1 -v -timeout 60m -run 'TestRelease$$' .

tools:: $(STATICCHECK) $(APIDIFF) $(GOVULNCHECK) $(NATSCLI) ## Build the pinned tools that the tests need.

# go install ignores this module's toolchain line, and a tool cannot read code that is newer than the Go that built it.
INSTALL_TOOL = GOBIN=$@ "$$($(GO) env GOROOT)/bin/go" install

$(STATICCHECK):
	$(INSTALL_TOOL) honnef.co/go/tools/cmd/staticcheck@$(STATICCHECK_VERSION)

$(GOVULNCHECK):
	$(INSTALL_TOOL) golang.org/x/vuln/cmd/govulncheck@$(GOVULNCHECK_VERSION)

$(APIDIFF):
	$(INSTALL_TOOL) golang.org/x/exp/cmd/apidiff@$(APIDIFF_VERSION)

$(NATSCLI):
	$(INSTALL_TOOL) github.com/nats-io/natscli/nats@$(NATSCLI_VERSION)

$(NATSSERVER): # its version, as etcd's, is in its own go.mod
	cd bench/nats && $(GO) build -o $@/nats-server github.com/nats-io/nats-server/v2

$(ETCD):
	cd bench/etcd && $(GO) build -o $@/etcd .

clean:: ## Remove what was built; data directories stay.
	rm -rf bin dist .tools

# This must stay the last rule; see TIMED.
$(TIMED)::
	@s=$$(( $$(date +%s) - $(began-$@) )); printf 'make %s took %dm%02ds\n' $@ $$((s / 60)) $$((s % 60))
