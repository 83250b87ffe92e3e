package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"syscall"

	"muster/cmd/internal/sys/atomicfile"
	"muster/transport/input"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

const defaultSecret = "/var/lib/muster/secret"

// findSecret returns the file from which the service reads its secret, or "" if it reads none. If
// the server would create a secret of its own, findSecret returns the setting that prevents that.
func (r *serverRun) findSecret() (name string, wanted []setting) {
	if _, inVariable := r.variableOf("secret"); inVariable != "" {
		return "", nil
	}
	if named := r.option("secret-file"); named != "" {
		return inService(named), nil
	}
	for _, usual := range []string{r.dataDir() + "/secret", serverHome + "/.local/state/muster/secret"} {
		if r.has(usual) {
			return usual, nil
		}
	}
	if isInsecure, _ := input.Bool(r.config.values["insecure"]); isInsecure { // The check reports a wrong value.
		return "", nil
	}
	return defaultSecret, []setting{{"secret-file", defaultSecret}}
}

// placeSecret ensures that the file name has the cluster's secret, and that only owner can read it.
// It never creates a secret, since servers with different secrets could not form a cluster.
func (r *serverRun) placeSecret(name string, owner *syscall.Credential) error {
	text, given, err := r.givenSecrets()
	if err != nil {
		return err
	}
	if name == "" && text != "" {
		return fmt.Errorf("cannot use the secret that you passed: %s sets MUSTER_SECRET, or %s sets insecure; "+
			"remove that line, or pass no secret", serverVariables, serverConfig)
	}
	if name == "" {
		return nil
	}
	// The server's user owns the directory, and must not lead root to another file.
	file, err := os.OpenFile(r.path(name), os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if errors.Is(err, fs.ErrNotExist) && text != "" {
		return r.createSecret(name, text, owner)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("this server has no secret: copy %s from another server, or pass it in a file; "+
			"for the first server of a new cluster, run: muster secret new > %[1]s", name)
	}
	if errors.Is(err, syscall.ELOOP) && text == "" {
		r.did("Kept the link %s.", name) // The check shows if the server cannot read it.
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()
	if err := checkSameSecrets(file, name, given); err != nil {
		return err
	}
	if err := restrictTo(file, owner); err != nil {
		return err
	}
	r.did("Kept the secret in %s, which only the user %s can read.", name, serverUser)
	return nil
}

// givenSecrets returns the text and the secrets of the caller's file, if the caller named one.
func (r *serverRun) givenSecrets() (string, []*tlsconf.Secret, error) {
	r.source = cmp.Or(r.source, r.c.Access.SecretFile)
	if r.source == "" {
		return "", nil, nil
	}
	text, err := r.readSource("secret")
	if err != nil {
		return "", nil, err
	}
	secrets, err := tlsconf.ParseSecrets(text)
	if err != nil {
		return "", nil, fmt.Errorf("cannot use the secret that you passed: %w", err)
	}
	return text, secrets, nil
}

func (r *serverRun) createSecret(name, text string, owner *syscall.Credential) error {
	file, err := atomicfile.Beside(r.path(name))
	if err != nil {
		return err
	}
	defer file.Discard()
	_, err = file.WriteString(text)
	if err := errors.Join(err, restrictTo(file.File, owner)); err != nil {
		return err
	}
	if err := file.Commit(r.path(name)); err != nil {
		return err
	}
	r.did("Wrote the secret to %s, which only the user %s can read.", name, serverUser)
	return nil
}

// checkSameSecrets returns an error unless the file has secrets, among them all that are given.
func checkSameSecrets(file *os.File, name string, given []*tlsconf.Secret) error {
	text, err := smallfile.ReadAll(file, name)
	if err != nil {
		return err
	}
	present, err := tlsconf.ParseSecrets(text)
	if err != nil {
		return fmt.Errorf("cannot use %s: %w; delete it, and copy it again from another server", name, err)
	}
	for _, secret := range given {
		isSame := func(other *tlsconf.Secret) bool { return other.Fingerprint() == secret.Fingerprint() }
		if !slices.ContainsFunc(present, isSame) {
			return fmt.Errorf("%s has another secret than the one that you passed, and is never replaced; move it away if it is wrong", name)
		}
	}
	return nil
}

func restrictTo(file *os.File, owner *syscall.Credential) error {
	return errors.Join(file.Chmod(0o600), file.Chown(int(owner.Uid), int(owner.Gid)))
}
