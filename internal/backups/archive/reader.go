package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"time"

	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/base/watch"
)

// Reader reads objects. It tells an object that is damaged from a bucket that fails.
type Reader struct {
	Bucket bucket.Bucket
	Keys   PrivateKeys
}

// Damage is an object that is missing or damaged.
type Damage struct {
	Object string
	Err    error
}

func (d *Damage) Error() string { return d.Object + ": " + d.Err.Error() }

// ErrMissing is the Err of a Damage if the object does not exist.
var ErrMissing = errors.New("it is missing")

// Fatal is an error in reading an object that is no damage, such as a missing key.
type Fatal struct{ error }

// downloads is how often an object is requested before its bucket counts as failing.
const downloads = 3

// read calls fn with the object's bytes. It returns fn's error as a *Damage, unless the download has failed.
func (r Reader) read(ctx context.Context, name string, fn func(io.Reader) error) (err error) {
	for try := range downloads {
		if watch.Pause(ctx, time.Duration(try)*200*time.Millisecond) != nil {
			return ctx.Err()
		}
		var body io.ReadCloser
		if body, err = r.Bucket.Get(ctx, name); errors.Is(err, fs.ErrNotExist) {
			return &Damage{name, ErrMissing}
		} else if err != nil {
			return err
		}
		in := &download{from: body}
		err = fn(in)
		body.Close()
		if spool, ok := errors.AsType[SpoolError](err); ok {
			return spool
		}
		switch {
		case in.err != nil:
			err = fmt.Errorf("read %s in %s: %w", name, r.Bucket, in.err)
		case err == nil || errors.As(err, new(Fatal)):
			return err
		default:
			return &Damage{name, err}
		}
	}
	return err
}

// download remembers why a transfer has failed.
type download struct {
	from io.Reader
	err  error
}

func (d *download) Read(p []byte) (int, error) {
	n, err := d.from.Read(p)
	if err != nil && err != io.EOF {
		d.err = err
	}
	return n, err
}

// Download calls fn with the bytes of a full backup or a part, decrypted if necessary. It may do so again after a
// failed download.
func (r Reader) Download(ctx context.Context, name string, fn func(io.Reader) error) error {
	return r.read(ctx, name, func(in io.Reader) (err error) {
		if strings.HasSuffix(name, ".age") {
			if in, err = r.Keys.decrypt(in); err != nil {
				return err
			}
		}
		return fn(in)
	})
}

// ReadConfig applies the object's ConfigChange, if it has one.
func (r Reader) ReadConfig(ctx context.Context, name string, to *Config) error {
	return r.ReadPack(ctx, name, func(p *Pack) error {
		var body Spool
		defer body.Close()
		var damaged error
		err := p.Read(r.Keys, func(s *Section) bool { return s.Key == ConfigKey }, &body,
			func(_ *Section, err error) { damaged = err })
		if err = errors.Join(err, damaged); err != nil || body.Size() == 0 {
			return err
		}
		change, err := ReadConfigChange(body.Reader())
		if err == nil {
			to.Apply(change)
		}
		return err
	})
}

// ReadCatalogue returns the catalogue of a folder that has no log, and its Config.
func (r Reader) ReadCatalogue(ctx context.Context) (c *Catalogue, config Config, err error) {
	err = r.ReadPack(ctx, CatalogueFile, func(p *Pack) error {
		c = NewCatalogue(p.Cluster)
		c.follow(&p.Index, time.Time{})
		return nil
	})
	if err == nil {
		err = r.ReadConfig(ctx, CatalogueFile, &config)
	}
	return c, config, err
}
