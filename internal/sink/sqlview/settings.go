package sqlview

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// These patterns detect what a file does to the database session. They match the text, because the catalog
// does not list custom settings, and a rollback undoes neither PREPARE nor a session lock. See auditor for
// the other checks.

var (
	settingVerb  = regexp.MustCompile(`(?i)^(re)?set\b(\s+(session|local)\b)?`)
	setInBody    = regexp.MustCompile(`(?i)(?:;|\bbegin|\bthen|\belse|\bloop)\s+set\s+(\w+)`)
	setConfig    = regexp.MustCompile(`(?i)\bset_config\s*\(\s*(?:'+([\w.]+)'+\s*,)?`)
	endsInFalse  = regexp.MustCompile(`(?i),\s*false\s*$`)
	sessionLock  = regexp.MustCompile(`(?i)\bpg_(try_)?advisory_lock(_shared)?\s*\(`)
	temporaryUse = regexp.MustCompile(`(?i)\b(create|replace|local|global|into)\s+temp(orary)?\b|\bpg_temp\b`)
)

func (s *statement) isSetting() bool {
	return (s.begins("set") || s.begins("reset")) && len(s.words) > 1 && s.words[1] != "constraints"
}

// makeLocal rewrites a SET or a RESET so that its effect ends with the transaction.
func (s *statement) makeLocal() {
	s.text = settingVerb.ReplaceAllString(s.text, "set local")
	if s.begins("reset", "time", "zone") {
		s.text += " default"
	} else if s.begins("reset") {
		s.text += " to default"
	}
}

// sessionBound returns the reason why the statement depends on the database session, or "" if it does not.
func (s *statement) sessionBound(setup bool) inexact {
	names := func(words ...string) bool {
		return slices.ContainsFunc(s.words[:min(len(s.words), 3)], func(w string) bool {
			return slices.Contains(words, w)
		})
	}
	switch {
	case s.isSetting() && names("role", "authorization", "session_authorization"):
		return "a view works as the user of --database; to have that user work as a role, use ALTER ROLE … SET role"
	case s.isSetting() && names("transaction", "characteristics", "transaction_isolation", "transaction_read_only"):
		return "leave this out: the view begins its transactions itself"
	case s.isSetting() && !setup:
		return "a setting would also hold for other events of the same transaction; " +
			"put SET before the first heading, or use set_config(…, true)"
	case slices.Contains([]string{"prepare", "listen", "load", "discard"}, s.words[0]),
		s.begins("declare") && s.has("with", "hold"):
		return inexact("leave " + strings.ToUpper(s.words[0]) +
			" out: it changes the database's session, which a restart or a pool does not keep")
	case setup && s.has("(", "'search_path'") && slices.Contains(s.words, "set_config"):
		return "leave schemas out of the file; --schema says where the tables go"
	case sessionLock.MatchString(s.text):
		return "this lock belongs to the database's session, which a restart or a pool does not keep; " +
			"use pg_advisory_xact_lock"
	case setsSession(s.text):
		return keepsState
	}
	return ""
}

// setsSession reports whether SQL, or a function's body in it, changes a setting beyond the transaction.
func setsSession(sql string) bool {
	for _, m := range setInBody.FindAllStringSubmatch(sql, -1) {
		if word := strings.ToLower(m[1]); word != "local" && word != "constraints" {
			return true
		}
	}
	for _, m := range setConfig.FindAllStringIndex(sql, -1) {
		end := m[1]
		for depth := 1; end < len(sql) && sql[end] != ';'; end++ {
			switch sql[end] {
			case '(':
				depth++
			case ')':
				depth--
			}
			if depth == 0 {
				break
			}
		}
		if endsInFalse.MatchString(sql[m[1]:end]) {
			return true
		}
	}
	return false
}

// settings returns the statements with which each transaction for events begins.
func (f *File) settings() (sql string) {
	for _, s := range f.setup {
		if s.sets && !s.begins("set", "local") {
			sql += s.text + ";\n"
		}
	}
	return sql
}

// findAfterEvent finds the statements that finish an event as a commit would: they fire deferred triggers,
// drop temporary tables, and undo set_config. That way no row depends on which events share a transaction.
func (s *session) findAfterEvent(ctx context.Context) error {
	texts, err := s.db.texts(ctx, `with deferrable_triggers as (
			select distinct format('%s.%I', c.relnamespace::regnamespace, t.tgname) as name, t.tginitdeferred
			from pg_trigger t join pg_class c on c.oid = t.tgrelid join pg_namespace n on n.oid = c.relnamespace
			where t.tgdeferrable and not t.tgisinternal and n.nspname = $1
			and ($2 or (c.tableoid, c.oid) in (select classid, objid from (`+s.record.owned()+`) o)))
		select s from deferrable_triggers, unnest(array['set constraints ' || name || ' immediate',
			case when tginitdeferred then 'set constraints ' || name || ' deferred' end]) with ordinality u (s, n)
		where s is not null order by n, s`, s.record.place(), s.record.Rebuilding)
	if err != nil {
		return err
	}
	if s.File.temporaries {
		texts = append(texts, `discard temp`)
	}
	var names []string
	for _, m := range setConfig.FindAllStringSubmatch(s.File.source, -1) {
		names = append(names, m[1])
	}
	resets, err := s.db.texts(ctx,
		`select distinct format('select set_config(%L, %L, true)', name, coalesce(current_setting(name, true), ''))
		from unnest($1::text[]) name where name ~ '[.]' or exists (select from pg_settings s where lower(s.name) = lower(name.name) and context = 'user')`, names)
	for _, reset := range resets { // a custom setting is null until a session has set it once
		s.db.settings += reset + ";\n"
	}
	s.afterEvent = nil
	for i, text := range append(texts, resets...) {
		s.afterEvent = append(s.afterEvent, &statement{text: text, prepared: fmt.Sprint("quorate_after_", i)})
	}
	return err
}
