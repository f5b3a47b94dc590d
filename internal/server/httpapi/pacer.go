package httpapi

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

const mostPaced = 32

// pacer bounds the streams of one share that wait for a page at once. All stores of a user have one link, and the node
// refuses reads while that has a backlog.
type pacer struct {
	places chan struct{} // has an element for each such stream
	failed watch.Signal
}

func newPacer() *pacer { return &pacer{places: make(chan struct{}, mostPaced)} }

// do calls read once there is a place for it. If the store does not answer a read, all that wait go ahead: each client
// must learn of that, and not one time-out after the other.
func (p *pacer) do(ctx context.Context, read func() (*api.ReadResponse, *api.Error)) (*api.ReadResponse, *api.Error) {
	select {
	case p.places <- struct{}{}:
		defer func() { <-p.places }()
	case <-p.failed.Next():
	case <-ctx.Done():
		if ended, is := errors.AsType[*api.Error](context.Cause(ctx)); is {
			return nil, ended
		}
		return nil, api.ErrTimeout // the client has left
	}
	page, err := read()
	if err != nil && err.Retryable() && !errors.Is(err, api.ErrOverloaded) && ctx.Err() == nil {
		p.failed.Notify()
	}
	return page, err
}
