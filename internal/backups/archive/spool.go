package archive

import (
	"bytes"
	"fmt"
	"io"
	"os"
)

// spoolInMemory is how many bytes a Spool holds before it needs a file.
const spoolInMemory = 64 << 10

// Spool collects bytes, in memory while they are few and otherwise in a file in TMPDIR. The file has no name, so it
// does not outlive the process. The zero value is empty.
type Spool struct {
	small []byte
	file  *os.File
	size  int64
}

// Write implements io.Writer.
func (s *Spool) Write(p []byte) (n int, err error) {
	if s.file == nil && len(s.small)+len(p) <= spoolInMemory {
		s.small, s.size = append(s.small, p...), s.size+int64(len(p))
		return len(p), nil
	}
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "quorate-spool-*"); err == nil {
			os.Remove(s.file.Name()) // Windows refuses; Close tries again
			_, err = s.file.Write(s.small)
		}
	}
	if err == nil {
		n, err = s.file.Write(p)
	}
	if s.size += int64(n); err != nil {
		return n, SpoolError{err}
	}
	return n, nil
}

// SpoolError is a failure of the machine that runs the command, and not of a backup.
type SpoolError struct{ Err error }

func (e SpoolError) Error() string {
	return fmt.Sprintf("%v; set TMPDIR to a folder with more room", e.Err)
}

// Size returns how many bytes were written.
func (s *Spool) Size() int64 { return s.size }

// Reader returns the bytes that were written so far.
func (s *Spool) Reader() *io.SectionReader {
	if s.file == nil {
		return io.NewSectionReader(bytes.NewReader(s.small), 0, s.size)
	}
	return io.NewSectionReader(s.file, 0, s.size)
}

// Close frees the bytes.
func (s *Spool) Close() {
	if s.file != nil {
		s.file.Close()
		os.Remove(s.file.Name())
	}
	*s = Spool{}
}
