package machine

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/collectives"
	"muster/cmd/internal/sys/atomicfile"
	"muster/transport/smallfile"
)

// Local returns the machine on which this process runs.
func Local() Machine { return &localMachine{writeback: writeback{write: writeRange}} }

type localMachine struct {
	keepers   keeper.Starter
	writeback writeback
}

func (*localMachine) Uptime() time.Duration { return keeper.Uptime() }

func (*localMachine) Boot() string {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(boot))
}

func (*localMachine) IsRoot() bool { return os.Geteuid() == 0 }

func (*localMachine) Mkdir(dir string) error    { return os.Mkdir(dir, 0o700) }
func (*localMachine) MkdirAll(dir string) error { return os.MkdirAll(dir, 0o700) }

func (*localMachine) ReadDir(dir string) (names []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names, err
}

// ReadFile refuses a file that is larger than any that an agent writes.
func (*localMachine) ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	data, err := smallfile.ReadAll(file, path)
	return []byte(data), err
}

func (*localMachine) WriteFile(path string, data []byte, mode WriteMode) error {
	switch mode {
	case Durable:
		return atomicfile.Write(path, data)
	case InPlace:
		return atomicfile.Overwrite(path, data)
	}
	return atomicfile.WriteUnsynced(path, data)
}

func (*localMachine) Rewrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY, 0) // no O_TRUNC, which would make ext4 flush the file on close
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Truncate(int64(len(data))), file.Close())
}

func (*localMachine) Readlink(path string) (string, error) { return os.Readlink(path) }

func (*localMachine) RealPath(path string) string {
	resolved, _ := filepath.EvalSymlinks(path)
	return resolved
}

func (*localMachine) IsOwnDir(dir string) bool {
	info, err := os.Lstat(dir)
	return err == nil && info.IsDir() && int(info.Sys().(*syscall.Stat_t).Uid) == os.Geteuid()
}

func (*localMachine) Space(dir string) (free, total Space) { return SpaceOf(dir) }
func (*localMachine) Hold(spec keeper.Spec) *keeper.Hold   { return keeper.NewHold(spec) }

func (*localMachine) Rename(from, to string) error { return os.Rename(from, to) }
func (*localMachine) Unlink(path string) error     { return unix.Unlink(path) }
func (*localMachine) RemoveAll(path string) error  { return RemoveTree(path) }

func (*localMachine) Stat(path string) (FileStamp, error) {
	var stat unix.Stat_t
	err := unix.Lstat(path, &stat)
	return FileStamp{Inode: stat.Ino, Size: stat.Size, Changed: stat.Ctim.Nano(), Modified: stat.Mtim.Nano()}, err
}

func (*localMachine) Open(path string) (File, error) { return os.Open(path) }

func (*localMachine) Probe(dir string) error { return ProbeDir(dir) }

func (*localMachine) Listen(network, address string) (io.Closer, error) {
	if network == "unix" {
		return keeper.LockName(address) // binds the abstract name, which serves only as a lock
	}
	var plain net.ListenConfig
	plain.SetMultipathTCP(false) // Go's default creates two sockets
	return plain.Listen(context.Background(), network, address)
}

func (*localMachine) ListenUnix(address string) (UnixListener, error) {
	return net.ListenUnix("unix", &net.UnixAddr{Name: address})
}

func (*localMachine) WatchCollectives(ctx context.Context, socket string, user *syscall.Credential) Collectives {
	watch := &collectives.Watch{}
	go watch.Serve(ctx, socket, user)
	return watch
}
