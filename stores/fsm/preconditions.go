package fsm

import (
	"errors"
	"fmt"
	"strings"

	"github.com/quorate/quorate/api"
)

// checkAppend checks again what was checked on arrival: the log may come from a node that checked
// less.
func checkAppend(c *Append, ids []identity) *api.Error {
	if err := api.CheckStreamName(c.Stream); err != nil {
		return err
	}
	if len(c.Events) == 0 {
		return api.ErrBadRequest.With("an append needs at least one event")
	}
	if c.Expected < api.ExpectAny && c.Expected != api.ExpectExists {
		return api.ErrBadRequest.With("expected_version %d is not a version; "+
			"use n, -1 (must not exist), -2 (any) or -4 (must exist)", c.Expected)
	}
	if len(c.Others) > 0 && c.Expected != api.ExpectAny {
		return api.ErrBadRequest.With("expected_version is about one stream and the append writes several; " +
			"use conditions with stream and version")
	}
	if len(c.Others) > 0 {
		listed := map[string]bool{c.Stream: true}
		for _, name := range c.Others {
			if err := api.CheckStreamName(name); err != nil {
				return err
			}
			if listed[name] {
				return api.ErrBadRequest.With("the entry lists stream %s twice", name)
			}
			listed[name] = true
		}
	}
	if err := api.CheckConditions(c.Conditions); err != nil {
		return err
	}
	var seen map[identity]bool
	if len(c.Events) > 1 {
		seen = make(map[identity]bool, len(c.Events))
	}
	for i := range c.Events {
		e := &c.Events[i]
		if err := api.CheckEventID(e.ID); err != nil {
			return err
		}
		if err := api.CheckEventType(e.Type); err != nil {
			return err
		}
		if seen[ids[i]] {
			return api.ErrEventIDConflict.With("%s is given twice in one append; every event needs its own", e.called())
		}
		if seen != nil {
			seen[ids[i]] = true
		}
	}
	return nil
}

// expect checks the append's expected version and conditions against the state before it. It evaluates all
// of them, so that a client learns of every failure at once.
func (a *applier) expect(c *Append) (refused *api.Error, err error) {
	if len(c.Conditions) == 0 && c.Expected == api.ExpectAny {
		return nil, nil
	}
	refused, err = a.expectVersion(c)
	if len(c.Conditions) == 0 || err != nil {
		return refused, err
	}
	var failed []api.FailedCondition
	w, types := work{left: conditionWork}, maxTypes
	for i := range c.Conditions {
		cond := &c.Conditions[i]
		if cond.Query == nil {
			last, ok, err := a.checkVersion(cond.Stream, *cond.Version)
			if err != nil {
				return nil, err
			}
			if !ok {
				want := *cond.Version
				failed = append(failed, api.FailedCondition{
					Index: i, Stream: strings.Clone(cond.Stream), ExpectedVersion: &want, ActualVersion: &last,
				})
			}
			continue
		}
		v, err := a.readTx(true)
		if err != nil {
			return nil, err
		}
		position, err := v.last(cond.Query, cond.After, c.Time, &w, &types, a.upgraded)
		switch {
		case errors.Is(err, errSpent):
			return api.ErrBadRequest.With("conditions[%d]: too many events after position %d have some of the "+
				"types and tags and not all, or its type_prefixes stand for more than %d types; read what you decide "+
				"on, and give the position it was read at as after; nothing was written", i, cond.After, maxTypes), nil
		case errors.Is(err, errManyTypes):
			return api.ErrBadRequest.With("conditions[%d]: its type_prefixes stand for more types than the %d that an "+
				"append may ask for until the cluster's upgrade is finished; name types, or use longer prefixes; "+
				"nothing was written", i, maxTypes), nil
		case err != nil:
			return nil, err
		case position > 0:
			after := cond.After
			failed = append(failed, api.FailedCondition{Index: i, Position: position, After: &after})
		}
	}
	if len(failed) == 0 {
		return refused, nil
	}
	e := api.ErrCondition.With("%s; nothing was written; read and decide again", describeFailed(failed))
	if refused != nil {
		want := c.Expected
		e.Description = refused.Description + "; and " + e.Description
		e.ActualVersion = refused.ActualVersion
		failed = append([]api.FailedCondition{{
			Index: -1, Stream: strings.Clone(c.Stream), ExpectedVersion: &want, ActualVersion: refused.ActualVersion,
		}}, failed...)
	}
	e.Failed = failed
	return e, nil
}

// describeFailed describes the first failed condition, and how many more failed.
func describeFailed(failed []api.FailedCondition) string {
	f := &failed[0]
	var what string
	if f.After != nil {
		what = fmt.Sprintf("conditions[%d] does not hold: "+
			"the event at position %d matches its query, after position %d", f.Index, f.Position, *f.After)
	} else {
		what = fmt.Sprintf("conditions[%d] does not hold: stream %s %s; expected %s",
			f.Index, f.Stream, describeVersion(*f.ActualVersion), wanted(*f.ExpectedVersion))
	}
	if n := len(failed) - 1; n > 0 {
		what += fmt.Sprintf("; %d more do not hold either, see failed", n)
	}
	return what
}

// meets reports whether a stream whose last version is last, -1 when it does not exist, is as
// expected.
func meets(expected, last int64) bool {
	switch expected {
	case api.ExpectAny:
		return true
	case api.ExpectExists:
		return last >= 0
	}
	return expected == last
}

func describeVersion(last int64) string {
	if last < 0 {
		return "does not exist"
	}
	return fmt.Sprintf("is at version %d", last)
}

func wanted(expected int64) string {
	switch expected {
	case api.ExpectNoStream:
		return "no stream"
	case api.ExpectExists:
		return "an existing stream"
	}
	return fmt.Sprintf("version %d", expected)
}

// checkVersion returns the stream's last version, -1 when it does not exist, and whether that is as
// expected.
func (a *applier) checkVersion(stream string, expected int64) (last int64, ok bool, err error) {
	h, err := a.head(stream)
	if err != nil {
		return 0, false, err
	}
	s, err := a.streamState(stream)
	return s.last(h.count), s.meets(expected, h.count), err
}

func (a *applier) expectVersion(c *Append) (*api.Error, error) {
	if c.Expected == api.ExpectAny {
		return nil, nil
	}
	last, ok, err := a.checkVersion(c.Stream, c.Expected)
	if ok || err != nil {
		return nil, err
	}
	e := api.ErrWrongVersion.With("stream %s %s; the append expected %s; read the stream and decide again",
		c.Stream, describeVersion(last), wanted(c.Expected))
	e.ActualVersion = &last
	return e, nil
}
