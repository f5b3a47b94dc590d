package server

import (
	"reflect"
	"sync"

	natsd "github.com/nats-io/nats-server/v2/server"
)

// How many bytes a connection may be behind before the server cuts it. At three quarters the server
// slows down its own clients who send there, but never another server.
const (
	maxPending    = 128 << 20 // more would keep pings between servers waiting for too long
	ownMaxPending = 1 << 30   // the node's own connections take what other servers bring
)

// setMaxPending gives one connection a limit of its own. nats-server has one for each connection,
// copied from its options, and no exported way to set it. With a version whose fields differ this
// does nothing, and TestTheNodesOwnConnectionMayBeFarBehind fails.
func setMaxPending(c natsd.ClientAuthentication, bytes int64) {
	client := reflect.Indirect(reflect.ValueOf(c))
	mu, limit := field[sync.RWMutex](client, "mu"), field[int64](client, "out", "mp")
	if mu != nil && limit != nil {
		mu.Lock()
		*limit = bytes
		mu.Unlock()
	}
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
