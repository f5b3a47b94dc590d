// Package archive is the format of a whole cluster's backup: its catalogue, and the objects of a continuous one.
//
//	STORE/TIME-WRITER.full[.age]       a full backup
//	_log.packs/TIME-WRITER.pack        one round: a section for each store that has changed
//	_log.packs/TIME-WRITER.catalogue   all that the earlier objects of the log add up to
//	cluster.catalogue                  instead of the log, in a folder of full backups and parts
//
// ../DESIGN.md has the reasons.
package archive

import (
	"net/url"
	"regexp"
	"time"
)

// LogFolder has the packs and catalogues. No store's name has a dot.
const LogFolder = "_log.packs"

// CatalogueFile is the catalogue of a folder that has no log.
const CatalogueFile = "cluster.catalogue"

// CatalogueOf names a CatalogueFile that another cluster's has replaced.
func CatalogueOf(cluster string) string { return "cluster-" + url.PathEscape(cluster) + ".catalogue" }

const timeLayout = "20060102T150405.000Z"

var (
	logForm  = regexp.MustCompile(`^_log\.packs/(\d{8}T\d{6}\.\d{3}Z)-(\w+)\.(pack|catalogue)$`)
	fullForm = regexp.MustCompile(`^[\w-]+/(\d{8}T\d{6}\.\d{3}Z)-\w+\.full(\.age)?$`)
)

// Entry is an object of the log, as its name describes it.
type Entry struct {
	Name   string
	Time   time.Time
	Writer string // identifies the process
	Whole  bool   // it is a catalogue
	Size   int64  // is not in the name
}

// NewEntry names an object of the log.
func NewEntry(at time.Time, writer string, whole bool) Entry {
	kind := ".pack"
	if whole {
		kind = ".catalogue"
	}
	at = at.UTC().Truncate(time.Millisecond)
	return Entry{LogFolder + "/" + at.Format(timeLayout) + "-" + writer + kind, at, writer, whole, 0}
}

// ParseEntry reverses NewEntry.
func ParseEntry(name string) (_ Entry, ok bool) {
	m := logForm.FindStringSubmatch(name)
	if m == nil {
		return Entry{}, false
	}
	at, err := time.Parse(timeLayout, m[1])
	return Entry{name, at, m[2], m[3] == "catalogue", 0}, err == nil
}

// FullName names a full backup of the store's state at a time. The suffix keeps it from passing for the newest state,
// which a file in a folder without a log is.
func FullName(store string, at time.Time, writer string, encrypted bool) string {
	name := store + "/" + at.UTC().Format(timeLayout) + "-" + writer + ".full"
	if encrypted {
		name += ".age"
	}
	return name
}

// ParseFull returns the time in the name of a full backup.
func ParseFull(name string) (_ time.Time, ok bool) {
	m := fullForm.FindStringSubmatch(name)
	if m == nil {
		return time.Time{}, false
	}
	at, err := time.Parse(timeLayout, m[1])
	return at, err == nil
}
