package archive

import (
	"bufio"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// Packs and catalogues have one format:
//
//	QUORATE-PACK <format> <length of the index> <its SHA-256>\n
//	the Index, as JSON compressed with zstd
//	the data of its sections, in their order; encrypted with age as one stream, if the index has recipients
//
// The index comes first and is never encrypted, so a process without the private key can continue the backup.
const (
	packLine   = "QUORATE-PACK %d %d %x\n"
	packFormat = 1
	maxIndex   = 1 << 30
)

// Index describes an object of the log.
type Index struct {
	Version    string               `json:"version"` // of the program
	Cluster    string               `json:"cluster"`
	Stores     []string             `json:"stores,omitempty"` // see Catalogue, as for the next three
	Point      time.Time            `json:"point,omitzero"`
	Behind     map[string]time.Time `json:"behind,omitempty"`
	Recipients []string             `json:"recipients,omitempty"`
	Configured time.Time            `json:"configured,omitzero"`   // when the Config was last read
	KeepForMS  int64                `json:"keep_for_ms,omitempty"` // of its writer
	// Log has the sizes of earlier objects of the log: in a pack of the previous one, and in a catalogue of all that
	// its stores need.
	Log map[string]int64 `json:"log,omitempty"`
	Changes
	// Earlier repeats the changes of the previous object, so that losing one object loses nothing but its sections.
	Earlier *Changes `json:"earlier,omitempty"`
}

// Changes are what an object adds to the catalogue.
type Changes struct {
	Previous string    `json:"previous,omitempty"` // the object that they follow
	Lives    []Life    `json:"lives,omitempty"`
	Sections []Section `json:"sections,omitempty"`
}

// Section describes data in an object: a client.BackupSection, or a ConfigChange.
type Section struct {
	Key
	From time.Time         `json:"from,omitzero"` // the time of the state that it continues, which identifies that state
	To   client.BackupMark `json:"to,omitzero"`
	Size int64             `json:"size"`
	CRC  uint32            `json:"crc"` // CRC-32C

	Data *io.SectionReader `json:"-"` // for Write
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	encoder    = sync.OnceValue(func() *zstd.Encoder {
		e, _ := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20)) // valid options
		return e
	})
	decoder = sync.OnceValue(func() *zstd.Decoder {
		d, _ := zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxIndex)) // a valid option
		return d
	})
)

func packJSON[T Index | ConfigChange](v *T) ([]byte, error) {
	// Nothing is escaped, so that a schema keeps its bytes.
	raw, err := jsonv2.Marshal(v, json.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false))
	return encoder().EncodeAll(raw, nil), err
}

// Write writes the object, with the Data of its sections. config may be nil.
func (x *Index) Write(w io.Writer, config *ConfigChange, keys PublicKeys) error {
	if config != nil {
		data, err := config.Body()
		if err != nil {
			return err
		}
		x.Sections = slices.Insert(x.Sections, 0, Section{Key: ConfigKey, Data: data})
	}
	bodies, buf := make([]io.Reader, len(x.Sections)), make([]byte, 32<<10)
	for i := range x.Sections {
		s, sum := &x.Sections[i], crc32.New(castagnoli)
		if _, err := io.CopyBuffer(sum, s.Data, buf); err != nil {
			return err
		}
		s.Size, s.CRC, bodies[i] = s.Data.Size(), sum.Sum32(), io.NewSectionReader(s.Data, 0, s.Data.Size())
		s.Data = nil
	}
	x.Version, x.Recipients = api.Version, keys.Names
	raw, err := packJSON(x)
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(w, spoolInMemory)
	fmt.Fprintf(out, packLine, packFormat, len(raw), sha256.Sum256(raw))
	out.Write(raw) // Flush returns any error
	if err := keys.Encrypt(out, io.MultiReader(bodies...)); err != nil {
		return err
	}
	return out.Flush()
}

// Pack is an object of the log that is being read.
type Pack struct {
	Index
	name string
	body *bufio.Reader
}

// ReadPack calls fn with the object, whose index it has checked. It may do so again after a failed download.
func (r Reader) ReadPack(ctx context.Context, name string, fn func(*Pack) error) error {
	return r.read(ctx, name, func(in io.Reader) error {
		p := &Pack{name: name, body: bufio.NewReader(in)}
		line, _ := p.body.ReadSlice('\n')
		var format, size int
		var sum []byte
		if _, err := fmt.Sscanf(string(line), packLine, &format, &size, &sum); err != nil || size > maxIndex {
			return errors.New("its first line is damaged")
		}
		raw, _ := io.ReadAll(io.LimitReader(p.body, int64(size))) // read reports an error
		if got := sha256.Sum256(raw); !bytes.Equal(got[:], sum) {
			return errors.New("its index is damaged or truncated")
		}
		raw, err := decoder().DecodeAll(raw, nil)
		if err == nil {
			err = json.Unmarshal(raw, &p.Index)
		}
		if format > packFormat {
			return Fatal{fmt.Errorf("%s has format %d, and is newer than this version, which knows those up to %d; "+
				"use the version that wrote it (%s)", name, format, packFormat, p.Version)}
		}
		if err != nil {
			return fmt.Errorf("its index cannot be read: %w", err)
		}
		return fn(p)
	})
}

// Read copies the wanted sections to w, and calls got after each one. Its error is that section's damage, in which case
// w may have got any part of it. The error that Read returns concerns all remaining sections.
func (p *Pack) Read(keys PrivateKeys, want func(*Section) bool, w io.Writer, got func(*Section, error)) (err error) {
	sections := p.Sections
	for len(sections) > 0 && !want(&sections[len(sections)-1]) {
		sections = sections[:len(sections)-1]
	}
	var body io.Reader = p.body
	if len(sections) > 0 && len(p.Recipients) > 0 {
		if err := keys.check(p.name, p.Recipients); err != nil {
			return Fatal{err}
		}
		if body, err = keys.decrypt(body); err != nil {
			return err
		}
	}
	buf := make([]byte, 32<<10)
	for i := range sections {
		s, sum := &sections[i], crc32.New(castagnoli)
		var to io.Writer = sum
		if want(s) {
			to = io.MultiWriter(sum, w)
		}
		switch n, err := io.CopyBuffer(to, io.LimitReader(body, s.Size), buf); {
		case err != nil:
			return fmt.Errorf("it is damaged: %w", err)
		case n < s.Size:
			return errors.New("it is truncated")
		case !want(s):
		case sum.Sum32() != s.CRC:
			got(s, errors.New("it is damaged: a section has a wrong checksum"))
		default:
			got(s, nil)
		}
	}
	return nil
}
