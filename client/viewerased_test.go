package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func follower(st *client.Store, name string) *client.View {
	return &client.View{
		Store: st, Name: name, BatchSize: 1,
		Apply: func(context.Context, client.Batch) error { return nil },
		Erase: func(context.Context, []api.Erasure, client.ErasureMark) error { return nil },
	}
}

func appendAndErase(t *testing.T, st *client.Store, streams ...string) {
	t.Helper()
	for _, stream := range streams {
		_, err := st.Append(ctxFor(t), stream, []api.NewEvent{{Type: "T"}}, client.Any)
		noError(t, err)
		_, err = st.EraseStream(ctxFor(t), stream, api.EraseRequest{})
		noError(t, err)
	}
}

func followersAre(t *testing.T, st *client.Store, want string) error {
	res, err := st.Erased(ctxFor(t), api.ErasedRequest{})
	if err != nil {
		return err
	}
	var got []string
	for _, f := range res.Followers {
		got = append(got, fmt.Sprint(f.Name, " ", f.State, " ", f.UpTo))
	}
	if strings.Join(got, ", ") != want {
		return fmt.Errorf("the followers are %q, want %q", got, want)
	}
	return nil
}

func TestViewReportsErasures(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "viewerased")
	follows, keeps, without, taken := follower(st, "follows"), follower(st, "keeps"),
		follower(st, "without"), follower(st, "taken")
	keeps.KeepsErased, without.Erase = true, nil
	noError(t, follows.CatchUp(ctx), followersAre(t, st, ""))
	appendTo(t, st, numbered(1, 1)...)
	_, err := st.Subscription("taken").Create(ctx, api.SubscriptionConfig{})
	noError(t, err, follows.CatchUp(ctx), followersAre(t, st, "follows done 0"))
	appendAndErase(t, st, "b")
	noError(t, followersAre(t, st, "follows owing 0"))
	noError(t, follows.CatchUp(ctx), keeps.CatchUp(ctx), without.CatchUp(ctx), taken.CatchUp(ctx))
	noError(t, followersAre(t, st, "follows done 1, keeps unknown 0, without unknown 0"))
}

func TestAViewDoesNotWaitAtErasedEvents(t *testing.T) {
	st := newStore(t, "viewerased")
	appendTo(t, st, numbered(1, 2)...)
	appendAndErase(t, st, "b")
	// Shorter than the 10 s for which a read waits for new events.
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	noError(t, follower(st, "v").CatchUp(ctx))
}

func TestARunningViewRegistersAgain(t *testing.T) {
	ctx, st, cl := ctxFor(t), newStore(t, "viewerased"), cluster.Client()
	appendAndErase(t, st, "b")
	runView(t, follower(st, "v"))
	registered := func(when string) {
		t.Helper()
		testcluster.Eventually(t, when, func() error { return followersAre(t, st, "v done 1") })
	}
	registered("at its start")
	_, err := st.Subscription("v").Delete(ctx)
	noError(t, err)
	appendTo(t, st, numbered(1, 1)...)
	registered("after its entry was deleted")

	backup := backupOf(t, st)
	_, err = cl.DeleteStore(ctx, st.Name(), api.ConfigDeleteRequest{})
	noError(t, err)
	noError(t, cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{}))
	registered("after a restore")
}

func TestAStoppedViewFollowsErasures(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "viewerased")
	appendTo(t, st, numbered(1, 2)...)
	appendAndErase(t, st, "b", "c")
	var calls []string
	errErase := errors.New("the database is away")
	v, applyFails, eraseFails := follower(st, "v"), errModel, errErase
	v.Apply = func(context.Context, client.Batch) error { return applyFails }
	v.Erase = func(_ context.Context, erased []api.Erasure, to client.ErasureMark) error {
		calls = append(calls, fmt.Sprint(len(erased), to))
		return eraseFails
	}
	if err := v.Run(ctx); !errors.Is(err, errModel) || errors.Is(err, errErase) ||
		!strings.Contains(err.Error(), errErase.Error()) {
		t.Errorf("when Erase fails too: %v", err)
	}
	noError(t, followersAre(t, st, "v owing 0"))
	eraseFails = nil
	if err := v.Run(ctx); err != errModel || v.Erased.Number != 0 {
		t.Errorf("got %v with the mark %v", err, v.Erased)
	}
	noError(t, followersAre(t, st, "v done 2"))
	applyFails = nil
	noError(t, v.CatchUp(ctx))
	if want := []string{"2 {1 0}", "2 {1 0}", "2 {1 2}"}; !slices.Equal(calls, want) {
		t.Errorf("Erase got %q, want %q", calls, want)
	}
}
