package serve

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"muster/cmd/internal/parse"
	"muster/transport/tlsconf"
)

// defaultDataDir returns the data directory of a server without --data-dir. It lies beside the
// user's secret, since a server that finds no data forms a new, empty cluster. Up to v1.6.0 it was
// in the working directory, so a directory that exists there stays in use.
func defaultDataDir(node string) (string, error) {
	name := node + ".muster"
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) {
		return name, nil
	}
	secret := tlsconf.UserSecretPath()
	if secret == "" {
		return "", parse.Usagef("no default for --data-dir: this user has no home directory; give --data-dir")
	}
	return filepath.Join(filepath.Dir(secret), name), nil
}
