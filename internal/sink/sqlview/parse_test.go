package sqlview

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func mustParse(t *testing.T, source string) *File {
	t.Helper()
	f, err := parse("v.sql", source)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func TestWhereStatementsEnd(t *testing.T) {
	for _, text := range []string{
		`select ';', 'it''s;', "a;""b", '\'`,
		`select E'\';', e'a''\';'`,
		"select '\n-- on B\n'",
		"do $$ begin perform 1;\n-- on B\nend $$",
		`select $a$ $$; $a$, a$b$`,
		"select /* ; /* ; */ \n-- on B\n */ 1 -- on ;\n + 1",
		`create rule r as on insert to t do (notify a; notify b)`,
		`create function f(int) returns int BEGIN ATOMIC select case when true then $1 end; select 2; END`,
	} {
		got := mustParse(t, "-- on A\n"+text+";;\nselect 2 -- the last needs no semicolon").statementsFor("A")
		if len(got) != 2 || got[0].text != text || got[1].text != "select 2" {
			t.Errorf("%s: %d statements, the first is %q", text, len(got), got[0].text)
		}
	}
}

func TestHeadings(t *testing.T) {
	f := mustParse(t, "-- only a comment\n--ON A,B -- both\nselect 1;\n  -- on: \"C, *\", B*:\nselect 2;\n"+
		"-- on\u00a0A, A \nselect 3;")
	for typ, want := range map[string]string{"A": "13", "B": "12", "Big": "2", "C, *": "2", "C, d": "", "a": ""} {
		got := ""
		for _, s := range f.statementsFor(typ) {
			got += s.words[1]
		}
		if selected := f.query().Matches(typ, nil, "s"); got != want || selected != (want != "") {
			t.Errorf("%s gets %q, want %q; selected: %t", typ, got, want, selected)
		}
	}
	for n, hasQuery := range map[int]bool{512: true, 513: false} {
		var source strings.Builder
		for i := range n {
			fmt.Fprintf(&source, "-- on T%d\nselect 1;\n", i)
		}
		if q := mustParse(t, source.String()).query(); (q != nil) != hasQuery || q != nil && q.Check("query") != nil {
			t.Errorf("%d types: %v", n, q)
		}
	}
}

func TestMistakesInAFile(t *testing.T) {
	for source, want := range map[string]string{
		"":                                     "has no heading",
		"create table t ()\n-- on A\nselect 1": ":2: the statement of line 1 has not ended",
		"-- on A B\nselect 1":                  ":1: a heading names types",
		"-- on A,\n-- B\nselect 1":             ":1: a heading names types",
		"-- on\nselect 1":                      ":1: a heading names types",
		"-- on *Paid\nselect 1":                "at the end of a type",
		"-- on A\n-- on B\nselect 1":           ":1: no statement follows",
		"-- on A\n\nselect 'a":                 ":3: the text that begins with ' has no end",
		"-- on A\ndo $x$ $$":                   "$x$ has no end",
		"/* /* */":                             "has no end",
		"-- on A\nselect 1; Commit":            ":2: leave COMMIT out",
		"-- on A\nselect $1":                   "no parameters",
		"-- on A\nselect '\xe4'":               ":2: this is not text in UTF-8",
		"select\u00a01":                        "no-break space",
		"copy t from stdin;":                   "use INSERT",
		"\\c shop":                             "psql",
		"drop table orders;":                   "leave DROP out",
		"set search_path = a;":                 "--schema",
	} {
		if _, err := parse("v.sql", source); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", source, err, want)
		}
	}
}

func TestWhatCountsAsAChange(t *testing.T) {
	const source = "create table t (a text);\n-- on A\ninsert into t values ('a\nb');\n"
	path := filepath.Join(t.TempDir(), "v.sql")
	read := func(text string) (*File, error) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return ReadFile(path)
	}
	for text, same := range map[string]bool{
		"\ufeff" + strings.ReplaceAll(source, "\n", "\r\n"):                   true,
		"\xff\xfe" + strings.Join(strings.Split(source, ""), "\x00") + "\x00": true,
		strings.Replace(source, "insert ", "-- why\n  INSERT\n", 1):           true,
		strings.Replace(source, "'a", "'A", 1):                                false,
		strings.Replace(source, "on A", "on A*", 1):                           false,
		strings.Replace(source, "text", "name", 1):                            false,
	} {
		if f, err := read(text); err != nil || f.same(mustParse(t, source)) != same {
			t.Errorf("%q: %v; want the same: %t", text, err, same)
		}
	}
	if _, err := read(source + strings.Repeat(" ", MaxFile)); err == nil {
		t.Error("a file beyond the limit is read")
	}
}

func TestNoPasswordInErrors(t *testing.T) {
	for _, text := range []string{
		"postgres://u:hush/hush@127.0.0.1/d", "postgres://u:12/hush@127.0.0.1/d",
		"postgres://u:hush%zz@127.0.0.1/d", "u:hush@127.0.0.1/d",
		"jdbc:postgresql://127.0.0.1/d?password=hush", "host=127.0.0.1 password='hush",
		"host=127.0.0.1;password=hush", "Host=127.0.0.1;Password=hush",
	} {
		if _, err := ParseDatabase(text); err == nil || strings.Contains(err.Error(), "hush") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("create table t ();\n-- on A, \"B\"\nselect $a$;$a$, E'\\'' /* */;")
	f.Add(tenantTables + "insert into a as x (id) select stream from event on conflict (id) do update set n = 1")
	f.Add(tenantTables + "do $$ begin delete from a x where (x.store) = 1 or id in (select 1); end $$")
	f.Fuzz(func(t *testing.T, source string) {
		if file, err := parse("v.sql", source); err == nil && !file.same(mustParse(t, file.source)) {
			t.Error("the source that is kept is another view")
		} else if err == nil {
			file.slips()
		}
	})
}

func TestNoticesOfAPatternNameTheStore(t *testing.T) {
	const limited = "delete from a using event where a.store = event.store;"
	for section, refused := range map[string]bool{
		"$dropped\ndelete from a; -- event.store":                               true,
		"$dropped\ndelete from a using event where event.position = 0":          true,
		"$dropped\ndo $$ begin DELETE from a; end $$":                           true,
		"$dropped\n" + limited + "truncate b":                                   true,
		"$dropped\n" + limited + "delete from b":                                true,
		"$erased\ndelete from a using event where quorate.hash(id) = stream":    true,
		"$dropped\n" + limited + "delete from totals where n = 0":               false,
		"$dropped\nupdate a set n = 0 where tenant = (select store from event)": false,
		"$dropped\nselect forget(event) from event":                             false,
		"$erased\nselect 1": false,
		"*\ndelete from a":  false,
	} {
		if err := mustParse(t, "-- on "+section).CheckForPattern(); (err != nil) != refused {
			t.Errorf("%s: %v", section, err)
		}
	}
}
