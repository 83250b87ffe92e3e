package setup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"muster/cmd/internal/sys/atomicfile"
	"muster/transport/smallfile"
)

// ownBinary names this program, also for a user who cannot enter its directory.
const ownBinary = "/proc/self/exe"

// A machine is the system that gets configured.
type machine struct {
	top      string // precedes all paths; empty except in tests
	isRoot   bool
	hostname string
	// lookUp returns the ids of a system user.
	lookUp func(name string) (*syscall.Credential, error)
	// execute runs a program, as another user unless as is nil. It returns stdout and stderr together.
	execute func(ctx context.Context, as *account, command ...string) (string, error)
}

// An account is the user of a service, with the directory and the variables that its unit gives it.
type account struct {
	ids *syscall.Credential
	dir string
	env []string
}

func thisMachine() machine {
	hostname, _ := os.Hostname() // Without one, the caller is asked for --node.
	return machine{isRoot: os.Geteuid() == 0, hostname: hostname, lookUp: lookUpUser, execute: execute}
}

func lookUpUser(name string) (*syscall.Credential, error) {
	found, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("%w; install Muster again, which creates it", err)
	}
	groups, _ := found.GroupIds() // After an error, the check only has fewer rights.
	var ids []uint32
	for _, text := range append([]string{found.Uid, found.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, fmt.Errorf("user %s: %w", name, err)
		}
		ids = append(ids, uint32(id))
	}
	return &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}, nil
}

func execute(ctx context.Context, as *account, command ...string) (string, error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	if as != nil {
		// Like the service, the program sees neither the caller's variables nor the caller's directory.
		cmd.Env = as.env
		cmd.Dir = as.dir
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: as.ids}
	}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (m machine) path(name string) string { return filepath.Join(m.top, name) }

func (m machine) has(name string) bool {
	_, err := os.Stat(m.path(name))
	return err == nil
}

func (m machine) readBytes(name string) (string, error) {
	file, err := os.Open(m.path(name))
	if err != nil {
		return "", err
	}
	defer file.Close()
	return smallfile.ReadAll(file, name)
}

func (m machine) shortName() string {
	name, _, _ := strings.Cut(m.hostname, ".")
	return name
}

// checkInstalled returns an error unless root runs this on a machine that has systemd, and the
// given configuration file of an installation.
func (m machine) checkInstalled(config string) error {
	switch {
	case !m.isRoot:
		return errors.New("cannot set up this machine: you are not root; use sudo")
	case !m.has(config):
		return fmt.Errorf("cannot set up this machine: %s does not exist; "+
			"install Muster's package, or run deploy/systemd/install.sh from its archive", config)
	case !m.has("/run/systemd/system"):
		return errors.New("cannot set up this machine: systemd is not running; start 'muster server' or 'muster host' with your own supervisor")
	}
	return nil
}

// replace atomically replaces the content of a file, and keeps its owner and mode. It first calls
// check with the path of the new content, and changes nothing if that fails.
func (m machine) replace(name, text string, check func(path string) error) error {
	path, err := filepath.EvalSymlinks(m.path(name))
	if err != nil {
		return err
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	file, err := atomicfile.Beside(path)
	if err != nil {
		return err
	}
	defer file.Discard()
	owner := info.Sys().(*syscall.Stat_t)
	_, err = file.WriteString(text)
	if err := errors.Join(err, file.Chown(int(owner.Uid), int(owner.Gid)), file.Chmod(info.Mode().Perm())); err != nil {
		return err
	}
	if err := check(file.Name()); err != nil {
		return err
	}
	return file.Commit(path)
}
