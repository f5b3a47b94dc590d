package server

import (
	"net"
	"reflect"
	"slices"
	"sync"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// How many bytes a connection may be behind before the server cuts it. At three quarters the server slows
// down its own clients that send to the connection, but never another server.
const (
	maxPending    = 128 << 20 // more would keep pings between servers waiting for too long
	ownMaxPending = 1 << 30   // the node's own connections take what other servers bring
)

// setMaxPending gives one connection a limit of its own. nats-server has one for each connection,
// copied from its options, and no exported way to set it. With a version whose fields differ this
// does nothing, a start warns of that, and TestTheNodesOwnConnectionMayBeFarBehind fails.
func setMaxPending(c natsd.ClientAuthentication, bytes int64) {
	client := reflect.Indirect(reflect.ValueOf(c))
	mu, limit := field[sync.RWMutex](client, "mu"), field[int64](client, "out", "mp")
	if mu != nil && limit != nil {
		mu.Lock()
		*limit = bytes
		mu.Unlock()
	}
}

// connection returns the server's internal struct for a client or a leaf server, or the zero Value.
func connection(srv *natsd.Server, cid uint64) reflect.Value {
	v := reflect.ValueOf(srv).Elem()
	mu := field[sync.RWMutex](v, "mu")
	if mu == nil {
		return reflect.Value{}
	}
	mu.RLock()
	defer mu.RUnlock()
	for _, name := range []string{"clients", "leafs"} {
		if all := v.FieldByName(name); all.Kind() == reflect.Map {
			if c := all.MapIndex(reflect.ValueOf(cid)); c.IsValid() {
				return reflect.Indirect(c)
			}
		}
	}
	return reflect.Value{}
}

// missingFields names the private fields that this package uses, and that the given server type lacks.
func missingFields(server reflect.Type) (missing []string) {
	srv, client := reflect.New(server).Elem(), reflect.Value{}
	if f, ok := server.FieldByName("clients"); ok && f.Type.Kind() == reflect.Map &&
		f.Type.Elem().Kind() == reflect.Pointer {
		client = reflect.New(f.Type.Elem().Elem()).Elem()
	}
	for name, found := range map[string]bool{
		"Server.mu":             field[sync.RWMutex](srv, "mu") != nil,
		"Server.stats.outBytes": field[int64](srv, "stats", "outBytes") != nil,
		"Server.leafs":          srv.FieldByName("leafs").Kind() == reflect.Map,
		"client.mu":             field[sync.RWMutex](client, "mu") != nil,
		"client.nc":             field[net.Conn](client, "nc") != nil,
		"client.out.mp":         field[int64](client, "out", "mp") != nil,
		"client.out.pb":         field[int64](client, "out", "pb") != nil,
	} {
		if !found {
			missing = append(missing, name)
		}
	}
	slices.Sort(missing)
	return missing
}

// field returns the field at the end of the path, or nil if there is none of the type.
func field[T any](v reflect.Value, path ...string) *T {
	for _, name := range path {
		if v.Kind() != reflect.Struct {
			return nil
		}
		v = v.FieldByName(name)
	}
	if !v.CanAddr() || v.Type() != reflect.TypeFor[T]() {
		return nil
	}
	return (*T)(v.Addr().UnsafePointer())
}
