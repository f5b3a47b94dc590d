package configsvc

import (
	"strings"

	"github.com/quorate/quorate/api"
)

// RequestKey returns the key under which the cluster records a submission or a transaction. Cluster admins
// share one namespace of ids, and pass an empty user. Each provisioner has its own namespace, so that it can
// neither use up another user's id nor learn what that id was used for. Ids and user names contain no dot.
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
