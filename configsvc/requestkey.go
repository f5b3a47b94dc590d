package configsvc

import (
	"strings"

	"github.com/quorate/quorate/api"
)

// RequestKey returns the name under which the cluster knows a submission or a transaction. Cluster
// admins share their ids, and pass no user. Each provisioner has ids of its own, so that it can
// neither use up another user's id nor learn what that was used for. No id or name has a dot.
func RequestKey(user, id string) string {
	if user == "" {
		return id
	}
	return user + "." + id
}

// RequestID returns the id that the client knows a request by.
func RequestID(key string) string { return key[strings.IndexByte(key, '.')+1:] }

// CheckRequestKey returns nil when RequestKey can have built the key from a valid id.
func CheckRequestKey(key string) *api.Error {
	if user, id, has := strings.Cut(key, "."); has && api.CheckUserName(user) == nil {
		key = id
	}
	return api.CheckRequestID(key)
}
