package wal

import (
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/quorate/quorate/internal/base/timing"
)

// Config says how to open a log.
type Config struct {
	// Path of the bbolt file. Its folder must exist. Required.
	Path string

	// NodeID is the disk id. It is stored when the file is created. A file with another id is refused with
	// [ErrWrongNode], because it came from another disk and its votes are not ours. Required.
	NodeID string

	// MustExist refuses to create the file. Set it for a disk that had a log:
	// a node that lost its log must not vote again under its old id.
	MustExist bool

	// ReadOnly makes OpenSegments change nothing on disk, so that a stopped node's log can be inspected.
	// Writes fail with [ErrReadOnly]. MustExist must be set.
	ReadOnly bool

	// SegmentSize is the size of a segment file in bytes; default 8 MiB. With larger segments, more entries
	// are compacted before their segment is checkpointed, but a start takes longer to read them.
	SegmentSize int64

	// Resting is how many full segments are left without a checkpoint while the log is busy; default 14, at
	// least 1. With a higher number, more entries are compacted before their segment is checkpointed, but a
	// start takes longer to read them.
	Resting int

	// Tight reports whether the disk is nearly full; nil means never. While it is, segments with many live
	// records are not checkpointed, because those records would take more space in the bbolt file.
	Tight func() bool

	// Segments is where OpenSegments keeps the segment files; default the folder of Path. Tests set it to a
	// folder that fails and loses writes.
	Segments Folder

	// Writes records how long writes take, including their fsync. It may be nil.
	Writes *timing.Histogram

	// OnFatal is called once, when a write or fsync failed or the file cannot be
	// read; after that no call succeeds. It is for ending the process and must not
	// call the log. The default panics.
	OnFatal func(error)

	// Logger receives messages for the operator. The default discards them.
	Logger *slog.Logger
}

// validate also fills in the defaults.
func (c *Config) validate() error {
	if c.Path == "" {
		return errors.New("raft log: Path is missing")
	}
	if c.NodeID == "" {
		return errors.New("raft log: NodeID is missing")
	}
	if c.OnFatal == nil {
		c.OnFatal = func(err error) { panic(err) }
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.SegmentSize <= 0 {
		c.SegmentSize = defaultSegmentSize
	}
	if c.Resting == 0 {
		c.Resting = restingBusy
	}
	if c.Segments == nil {
		c.Segments = osFolder(filepath.Dir(c.Path))
	}
	if c.ReadOnly {
		c.Segments = readFolder{c.Segments, filepath.Dir(c.Path)}
	}
	return nil
}
