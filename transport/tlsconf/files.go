package tlsconf

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"

	"muster/transport/input"
	"muster/transport/smallfile"
)

// UserSecretPath returns the file that all nodes of this user share by default. It is empty for a
// user without a home directory.
func UserSecretPath() string {
	if path := input.StateHome.Path("secret"); path != "" {
		return path
	}
	if os.Getuid() == 0 {
		return "/var/lib/muster/secret"
	}
	home, err := os.UserHomeDir()
	if err != nil {
		u, err := user.Current()
		if err != nil {
			return ""
		}
		home = u.HomeDir
	}
	return filepath.Join(home, ".local", "state", "muster", "secret")
}

// FindKeyring returns the secrets of MUSTER_SECRET, or else those of a file: the given one, that of
// MUSTER_SECRET_FILE, or the user's. It does not read the file yet. explicit is false for the
// user's.
func FindKeyring(path string) (k *Keyring, explicit bool, err error) {
	if text := os.Getenv("MUSTER_SECRET"); text != "" {
		secrets, err := ParseSecrets(text)
		if err != nil {
			return nil, true, fmt.Errorf("cannot use MUSTER_SECRET: %w", err)
		}
		return NewKeyring(secrets...), true, nil
	}
	path = input.Path(cmp.Or(path, os.Getenv("MUSTER_SECRET_FILE")))
	if explicit = path != ""; !explicit {
		path = UserSecretPath()
		input.StateHome.WarnIfRelative(path)
	}
	return FileKeyring(path), explicit, nil
}

// ReadPrivate reads a file to which only its owner has access.
func ReadPrivate(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 && !info.IsDir() { // the read names a directory as such
		return "", fmt.Errorf("cannot use %s: others can read it (mode %04o); run chmod 600 on it, and rotate it if others have read it", path, mode)
	}
	return smallfile.ReadAll(f, path)
}

// WritePrivate replaces a file atomically by one that only its owner can read.
func WritePrivate(path, text string) error { return writePrivate(path, text, os.Rename) }

// CreatePrivate is WritePrivate for a new file. Of processes that create it at once, all but one
// get fs.ErrExist.
func CreatePrivate(path, text string) error { return writePrivate(path, text, os.Link) }

func writePrivate(path, text string, publish func(from, to string) error) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := publish(f.Name(), path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
