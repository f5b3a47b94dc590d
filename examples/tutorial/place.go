package main

import (
	"errors"
	"net/http"
	"strconv"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// amount is the data of the service's events.
type amount struct {
	Cents int `json:"cents"`
}

// receipt says where in the store a command has taken effect.
type receipt struct {
	Position uint64 `json:"position"`
}

func (s *service) place(r *http.Request) (any, error) {
	cents, err := strconv.Atoi(r.FormValue("cents"))
	if err != nil || cents <= 0 {
		return nil, refusal("cents must be a whole number above 0")
	}
	stream := "order-" + r.PathValue("id")
	placed := client.Event("OrderPlaced", amount{cents})
	placed.ID = "placed/" + stream

	res, err := s.store.Append(r.Context(), stream, []api.NewEvent{placed}, client.NoStream)
	if errors.Is(err, api.ErrWrongVersion) || errors.Is(err, api.ErrEventIDConflict) {
		return nil, refusal("another order has this id")
	}
	if err != nil {
		return nil, err
	}
	return receipt{res.Position}, nil
}
