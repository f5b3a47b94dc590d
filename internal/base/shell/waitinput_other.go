//go:build !unix

package shell

import (
	"os"
	"time"
)

// LookForInput reports whether a pipe has data to read and, if not, whether it is still open. The byte that
// it reads is lost, which is harmless because callers refuse any input that they find.
func LookForInput(f *os.File) (some, open bool) {
	read := make(chan bool, 1)
	go func() { // ends with the pipe, or the process
		n, _ := f.Read(make([]byte, 1))
		read <- n > 0
	}()
	select {
	case some = <-read:
		return some, false
	case <-time.After(20 * time.Millisecond): // a read with available data returns sooner
		return false, true
	}
}
