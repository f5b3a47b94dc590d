package cli

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/netip"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// known maps an address that a user gave to the cluster that was reached there, with the other addresses of
// its nodes. It lets a command reach another node when the named one is down. It is only a cache, so errors
// in reading or writing it are ignored.
type known map[string]cluster

// cluster describes the cluster that a command reached at an address.
type cluster struct {
	ID      string    `json:"id"`
	Servers []string  `json:"servers,omitempty"` // host:port, sorted, without the address itself
	Seen    time.Time `json:"seen"`
}

// maxKnown limits the number of entries in the file.
const maxKnown = 200

// knownFile returns the path of the cache file, or "" if the user has no cache directory.
func knownFile() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	return filepath.Join(dir, "quorate", "clusters.json")
}

func loadKnown() known {
	k := known{}
	raw, err := os.ReadFile(knownFile())
	if err != nil || json.Unmarshal(raw, &k) != nil || k == nil {
		return known{}
	}
	return k
}

// find returns the cluster that was reached at the address, or else the most recently seen cluster that lists
// the address among its nodes.
func (k known) find(address string) (cluster, bool) {
	if c, ok := k[address]; ok {
		return c, true
	}
	var newest cluster
	for at, c := range k {
		if slices.Contains(c.Servers, address) && c.Seen.After(newest.Seen) {
			newest = cluster{ID: c.ID, Servers: append(slices.Clone(c.Servers), at), Seen: c.Seen}
		}
	}
	return newest, newest.ID != ""
}

// save replaces the file atomically, so that a concurrent command reads either the old or the new content.
func (k known) save() {
	if len(k) > maxKnown {
		byAge := slices.SortedFunc(maps.Keys(k), func(a, b string) int {
			return cmp.Or(k[a].Seen.Compare(k[b].Seen), cmp.Compare(a, b))
		})
		for _, address := range byAge[:len(k)-maxKnown] {
			delete(k, address)
		}
	}
	path := knownFile()
	raw, err := json.Marshal(k)
	if path == "" || err != nil || os.MkdirAll(filepath.Dir(path), 0o700) != nil {
		return
	}
	tmp, err := os.CreateTemp(filepath.Dir(path), ".clusters-*")
	if err != nil {
		return
	}
	_, err = tmp.Write(raw)
	if cerr := tmp.Close(); err == nil {
		err = cerr
	}
	if err != nil || os.Rename(tmp.Name(), path) != nil {
		os.Remove(tmp.Name())
	}
}

// others returns those of the servers that can stand in for address: loopback addresses for a loopback
// address, and remote addresses for a remote one. Behind a tunnel or a published port, the addresses that a
// node advertises can lead somewhere other than the user intends.
func others(address string, servers []string) []string {
	var out []string
	for _, server := range servers {
		host := hostOf(server)
		if host != "" && hostPort(server) != address && isLocal(host) == isLocal(hostOf(address)) {
			out = append(out, hostPort(server))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// hostPort returns the host and port of a URL, without any credentials.
func hostPort(server string) string {
	if u, err := url.Parse(server); err == nil && u.Host != "" {
		return u.Host
	}
	return server
}

func hostOf(server string) string {
	u, err := url.Parse("nats://" + hostPort(server))
	if err != nil {
		return ""
	}
	return u.Hostname()
}

func isLocal(host string) bool {
	address, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && address.IsLoopback()
}
