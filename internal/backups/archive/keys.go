package archive

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"filippo.io/age"

	"github.com/quorate/quorate/internal/base/shell"
)

// maxKeyFile bounds a file of keys.
const maxKeyFile = 1 << 20

// PublicKeys are the recipients that a backup is encrypted to. The zero value encrypts nothing.
type PublicKeys struct {
	Names      []string // sorted
	recipients []age.Recipient
}

// ParsePublicKeys takes public keys of age, and the names of files that list such keys.
func ParsePublicKeys(given []string) (keys PublicKeys, _ error) {
	for _, text := range given {
		if strings.HasPrefix(text, "age1") {
			text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r <= ' ' }), "\n")
		}
		if !strings.HasPrefix(text, "age1") && !isPrivate(text) {
			file, err := readKeyFile(text)
			if err != nil {
				return keys, fmt.Errorf("it takes a public key of age (age1…), or a file with such keys: %w", err)
			}
			text = file
		}
		if isPrivate(text) {
			return keys, errors.New("that is a private key, which only a restore needs; " +
				"age-keygen -y FILE prints its public key")
		}
		//lint:ignore SA1019 the age-keygen of Debian and Ubuntu makes only X25519 keys
		recipients, err := age.ParseRecipients(strings.NewReader(text))
		if err != nil {
			return keys, err
		}
		for _, r := range recipients {
			if name := fmt.Sprint(r); !slices.Contains(keys.Names, name) {
				keys.Names, keys.recipients = append(keys.Names, name), append(keys.recipients, r)
			}
		}
	}
	slices.Sort(keys.Names)
	return keys, keys.Encrypt(io.Discard, strings.NewReader("")) // some kinds of keys do not go together
}

func isPrivate(text string) bool { return strings.Contains(strings.ToUpper(text), "AGE-SECRET-KEY-") }

// readKeyFile returns the file's lines without the white space around them.
func readKeyFile(path string) (string, error) {
	path, err := shell.ExpandPath(path)
	if err != nil {
		return "", err
	}
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	in, err := shell.OpenText(file)
	if err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	raw, err := io.ReadAll(io.LimitReader(in, maxKeyFile+1))
	if len(raw) > maxKeyFile {
		return "", fmt.Errorf("%s is too large for a file of keys", path)
	}
	lines := strings.FieldsFunc(string(raw), func(r rune) bool { return r == '\n' || r == '\r' })
	for i := range lines {
		lines[i] = strings.TrimSpace(lines[i])
	}
	return strings.Join(lines, "\n"), err
}

// Encrypt copies from plain to w, and encrypts if there are keys.
func (k PublicKeys) Encrypt(w io.Writer, plain io.Reader) error {
	if len(k.recipients) == 0 {
		_, err := io.Copy(w, plain)
		return err
	}
	sealed, err := age.Encrypt(w, k.recipients...)
	if err != nil {
		return err
	}
	if _, err := io.Copy(sealed, plain); err != nil {
		return err
	}
	return sealed.Close()
}

// PrivateKeys decrypt a backup. The zero value has none.
type PrivateKeys struct {
	identities []age.Identity
	public     []string
}

// ReadPrivateKeys reads files that age-keygen has written.
func ReadPrivateKeys(paths []string) (keys PrivateKeys, _ error) {
	for _, path := range paths {
		if isPrivate(path) {
			return keys, errors.New("it takes the name of a file, and not the key itself")
		}
		text, err := readKeyFile(path)
		if err != nil {
			return keys, err
		}
		identities, err := age.ParseIdentities(strings.NewReader(text))
		if err != nil { // it may quote a part of the key
			return keys, fmt.Errorf("%s is not a file of private keys, as age-keygen writes it", path)
		}
		for _, id := range identities {
			switch id := id.(type) {
			case *age.X25519Identity:
				keys.public = append(keys.public, id.Recipient().String())
			case *age.HybridIdentity:
				keys.public = append(keys.public, id.Recipient().String())
			}
		}
		keys.identities = append(keys.identities, identities...)
	}
	return keys, nil
}

// check returns an error unless one of the keys belongs to one of the recipients, or there is no recipient.
func (k PrivateKeys) check(name string, recipients []string) error {
	if len(recipients) == 0 || slices.ContainsFunc(k.public, func(own string) bool {
		return slices.Contains(recipients, own)
	}) {
		return nil
	}
	return fmt.Errorf("%s is encrypted to %.70s; give its private key with --identity FILE",
		name, strings.Join(recipients, ", "))
}

func (k PrivateKeys) decrypt(sealed io.Reader) (io.Reader, error) {
	if len(k.identities) == 0 {
		return nil, errors.New("it is encrypted; give its private key with --identity FILE")
	}
	plain, err := age.Decrypt(sealed, k.identities...)
	if errors.As(err, new(*age.NoIdentityMatchError)) {
		err = errors.New("it is damaged, or encrypted to a key that --identity lacks")
	}
	return plain, err
}
