// Command forget keeps personal data such that old backups forget it too. The data is encrypted with
// a key for each person. The key lies in a stream of its own, in another store, and is erased.
//
//	make run                  # in another terminal
//	go run ./examples/forget
package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func main() {
	log.SetFlags(0)
	nc := must(nats.Connect(cmp.Or(os.Getenv("NATS_URL"), nats.DefaultURL)))
	defer nc.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	cl := client.New(nc)
	must(cl.CreateStore(ctx, "parcels", api.ConfigPutRequest{}))
	must(cl.CreateStore(ctx, "keys", api.ConfigPutRequest{}))
	parcels, keys := cl.Store("parcels"), keyring{cl.Store("keys")}

	person := "person-" + rand.Text()
	address := must(keys.seal(ctx, person, "1 Example Street"))
	must(parcels.Append(ctx, person, []api.NewEvent{{Type: "Shipped", DataBase64: address}}, client.Any))
	show := func(where string, s *client.Store) {
		for e, err := range s.ReadStream(ctx, person, client.ReadOptions{}) {
			fmt.Printf("%s: shipped to %s\n", where, must(keys.open(ctx, person, must(e, err).DataBase64)))
		}
	}
	show("the store", parcels)

	var file bytes.Buffer
	must(parcels.Backup(ctx, &file, client.BackupOptions{}))
	must(keys.EraseStream(ctx, person, api.EraseRequest{}))
	show("after the erasure", parcels)

	backup, copied := must(client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))), "parcels-"+rand.Text()
	if err := cl.Restore(ctx, copied, backup, client.RestoreOptions{}); err != nil {
		log.Fatal(err)
	}
	show("the old backup", cl.Store(copied))
	must(cl.DeleteStore(ctx, copied, api.ConfigDeleteRequest{}))
}

// keyring has a stream for each person, whose one event is the key.
type keyring struct{ *client.Store }

// seal encrypts a text. It makes the person's key if there is none, and fails if that was erased.
func (k keyring) seal(ctx context.Context, person, text string) ([]byte, error) {
	aead, err := k.cipher(ctx, person)
	if errors.Is(err, api.ErrStreamNotFound) {
		key := make([]byte, 32)
		rand.Read(key)
		_, err = k.Append(ctx, person, []api.NewEvent{{Type: "KeyMade", DataBase64: key}}, client.NoStream)
		// ErrWrongVersion means that another writer created the key first.
		if err == nil || errors.Is(err, api.ErrWrongVersion) {
			aead, err = k.cipher(ctx, person)
		}
	}
	if err != nil {
		return nil, err
	}
	return aead.Seal(nil, nil, []byte(text), nil), nil
}

// open decrypts a text, if the person's key is still there.
func (k keyring) open(ctx context.Context, person string, sealed []byte) (string, error) {
	aead, err := k.cipher(ctx, person)
	if errors.Is(err, api.ErrStreamNotFound) {
		return "(forgotten)", nil
	}
	if err != nil {
		return "", err
	}
	text, err := aead.Open(nil, nil, sealed, nil)
	return string(text), err
}

func (k keyring) cipher(ctx context.Context, person string) (cipher.AEAD, error) {
	for e, err := range k.ReadStream(ctx, person, client.ReadOptions{Limit: 1}) {
		if err != nil {
			return nil, err
		}
		block, err := aes.NewCipher(e.DataBase64)
		if err != nil {
			return nil, err
		}
		return cipher.NewGCMWithRandomNonce(block)
	}
	return nil, api.ErrStreamNotFound
}

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
