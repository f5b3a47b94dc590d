package main

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// The release that packages are upgraded from.
const earlierCommit, earlierVersion = "b74e3a06", "0.4.0"

// A manager holds a package manager's commands for the package in the current directory.
type manager struct{ install, purge string }

var managers = map[string]manager{
	"deb": {"apt-get install -y ./quorate_*_" + host.String() + ".deb", "apt-get purge -y quorate"},
	// On Debian, rpm does not know that useradd is installed.
	"rpm": {"rpm --upgrade --nodeps quorate_*_" + host.String() + ".rpm", "rpm --erase quorate"},
}

// A machine is a container with Debian and systemd, without Go and without a network. The files of
// the release are in the directory where its commands run.
type machine struct {
	t  *testing.T
	id string
}

func startContainer(t *testing.T, args ...string) (id string) {
	id = sh(t, ".", `docker run --detach --pull never --network none "$@"`, args...)
	t.Cleanup(func() { sh(t, ".", `docker rm --force --volumes "$1"`, id) })
	return id
}

func (r *trial) boot(t *testing.T) *machine {
	// systemd needs the right to mount, both for the container's control groups and for the unit's sandbox.
	m := &machine{t, startContainer(t, "--cap-add=SYS_ADMIN", "--cgroupns=private",
		"--tmpfs=/run", "--env=container=docker", "--hostname=localhost",
		"--volume="+r.dist+":/dist:ro", "--workdir=/srv", r.root, "sh", "-ec", "mount -t tmpfs none /sys/fs/cgroup; "+
			"mount -t cgroup2 none /sys/fs/cgroup; exec /lib/systemd/systemd --unit=basic.target")}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(m.sh("journalctl -n 40"))
		}
	})
	m.await("systemctl is-active basic.target")
	m.sh("ln -s /dist/* .; ! command -v go")
	return m
}

func (m *machine) sh(script string) string {
	m.t.Helper()
	return sh(m.t, ".", `docker exec "$1" timeout 180 bash -eo pipefail -c "$2"`, m.id, script)
}

func (m *machine) await(command string) {
	m.t.Helper()
	m.sh("until " + command + " >/dev/null 2>&1; do sleep 0.2; done")
}

func (m *machine) unit(properties string) string {
	return m.sh("systemctl show quorate --property " + properties)
}

// packEarlier builds packages of the earlier release's program, and puts them into dist/earlier.
func (r *trial) packEarlier(t *testing.T) {
	work := t.TempDir()
	s, err := export(t.Context(), r.clone, earlierCommit, t.TempDir())
	check(t, err)
	p, err := s.compile(t.Context(), work, host)
	check(t, err)
	packages, err := newPackager(t.Context(), r.clone, work, []*program{p})
	check(t, err)
	for format := range managers {
		content, err := packages.pack(t.Context(), format, s, p)
		check(t, err)
		check(t, writeFiles(filepath.Join(r.dist, "earlier"),
			[]file{plain(s.fileName(host.String()+"."+format), content)}))
	}
}

var denied = regexp.MustCompile(`permission denied|not permitted|not supported|no such file|read-only|Failed with`)

func (r *trial) lifeOfAPackage(t *testing.T, with manager) {
	m := r.boot(t)
	says(t, m.sh("cd earlier; "+with.install), "Nothing was started", "systemctl enable --now quorate")
	says(t, m.unit("ActiveState,UnitFileState"), "=inactive", "=disabled")
	says(t, m.sh("stat -c '%U:%G %a' /var/lib/quorate /etc/quorate.yaml | xargs"),
		"quorate:quorate 700 root:quorate 640")
	m.sh("sed -i 's/^name: .*/name: edited/' /etc/quorate.yaml; systemctl enable --now quorate")
	m.await("quorate health")
	m.sh("quorate store create orders; quorate append orders order-1 Placed '{}'")
	process := m.unit("MainPID")

	says(t, m.sh(with.install), "Nothing was restarted", "systemctl restart quorate")
	r.isThis(t, m.sh("quorate version"))
	says(t, m.unit("MainPID,UnitFileState"), process, "=enabled")
	says(t, m.sh("quorate cluster info"), earlierVersion)
	m.sh("systemctl restart quorate")
	m.await("quorate health")
	says(t, m.sh("quorate cluster info"), "edited", r.version)
	m.checkConfined()
	m.sh("systemctl reload quorate; quorate append orders order-1 Paid '{}'")

	says(t, m.sh(with.purge), "data is kept", "/var/lib/quorate")
	if log := m.sh("journalctl --sync; journalctl -u quorate"); denied.MatchString(log) {
		t.Errorf("the unit keeps the node from something:\n%s", log)
	}
	says(t, m.unit("ActiveState,LoadState"), "=inactive", "=not-found")
	m.sh(`test ! -e /usr/bin/quorate; test ! -e /etc/quorate.yaml; test -z "$(find /etc/systemd -name 'quorate*')"`)

	says(t, m.sh(with.install), "Nothing was started")
	m.sh("sed -i 's/^name: .*/name: edited/' /etc/quorate.yaml; systemctl start quorate")
	m.await("quorate health")
	says(t, m.sh("quorate read orders order-1"), "Placed", "Paid")
	m.sh("systemctl kill --signal=ABRT quorate") // a crash
	m.await("systemctl show quorate | grep -x NRestarts=1 >/dev/null && quorate health")
	// Every key in the settings file must be a valid flag.
	m.sh(`sed -E 's/^#([a-z])/\1/' /etc/quorate.yaml > all.yaml; quorate version --config all.yaml`)
}

func (m *machine) checkConfined() {
	m.sh("systemd-analyze verify quorate.service quorate-continuous-backup.service; " +
		"systemd-analyze security --offline=true --threshold=20 /usr/lib/systemd/system/quorate.service")
	got := m.sh(m.unit("MainPID") + "; cd /proc/$MainPID; stat -c user=%U .; cat status mountinfo")
	says(m.t, got, "user=quorate", "NoNewPrivs:\t1", "CapBnd:\t0000000000000000", " / / ro,", " /var/lib/quorate rw,")
}

// readme installs the package as the manual says, and types README's commands up to its first append,
// as a user who may use sudo.
func (r *trial) readme(t *testing.T) {
	m := r.boot(t)
	m.sh("useradd --create-home reader; chown reader .; echo 'reader ALL=NOPASSWD: ALL' > /etc/sudoers.d/reader")
	install := sh(t, r.clone, "grep '^sudo apt install' docs/start/installing.md")
	install = strings.ReplaceAll(install, "amd64", host.arch)
	// Like a reader of the README, continue in a second terminal once the nodes have printed what to try.
	script := install + "\nquorate dev > dev.log 2>&1 & until grep -qs 'dev-data/env' dev.log; do sleep 0.1; done\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").
		FindAllStringSubmatch(sh(t, r.clone, "cat README.md"), -1) {
		if forAClone := strings.HasPrefix(block[1], "make "); !forAClone &&
			!strings.Contains(script, "quorate append") {
			script += block[1]
		}
	}
	began := time.Now()
	out := sh(t, ".", `docker exec --user reader "$1" timeout 180 bash -exc "$2"`, m.id, script)
	t.Logf("%s\nall of it took %v", out, time.Since(began).Round(100*time.Millisecond))
	says(t, out, "Nothing was started", "position 1")
}
