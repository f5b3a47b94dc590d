package server

import (
	"net"
	"reflect"
	"slices"
	"sync"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// How many bytes may be pending for a connection before the server closes it. At three quarters of the limit,
// the server slows down its own clients that send to the connection, but it never slows down another server.
const (
	maxPending    = 128 << 20 // a higher limit would delay pings between servers for too long
	ownMaxPending = 1 << 30   // for the node's own connections, which must absorb traffic from other servers
)

// setMaxPending sets one connection's limit of pending bytes. nats-server copies that limit from its options
// to each connection, and has no exported way to set it. If the server's private fields differ in another
// version, this does nothing, the node warns at startup, and TestTheNodesOwnConnectionMayBeFarBehind fails.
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

// field returns a pointer to the nested field that path names, or nil if it is missing or not of type T.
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
