package budget

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
)

// TestShares: however much the other stores have taken, a new store finds a slot, and everything that was
// released can be acquired again.
func TestShares(t *testing.T) {
	const slots = 1000
	s := NewShares(slots)
	fill := func(store string) (n int) {
		for {
			if _, ok := s.Acquire(store, 1); !ok {
				return n
			}
			n++
		}
	}
	if got := fill("noisy"); got != slots/2 {
		t.Errorf("one store alone gets %d of %d slots", got, slots)
	}
	got := []int{slots / 2}
	for i := range 5 {
		n := fill(fmt.Sprint(i))
		if n == 0 {
			t.Errorf("store %d gets no slot beside %v", i, got)
		}
		got = append(got, n)
	}
	if used, ok := s.Acquire("noisy", 1); ok || used != slots/2 {
		t.Errorf("the noisy store gets one more: %d, %v", used, ok)
	}
	if _, ok := s.Acquire("big", slots); ok {
		t.Error("a store gets all there is")
	}
	for i, n := range got {
		store := "noisy"
		if i > 0 {
			store = fmt.Sprint(i - 1)
		}
		for range n {
			s.Release(store, 1)
		}
	}
	if s.free != slots || len(s.used) != 0 {
		t.Errorf("all was given back, and %d of %d are free, %v in use", s.free, slots, s.used)
	}
}

// Stores that wait are served in rotation, and a large request is not held up by small ones.
func TestAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewShares(4)
		s.Acquire("full", 4)
		got := make(chan string, 4)
		served := func() (stores []string) {
			for synctest.Wait(); len(got) > 0; {
				stores = append(stores, <-got)
			}
			return stores
		}
		await := func(ctx context.Context, store string, n int) {
			go func() {
				if s.Await(ctx, store, n) == nil {
					got <- store
				}
			}()
			synctest.Wait()
		}
		release := func(store string, n int, want ...string) {
			t.Helper()
			s.Release(store, n)
			if served := served(); !slices.Equal(served, want) {
				t.Fatalf("after %s released %d, %v were served; want %v", store, n, served, want)
			}
		}
		for _, store := range []string{"noisy", "noisy", "quiet"} {
			await(t.Context(), store, 1)
		}
		release("full", 1, "noisy")
		release("noisy", 1, "quiet")
		release("quiet", 1, "noisy")

		await(t.Context(), "large", 3)
		release("full", 2)
		if _, ok := s.Acquire("small", 1); ok {
			t.Error("a small request has overtaken a large one")
		}
		release("noisy", 1, "large")

		impatient, leave := context.WithCancel(t.Context())
		await(impatient, "larger", 4)
		await(t.Context(), "small", 1)
		release("full", 1)
		leave()
		if served := served(); !slices.Equal(served, []string{"small"}) {
			t.Errorf("after the first has left, %v were served", served)
		}
		release("small", 1)
		release("large", 3)
		if _, ok := s.Acquire("all", 4); !ok {
			t.Error("not all has come back")
		}
	})
}

func TestASmallerTotalLeavesRoomForOthers(t *testing.T) {
	s := NewShares(100)
	acquires := func(store string, n int, want bool) {
		t.Helper()
		if _, ok := s.Acquire(store, n); ok != want {
			t.Fatalf("%s gets %d units: %t", store, n, ok)
		}
	}
	acquires("noisy", 50, true)
	s.Resize(10)
	acquires("other", 1, true)
	s.Release("noisy", 50)
	s.Resize(10)
	acquires("noisy", 10, false)
	acquires("noisy", 4, true)
}

func TestLooseShares(t *testing.T) {
	for total, want := range map[int][]int{
		24_000: {12_000, 8_999, 1_501},
		12_500: {10_937, 782, 391},
		5:      {4, 1, 0},
	} {
		s, got := NewLooseShares(total, 12_000), make([]int, 3)
		for i := range got {
			for ok := true; ok; {
				got[i], ok = s.Acquire(fmt.Sprint(i), 1)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("three stores in turn get %v of %d, want %v", got, total, want)
		}
	}
}
