package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/backups"
	"github.com/quorate/quorate/internal/backups/archive"
	"github.com/quorate/quorate/internal/backups/bucket"
	"github.com/quorate/quorate/internal/backups/continuous"
	"github.com/quorate/quorate/internal/backups/rewind"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/base/shell"
)

type continuousFlags struct {
	Follow    bool           `help:"With --all: keep running, and back up what has changed in rounds; see docs/operations/continuous-backup.md." env:"-"`
	Every     *time.Duration `help:"With --follow: the time between rounds. Default: 10s." placeholder:"DURATION" env:"-"`
	KeepFor   *time.Duration `help:"Delete what is not needed to restore any time within this period, such as 14d; at least 1m. Default: delete nothing." placeholder:"DURATION" env:"-"`
	FullEvery *time.Duration `help:"Give a store that has changed a full backup within this time; at least 1m. Default: 1d." placeholder:"DURATION" env:"-"`
	EncryptTo []string       `sep:"none" help:"Encrypt to this public key of age (age1…), or to the keys in this file. Repeatable." placeholder:"KEY" env:"QUORATE_ENCRYPT_TO"`
	Retire    bool           `help:"With --all: make no backup, and have the cluster stop expecting this continuous one." env:"-"`
	bucketFlags
	workerFlags
}

type bucketFlags struct {
	S3Role bool `name:"s3-role" help:"Get the bucket's keys from the cloud, for the role of the machine or the pod." env:"QUORATE_S3_ROLE"`
}

// otherScheme matches the address of a service that is not supported, or a mistyped s3://.
var otherScheme = regexp.MustCompile(`(?i)^([a-z][a-z0-9+]+://|s3:)`)

// remote matches how rclone and restic name a service.
var remote = regexp.MustCompile(`^[A-Za-z][\w-]+:`)

// open returns the bucket or the folder that a command line names.
func (f *bucketFlags) open(text string) (bucket.Bucket, error) {
	if bucket.IsS3(text) {
		b, err := bucket.S3Config{URL: text, Getenv: os.Getenv, Role: f.S3Role}.Open()
		if err != nil {
			return nil, usageError{err}
		}
		return b, nil
	}
	if (otherScheme.MatchString(text) || remote.MatchString(text)) && !backups.IsFolder(text) {
		return nil, usagef("give s3://BUCKET/PREFIX, for which AWS_ENDPOINT_URL selects any service that speaks S3; " +
			"or give a folder, with ./ before a name that has a colon")
	}
	path, err := filepath.Abs(text)
	return bucket.Folder(path), err
}

// hasLog reports whether the folder has a continuous backup.
func hasLog(dir string) bool { return backups.IsFolder(filepath.Join(dir, archive.LogFolder)) }

// isContinuous reports whether the flags or the destination, which may be empty, ask for a continuous backup.
func (f *continuousFlags) isContinuous(to string) bool {
	return f.Follow || f.Retire || f.Every != nil || f.KeepFor != nil || f.FullEvery != nil || len(f.EncryptTo) > 0 ||
		to != "" && (otherScheme.MatchString(to) && !backups.IsFolder(to) || hasLog(to))
}

func (c *backupCmd) continuousConfig() (config continuous.Config, err error) {
	config = continuous.Config{
		Timeout: c.Timeout, Every: *cmp.Or(c.Every, new(10*time.Second)), Expect: c.ExpectEvery,
		KeepFor: *cmp.Or(c.KeepFor, new(time.Duration)), FullEvery: *cmp.Or(c.FullEvery, new(24*time.Hour)),
	}
	switch {
	case c.Keep != nil:
		return config, usagef("--keep counts full backups in a folder; a continuous backup takes --keep-for, " +
			"such as 14d")
	case c.Every != nil && !c.Follow:
		return config, usagef("--every goes with --follow")
	case config.Every < 100*time.Millisecond || config.Every > 24*time.Hour:
		return config, usagef("--every is from 100ms to 1d")
	case c.KeepFor != nil && config.KeepFor < time.Minute:
		return config, usagef("--keep-for is at least 1m; leave it out to delete nothing")
	case config.FullEvery < time.Minute:
		return config, usagef("--full-every is at least 1m")
	case c.Follow && c.ExpectEvery == nil:
		config.Expect = new(max(5*time.Minute, 2*config.Every))
	case c.Follow && *c.ExpectEvery > 0 && *c.ExpectEvery < config.Every:
		return config, usagef("--expect-every is at least --every, which is %s", shell.Days(config.Every))
	}
	if _, isSet := os.LookupEnv("QUORATE_ENCRYPT_TO"); isSet && len(c.EncryptTo) == 0 {
		return config, usagef("QUORATE_ENCRYPT_TO is empty; give it a key, or unset it for a backup in clear")
	}
	if config.Keys, err = archive.ParsePublicKeys(c.EncryptTo); err != nil {
		return config, usagef("--encrypt-to: %w", err)
	}
	config.Bucket, err = c.open(c.All)
	if dir, isFolder := config.Bucket.(bucket.Folder); isFolder && err == nil {
		if parent := filepath.Dir(string(dir)); !backups.IsFolder(parent) {
			return config, fmt.Errorf("there is no folder %s; create it, or mount its disk", parent)
		}
		err = backups.MakeFolder(string(dir))
	}
	return config, err
}

func (c *backupCmd) runContinuous(e *env) error {
	if c.Retire {
		return c.retire(e)
	}
	config, err := c.continuousConfig()
	if err != nil {
		return err
	}
	cl, done, err := c.connect(e)
	if err != nil {
		return err
	}
	defer done()
	if c.Quiet && c.LogLevel == "info" {
		c.LogLevel = "warn"
	}
	config.Client, config.Log = cl, c.logger(e).With("backup", config.Bucket.String())
	p := continuous.New(config)
	if c.Follow {
		err := p.Serve(e.ctx, c.HTTP)
		if errors.As(err, new(continuous.Refusal)) { // systemd must not start it again
			return usageError{err}
		}
		return err
	}
	if err := p.Once(e.ctx); err != nil {
		return err
	}
	s := p.Status()
	return c.print(e, s, func(w *tabwriter.Writer) {
		fmt.Fprintf(w, "%s has %s, with every write that was acknowledged by %s\n",
			s.Destination, english.Count(s.Stores, "store"), rewind.Stamp(s.RecoveryPoint.Truncate(time.Millisecond)))
	})
}

func (c *backupCmd) retire(e *env) error {
	if c.Follow {
		return usagef("--retire and --follow do not go together")
	}
	name, err := filepath.Abs(c.All)
	if bucket.IsS3(c.All) && strings.Contains(c.All, " at ") { // as an alert names it
		name = c.All
	} else if bucket.IsS3(c.All) {
		name, err = bucket.S3Config{URL: c.All, Getenv: os.Getenv}.Name()
	}
	if err != nil {
		return usageError{err}
	}
	return c.with(e, func(ctx context.Context, cl *client.Client) error {
		res, err := cl.ReportBackupJob(ctx,
			api.BackupJob{Destination: continuous.Shortened(name, api.MaxDestination), Retire: true})
		if err != nil {
			return err
		}
		return c.print(e, res, func(w *tabwriter.Writer) {
			fmt.Fprintf(w, "the cluster no longer expects the backup to %s; "+
				"delete its objects once you do not need them, since nothing prunes them\n", name)
		})
	})
}
