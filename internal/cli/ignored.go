package cli

import (
	"log/slog"
	"maps"
	"os"
	"slices"

	"github.com/alecthomas/kong"

	"github.com/quorate/quorate/internal/server/node"
)

// ignoredKeys are the keys of the settings file that only other commands have. They are not an error, because
// a node and other commands may share one file.
type ignoredKeys struct {
	fileConfig
	names []string
}

func (c fileConfig) ignoredBy(flags []*kong.Flag) ignoredKeys {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(c.keys)), func(name string) bool {
		return slices.ContainsFunc(flags, func(f *kong.Flag) bool {
			return !typedOnly(f) && (f.Name == name || slices.Contains(f.Aliases, name))
		})
	})
	return ignoredKeys{c, names}
}

func (k ignoredKeys) warn(log *slog.Logger) {
	for _, name := range k.names {
		log.Warn("this command ignores a key of the settings file that only other commands have",
			"key", k.keys[name], "file", k.file)
	}
}

// protections lists settings of other commands that an operator may wrongly expect to secure a node.
var protections = []struct {
	keys       []string
	inEffect   func(*node.Config) bool
	risk, cure string
}{
	{
		[]string{"tlscert", "tlskey", "tlsca", "certificate", "key"},
		func(cfg *node.Config) bool { return cfg.ClientTLS != nil },
		"serve clients without TLS", "Set tls-cert and tls-key (docs/tls.md)",
	},
	{
		[]string{"user", "password", "creds", "token"},
		(*node.Config).RequiresUsers,
		"accept clients without a user",
		"Set admin for a new cluster, or require users in an existing one (docs/operations/users.md)",
	},
	{
		[]string{"secret", "secret-file"},
		func(cfg *node.Config) bool { return cfg.Nodes != nil },
		"connect to other nodes without TLS", "Set cluster-secret (docs/tls.md)",
	},
}

// refuseUnprotected returns an error if an ignored key looks like a security setting that the node would then
// lack.
func (k ignoredKeys) refuseUnprotected(cfg *node.Config) error {
	for _, p := range protections {
		for _, name := range k.names {
			if slices.Contains(p.keys, name) && !k.isEmpty(name) && !p.inEffect(cfg) {
				return usagef("%s has the key %q, which only other commands use: this node would %s. "+
					"%s, or move the key to a file for those commands", k.file, k.keys[name], p.risk, p.cure)
			}
		}
	}
	return nil
}

// warnOfVariables warns about environment variables named like the keys in protections. They are not an
// error, because a shell may have them set for other commands.
func warnOfVariables(cfg *node.Config, log *slog.Logger) {
	for _, p := range protections {
		for _, name := range p.keys {
			if os.Getenv(variableOf(name)) != "" && !p.inEffect(cfg) {
				log.Warn("the server ignores a variable, and will "+p.risk,
					"variable", variableOf(name), "hint", p.cure)
			}
		}
	}
}

func (c fileConfig) isEmpty(name string) bool {
	return c.values[name].Value == "" && len(c.values[name].Content) == 0
}
