package shell

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"

	"github.com/quorate/quorate/api"
)

// foreignFiles lists the signatures of files that cannot be read as text.
var foreignFiles = []struct{ begin, words string }{
	{"QUORATE-BACKUP ", "a backup; quorate restore reads it"},
	{"PK\x03\x04", "a ZIP archive, or a workbook of Excel or LibreOffice; take the text out of it first"},
	{"\xfd7zXZ\x00", "packed with xz; unpack it first: xz -dc FILE | quorate …"},
	{"\xff\xfe\x00\x00", "text in UTF-32; save it as UTF-8"},
}

// OpenText returns the text of a file as UTF-8. The file may be compressed with gzip, zstd or bzip2, be in
// UTF-16, or have a byte-order mark. The input is streamed.
func OpenText(in io.Reader) (io.Reader, error) {
	b, head, err := Unpack(in)
	if err != nil {
		return nil, err
	}
	for _, f := range foreignFiles {
		if bytes.HasPrefix(head, []byte(f.begin)) {
			return nil, api.ErrBadRequest.With("this is %s", f.words)
		}
	}
	return decodeText(b, head), nil
}

// OpenRecord is OpenText for JSON objects that a command has printed, and that the caller decodes in
// memory. It refuses any other beginning, and reading fails after limit bytes.
func OpenRecord(in io.Reader, limit int64) (io.Reader, error) {
	text, err := OpenText(in)
	if err != nil {
		return nil, err
	}
	b := bufio.NewReader(text)
	start, err := b.Peek(b.Size())
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if rest := bytes.TrimSpace(start); len(rest) > 0 && rest[0] != '{' {
		return nil, errors.New("it does not begin with a JSON object; is it the right file?")
	}
	return &bounded{io.LimitedReader{R: b, N: limit}, limit}, nil
}

// bounded is like io.LimitedReader, but returns an error at the limit instead of io.EOF.
type bounded struct {
	io.LimitedReader
	limit int64
}

func (b *bounded) Read(p []byte) (int, error) {
	if b.N <= 0 {
		return 0, fmt.Errorf("it has %d MiB or more; is it the right file?", b.limit>>20)
	}
	return b.LimitedReader.Read(p)
}

// TextOrFile returns the contents of the file or pipe of that name if it exists, and otherwise the text itself.
func TextOrFile(text string) (string, error) {
	if _, err := os.Stat(text); err != nil || text == "-" {
		return text, nil
	}
	f, err := os.Open(text)
	if err != nil {
		return "", err
	}
	defer f.Close()
	in, err := OpenText(f)
	if err != nil {
		return "", err
	}
	raw, err := io.ReadAll(io.LimitReader(in, api.MaxPayload+1))
	return string(raw), err
}

// PackerOf returns the name of the compressor for a file that begins with head, or "" if it recognizes none.
func PackerOf(head []byte) string {
	for packer, begin := range map[string]string{"gzip": "\x1f\x8b", "zstd": "\x28\xb5\x2f\xfd", "bzip2": "BZh"} {
		if bytes.HasPrefix(head, []byte(begin)) {
			return packer
		}
	}
	return ""
}

// maxPacked is how many layers of compression a file may have. Each layer needs a decoder's memory, and some
// files decompress to themselves.
const maxPacked = 8

// Unpack returns the contents of a file with all layers of compression removed, and the first bytes of those
// contents. plain buffers 64 KiB.
func Unpack(in io.Reader) (plain *bufio.Reader, head []byte, err error) {
	for range maxPacked + 1 {
		plain = bufio.NewReaderSize(in, 64<<10)
		if head, err = plain.Peek(16); err != nil && !errors.Is(err, io.EOF) {
			return nil, nil, err
		}
		packer := PackerOf(head)
		switch packer {
		case "":
			return plain, head, nil
		case "gzip":
			in, err = gzip.NewReader(plain)
		case "zstd":
			in, err = zstd.NewReader(plain, zstd.WithDecoderConcurrency(1)) // starts no goroutines; needs no Close
		case "bzip2":
			in = bzip2.NewReader(plain)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, nil, fmt.Errorf("unpack %s: %w", packer, err)
		}
		in = &unpacking{packer, in}
	}
	return nil, nil, fmt.Errorf("it is packed more than %d times; unpack it first", maxPacked)
}

// unpacking adds the name of the compressor to read errors.
type unpacking struct {
	packer string
	io.Reader
}

func (u *unpacking) Read(p []byte) (int, error) {
	n, err := u.Reader.Read(p)
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		err = fmt.Errorf("the %s file is cut off: its end is missing", u.packer)
	case err != nil && !errors.Is(err, io.EOF):
		err = fmt.Errorf("unpack %s: %w", u.packer, err)
	}
	return n, err
}

// decodeText removes a byte-order mark, and decodes UTF-16. It detects UTF-16 even without a mark: JSON
// begins with an ASCII character, so the positions of the zero bytes reveal the encoding (RFC 4627, 3).
func decodeText(b *bufio.Reader, head []byte) io.Reader {
	zero := func(i int) bool { return len(head) > i && head[i] == 0 }
	order := binary.ByteOrder(nil)
	mark := 0
	switch {
	case bytes.HasPrefix(head, []byte("\xef\xbb\xbf")):
		mark = 3
	case bytes.HasPrefix(head, []byte("\xff\xfe")):
		mark, order = 2, binary.LittleEndian
	case bytes.HasPrefix(head, []byte("\xfe\xff")):
		mark, order = 2, binary.BigEndian
	case !zero(0) && zero(1) && !zero(2) && zero(3):
		order = binary.LittleEndian
	case zero(0) && !zero(1) && zero(2) && !zero(3):
		order = binary.BigEndian
	}
	b.Discard(mark)
	if order == nil {
		return b
	}
	return &utf16Reader{in: b, order: order}
}

// utf16Reader reads UTF-16 as UTF-8.
type utf16Reader struct {
	in    io.Reader
	order binary.ByteOrder
	raw   [4096]byte
	kept  int // number of bytes in raw that belong to an incomplete character
	text  []byte
	buf   []byte
	err   error
}

func (r *utf16Reader) Read(p []byte) (int, error) {
	for len(r.text) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		n, err := r.in.Read(r.raw[r.kept:])
		r.err = err
		r.decode(r.kept + n)
	}
	n := copy(p, r.text)
	r.text = r.text[n:]
	return n, nil
}

// decode decodes the first n bytes. Half a character, in the middle or at the end, is an error: the text is
// damaged.
func (r *utf16Reader) decode(n int) {
	r.buf = r.buf[:0]
	i := 0
	for ; i+2 <= n; i += 2 {
		c := rune(r.order.Uint16(r.raw[i:]))
		if utf16.IsSurrogate(c) {
			if i+4 > n {
				break
			}
			c = utf16.DecodeRune(c, rune(r.order.Uint16(r.raw[i+2:])))
			if c == utf8.RuneError {
				r.err = errors.New("the UTF-16 text is damaged: it has half a character")
				break
			}
			i += 2
		}
		r.buf = utf8.AppendRune(r.buf, c)
	}
	r.text, r.kept = r.buf, copy(r.raw[:], r.raw[i:n])
	if r.kept > 0 && errors.Is(r.err, io.EOF) {
		r.err = errors.New("the UTF-16 text is cut off: it ends with half a character")
	}
}
