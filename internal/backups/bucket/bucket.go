// Package bucket stores named objects, in a folder or with a service that is compatible with S3.
package bucket

import (
	"context"
	"io"
	"iter"
	"sync"
	"time"
)

// Bucket holds objects, whose names have slashes between their folders. Its methods may be called concurrently.
type Bucket interface {
	// Put stores the object durably. Readers see all of it or nothing. It is safe to repeat.
	Put(ctx context.Context, name string, data *io.SectionReader) error
	// Get opens the object. The error matches fs.ErrNotExist if there is none.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// List yields the objects in the folder, in any order. With an empty folder it yields those in the bucket's top
	// folder and one level below it, and perhaps others. It ends with the first error.
	List(ctx context.Context, folder string) iter.Seq2[Object, error]
	// Delete removes the objects that exist.
	Delete(ctx context.Context, names []string) error
	// Sweep removes what is left of calls of Put that began before the time, for the names that isOurs accepts.
	Sweep(ctx context.Context, before time.Time, isOurs func(name string) bool) error
	// KeepsDeleted reports whether deleted objects are known to stay, as earlier versions.
	KeepsDeleted(ctx context.Context) bool
	// String names the bucket for people. It has no secret.
	String() string
}

// Object is an entry of a list.
type Object struct {
	Name string
	Size int64
}

// Each calls fn for the items, in their order but up to workers at a time. It begins no call after the first error,
// which it returns.
func Each[T any](ctx context.Context, items []T, workers int, fn func(T) error) error {
	stopped, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var running sync.WaitGroup
	slots := make(chan struct{}, workers)
	for _, item := range items {
		if slots <- struct{}{}; stopped.Err() != nil {
			break
		}
		running.Go(func() {
			if err := fn(item); err != nil {
				stop(err)
			}
			<-slots
		})
	}
	running.Wait()
	return context.Cause(stopped)
}
