package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/node"
	"muster/raftnode/storage"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

// nodeKeys returns the secrets of a node, or nil with --insecure unless the cluster is secured. A
// node that has never been in a cluster creates the default secret file if that is missing. dataDir
// may be empty.
func nodeKeys(c *base.Globals, id storage.Identity, dataDir string, log hclog.Logger) (*tlsconf.Keyring, error) {
	if c.Access.Insecure {
		if !id.IsSecured() {
			log.Warn("--insecure: any caller that reaches this node can run programs on all hosts")
			return nil, nil
		}
		log.Warn("ignoring --insecure, since the cluster is secured")
	}
	keys, explicit, err := findNodeKeys(c, dataDir)
	if err != nil {
		return nil, err
	}
	err = keys.Reload()
	mayCreate := !explicit && id.ClusterID == ""
	if mayCreate && errors.Is(err, fs.ErrNotExist) {
		err = createSecret(keys, log)
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("no secret: %w; use chown to make the server's user the owner of the file and its directory", err)
	}
	_, isUnreadable := errors.AsType[*fs.PathError](err)
	isEmpty := err == nil && keys.Current() == nil
	if isUnreadable || isEmpty {
		return nil, fmt.Errorf("no secret: %w; copy it from another node or run 'muster secret new', "+
			"and pass it with --secret-file or MUSTER_SECRET",
			cmp.Or(err, errors.New("there is no home directory")))
	}
	return keys, err
}

// createSecret writes a new secret to the file of keys, and loads it. If another process has
// created the file meanwhile, it loads the secret of that process.
func createSecret(keys *tlsconf.Keyring, log hclog.Logger) error {
	secret := tlsconf.NewSecret()
	err := tlsconf.CreatePrivate(keys.Path(), secret.Text()+"\n")
	if err == nil {
		log.Info(fmt.Sprintf("created the cluster secret %v: copy %s to the other nodes before you start them", secret, keys.Path()))
	} else if !errors.Is(err, fs.ErrExist) {
		return err
	}
	return keys.Reload()
}

// findNodeKeys locates a node's secret. It prefers MUSTER_SECRET, --secret-file, MUSTER_SECRET_FILE
// and DATA-DIR/secret, in that order. explicit is false if it falls back on the user's file.
func findNodeKeys(c *base.Globals, dataDir string) (keys *tlsconf.Keyring, explicit bool, err error) {
	path := cmp.Or(c.Access.SecretFile, os.Getenv("MUSTER_SECRET_FILE"))
	_, err = os.Lstat(filepath.Join(dataDir, "secret"))
	mayExist := err == nil || errors.Is(err, syscall.EIO) // Reading it then reports the error.
	if mayExist && dataDir != "" {
		path = cmp.Or(path, filepath.Join(dataDir, "secret"))
	}
	return tlsconf.FindKeyring(path)
}

// ownAccess returns the credential of this process for a cluster that it runs itself, with the
// user's secret.
func ownAccess(c *base.Globals) (client.Config, error) {
	keys, err := nodeKeys(c, storage.Identity{}, "", hclog.NewNullLogger())
	return client.Config{Keys: keys, Insecure: keys == nil, Dial: node.DialTCP}, err
}
