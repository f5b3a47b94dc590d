package form

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"

	"github.com/quorate/quorate/api"
)

// Disguise returns a history in a form from which a reader that lacks the key cannot compute the version and time of
// another stream's event. The results for two scopes cannot be compared.
func Disguise(key string, h api.History, scope []byte) api.History {
	if h == "" {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(key))
	mac.Write(append([]byte(h), scope...))
	return api.History(hex.EncodeToString(mac.Sum(nil)[:8]))
}
