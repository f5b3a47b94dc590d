package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"
	"unicode"

	"github.com/quorate/quorate/api"
)

// limitFlags set a store's limits. Limits that are not given stay unchanged.
type limitFlags struct {
	MaxEventBytes       *int   `type:"size" help:"Data and metadata of one event; 0: the cluster-wide limit." placeholder:"SIZE"`
	MaxAppendBytes      *int   `type:"size" help:"Data and metadata of all events of one append; 0: the cluster-wide limit." placeholder:"SIZE"`
	MaxAppendEvents     *int   `help:"Events in one append; 0: the cluster-wide limit." placeholder:"N"`
	MaxStreams          *int64 `help:"Streams in the store; 0: no limit." placeholder:"N"`
	MaxBytes            *int64 `type:"size" help:"The store's size on its leader's disk; 0: no limit." placeholder:"SIZE"`
	MaxAppendsPerSecond *int   `help:"The average rate of appends; 0: no limit." placeholder:"N"`
}

func (f *limitFlags) change(l *api.Limits) {
	set(&l.MaxEventBytes, f.MaxEventBytes)
	set(&l.MaxAppendBytes, f.MaxAppendBytes)
	set(&l.MaxAppendEvents, f.MaxAppendEvents)
	set(&l.MaxStreams, f.MaxStreams)
	set(&l.MaxBytes, f.MaxBytes)
	set(&l.MaxAppendsPerSecond, f.MaxAppendsPerSecond)
}

// placeFlags set where a store has its replicas, and which of them leads. Options not given stay unchanged.
type placeFlags struct {
	Replicas *int    `help:"How many nodes have a replica; 0: as many as the cluster's other stores." placeholder:"N"`
	Nodes    *string `help:"The nodes that have a replica, separated by commas. To have the cluster choose again, give --replicas." placeholder:"NODE,…" env:"-"`
	Leaders  *string `emptyisvalue:"" help:"The preferred leaders, in order, separated by commas; \"\": any node." placeholder:"NODE,…"`
	Readers  *string `emptyisvalue:"" help:"The readers that have a further replica, which never votes, separated by commas; \"\": none." placeholder:"NODE,…" env:"-"`
}

func (f *placeFlags) change(o *api.StoreOptions) {
	if f.Replicas != nil { // Replicas and Nodes are alternatives, so setting one clears the other
		o.Replicas, o.Nodes = *f.Replicas, ""
	}
	if f.Nodes != nil {
		o.Nodes = typedNodes(*f.Nodes)
		if f.Replicas == nil {
			o.Replicas = 0
		}
	}
	if f.Readers != nil {
		o.Readers = typedNodes(*f.Readers)
	}
	if f.Leaders != nil {
		o.Leaders = typedNodes(*f.Leaders)
	}
}

func typedNodes(typed string) api.NodeNames {
	names := strings.FieldsFunc(typed, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
	return api.NodeNames(strings.Join(names, ","))
}

func set[T any](to, given *T) {
	if given != nil {
		*to = *given
	}
}

// ofLimit returns " of N" to print after a number that has a limit, or "" if there is no limit.
func ofLimit(limit int64) string {
	if limit == 0 {
		return ""
	}
	return fmt.Sprintf(" of %d", limit)
}

// printLimits lists the limits of appends that the store has set.
func printLimits(w *tabwriter.Writer, l *api.Limits) {
	for _, row := range []struct {
		what  string
		value int
	}{
		{"max event bytes", l.MaxEventBytes}, {"max append bytes", l.MaxAppendBytes},
		{"max append events", l.MaxAppendEvents}, {"max appends/s", l.MaxAppendsPerSecond},
	} {
		if row.value > 0 {
			fmt.Fprintf(w, "%s\t%d\n", row.what, row.value)
		}
	}
}
