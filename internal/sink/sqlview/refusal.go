package sqlview

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/quorate/quorate/internal/sink"
)

// lasts reports whether err is a permanent error, which a retry does not fix.
func lasts(err error) bool { return err != nil && !sink.IsTemporary(err) && !passes(err) }

func refusalIn(err error) (refusal *pgconn.PgError) {
	errors.As(err, &refusal)
	return refusal
}

// hasCode reports whether err is a database error whose SQLSTATE has one of the prefixes.
func hasCode(err error, prefixes ...string) bool {
	refusal := refusalIn(err)
	return refusal != nil &&
		slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(refusal.Code, p) })
}

// raised reports whether err comes from a RAISE in the user's code, whatever its SQLSTATE.
func raised(err error) bool {
	refusal := refusalIn(err)
	return refusal != nil && refusal.Routine == "exec_stmt_raise"
}

// passes reports whether a database error is transient: a lost connection, a deadlock, a full disk, a
// timeout, a shutdown, a lock, or a server that has become a replica.
func passes(err error) bool {
	return hasCode(err, "08", "40", "53", "57", "58", "55P03", "25006", "25P03")
}

// sqlMachinery matches the source files of PostgreSQL that parse, plan and run SQL. An error from any other
// file, or from an extension, is about a value.
var sqlMachinery = regexp.MustCompile(`^(parse_|pl_|exec|node|rewrite|plan|(scan|gram|analyze|clauses|spi|functions|fmgr|dfmgr|funcapi|tupconvert|attmap|expandedrecord|namespace|objectaddress|dependency|heap|index|tablecmds|indexcmds|matview|sequence|trigger|utility|prepare|postgres|xact)\.)`)

// aboutEvent reports whether a database error may be caused by an event's content. Missing rights, missing
// tables and invalid SQL do not count, since they would get all events parked. The SQLSTATE alone does not
// settle this, because a search text or a geometry can have a syntax error too.
func aboutEvent(err error) bool {
	refusal := refusalIn(err)
	switch {
	case refusal == nil, passes(err):
		return false
	case raised(err), refusal.Routine == "ExecWithCheckOptions": // the latter means that a policy refused the row
		return true
	case hasCode(err, "25", "26", "2D", "3F", "42501", "XX001", "XX002"):
		return false
	case hasCode(err, "42", "0A", "55", "XX"):
		return refusal.Position == 0 && refusal.InternalPosition == 0 && refusal.File != "" &&
			!sqlMachinery.MatchString(refusal.File)
	}
	return true
}

// worded is a database error whose text includes the detail, the hint and the context.
type worded struct{ *pgconn.PgError }

func inWords(err error) error {
	if refusal := refusalIn(err); refusal != nil {
		return worded{refusal}
	}
	return err
}

func inWordsIfBare(err error) error {
	if refusal, bare := err.(*pgconn.PgError); bare {
		return worded{refusal}
	}
	return err
}

func (w worded) Unwrap() error { return w.PgError }

func (w worded) Error() string {
	text := fmt.Sprintf("PostgreSQL says: %.500s (SQLSTATE %s)", w.Message, w.Code)
	for _, more := range []string{w.Detail, w.Hint, w.Where} {
		if more != "" {
			text += fmt.Sprintf("\n  %.500s", strings.ReplaceAll(more, "\n", "\n  "))
		}
	}
	return strings.ToValidUTF8(text, "\ufffd")
}
