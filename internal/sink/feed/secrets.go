package feed

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode"

	"github.com/quorate/quorate/internal/base/shell"
)

const (
	minSecret, maxSecret = 24, 64 // bytes, by the Standard Webhooks specification
	maxSecretsFile       = 4 << 10
)

// HowToMakeASecret is the advice at the end of errors about a secret.
const HowToMakeASecret = `this creates one: echo "whsec_$(openssl rand -base64 32)"`

// Secrets are the keys that sign webhooks. There is more than one during a rotation.
type Secrets [][]byte

// ParseSecrets parses secrets that are separated by white space or commas. Its errors never contain a secret.
func ParseSecrets(text string) (secrets Secrets, err error) {
	for i, word := range strings.FieldsFunc(shell.Unquoted(text), func(r rune) bool {
		return unicode.IsSpace(r) || strings.ContainsRune(`,"'`, r)
	}) {
		key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(word, "whsec_"), "="))
		if err != nil || len(key) < minSecret || len(key) > maxSecret {
			return nil, fmt.Errorf("secret %d is not whsec_ and then %d to %d bytes in base64; %s",
				i+1, minSecret, maxSecret, HowToMakeASecret)
		}
		secrets = append(secrets, key)
	}
	if len(secrets) == 0 {
		return nil, errors.New("there is no secret in it; " + HowToMakeASecret)
	}
	return secrets, nil
}

// ReadSecrets applies ParseSecrets to the content of a file.
func ReadSecrets(path string) (Secrets, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := shell.OpenText(file)
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(text, maxSecretsFile+1))
	if err != nil {
		return nil, err
	}
	if len(raw) > maxSecretsFile {
		return nil, fmt.Errorf("%s has more than %d bytes; is it the right file?", path, maxSecretsFile)
	}
	return ParseSecrets(string(raw))
}

// sign returns the header webhook-signature.
func (s Secrets) sign(id, timestamp string, body []byte) string {
	signatures := make([]string, len(s))
	for i, key := range s {
		mac := hmac.New(sha256.New, key)
		io.WriteString(mac, id+"."+timestamp+".")
		mac.Write(body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signatures, " ")
}
