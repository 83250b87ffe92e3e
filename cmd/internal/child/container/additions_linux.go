package container

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	securejoin "github.com/cyphar/filepath-securejoin"

	"muster/cmd/internal/child/keeper"
)

// The holder adds the user's account and links to muster. They go to the overlay, so the cached
// image does not change.

// maxAccountsBytes bounds the /etc/passwd and /etc/group of an image.
const maxAccountsBytes = 16 << 20

// addUser adds the user to /etc/passwd and /etc/group. Python's getuser and ssh need the entries.
func addUser(plan Plan) error {
	uid, gid := strconv.Itoa(os.Getuid()), strconv.Itoa(os.Getgid())
	name := cmp.Or(plan.Name, "user"+uid)
	groupName := name
	if group, err := user.LookupGroupId(gid); err == nil {
		groupName = group.Name
	}
	return cmp.Or(
		putAccount("/etc/passwd", name, "x", uid, gid, "", cmp.Or(plan.Home, "/"), shellIn(rootDir)),
		putAccount("/etc/group", groupName, "x", gid, ""),
	)
}

// shellIn returns /bin/bash if it exists below root, else /bin/sh. The host's shell may be missing.
func shellIn(root string) string {
	bash, _ := securejoin.SecureJoin(root, "/bin/bash") // after an error, Stat fails too
	if _, err := os.Stat(bash); err == nil {
		return "/bin/bash"
	}
	return "/bin/sh"
}

// putAccount prepends an entry to a file of the image, so it overrides any with its name or id.
func putAccount(file string, fields ...string) error {
	path, err := securejoin.SecureJoin(rootDir, file)
	if err != nil {
		return err
	}
	if info, err := os.Stat(path); err == nil && (!info.Mode().IsRegular() || info.Size() > maxAccountsBytes) {
		return fmt.Errorf("%s is no regular file of at most %d MiB", file, maxAccountsBytes>>20)
	}
	others, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	separators := strings.NewReplacer(":", "_", "\n", "_")
	for i, field := range fields {
		fields[i] = separators.Replace(field)
	}
	_ = os.Remove(path) // ext4 would flush a file that is truncated and written again
	return writeFile(path, append([]byte(strings.Join(fields, ":")+"\n"), others...))
}

// linkMuster links /usr/local/bin/muster to this binary, unless the image has its own muster there.
func linkMuster() {
	binary := keeper.Container{Pid: os.Getpid()}.Muster() // /proc/PID/exe of the holder
	_ = os.Remove(rootDir + MusterPath)                   // an earlier holder may have left its link
	_ = os.Symlink(binary, rootDir+MusterPath)
	dir, err := securejoin.SecureJoin(rootDir, "/usr/local/bin")
	if err == nil && os.MkdirAll(dir, 0o755) == nil {
		_ = os.Symlink(MusterPath, filepath.Join(dir, "muster"))
	}
}
