package machine

import (
	"context"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/sys/atomicfile"
	"muster/cmd/internal/sys/userpath"
	"muster/transport/smallfile"
)

// Local returns the machine on which this process runs.
func Local() Machine { return &localMachine{writeback: writeback{write: writeRange}} }

type localMachine struct {
	keepers   keeper.Starter
	writeback writeback
}

func (m *localMachine) Keepers() *keeper.Starter { return &m.keepers }

func (m *localMachine) Start(spec keeper.Spec, mark string, files *keeper.Files) (Program, error) {
	return AsProgram(m.keepers.Start(spec, mark, files))
}

func (*localMachine) Adopt(dir, mark string) (Program, error) {
	return AsProgram(keeper.Adopt(dir, mark))
}

// AsProgram keeps a nil pointer out of the interface.
func AsProgram(p *keeper.Program, err error) (Program, error) {
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (*localMachine) Find(except []Program) (all []Stray) {
	for _, found := range keeper.Find(localPrograms(except)) {
		all = append(all, localStray{found})
	}
	return all
}

type localStray struct{ keeper.Found }

func (s localStray) Describe() keeper.Found { return s.Found }

// localPrograms returns nil for the programs of another Machine.
func localPrograms(programs []Program) (local []*keeper.Program) {
	for _, p := range programs {
		if one, ok := p.(*keeper.Program); ok {
			local = append(local, one)
		}
	}
	return local
}

// Processes is keeper.Processes. The programs of another Machine have none.
func Processes(programs ...Program) [][]int {
	if local := localPrograms(programs); local != nil {
		return keeper.Processes(local)
	}
	return make([][]int, len(programs))
}

func (*localMachine) Uptime() time.Duration { return keeper.Uptime() }

func (*localMachine) Boot() string {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	return strings.TrimSpace(string(boot))
}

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

func (*localMachine) Peek(user *syscall.Credential, path string, most int64) (userpath.Written, error) {
	return userpath.Peek(user, path, most)
}

func (*localMachine) Put(path string, data []byte) error { return userpath.Put(path, data) }
func (*localMachine) Remove(path string) error           { return userpath.Remove(path) }
func (*localMachine) NewReader() Reader                  { return &keeper.Reader{} }

func (*localMachine) RemoveAll(path string) error { return RemoveTree(path) }

func (*localMachine) Stat(path string) (FileStamp, error) {
	var stat unix.Stat_t
	err := unix.Lstat(path, &stat)
	return FileStamp{Inode: stat.Ino, Size: stat.Size, Changed: stat.Ctim.Nano(), Modified: stat.Mtim.Nano()}, err
}

func (*localMachine) Open(path string) (File, error) { return os.Open(path) }

func (*localMachine) Probe(dir string) error { return ProbeDir(dir) }

func (*localMachine) Listen(network, address string) (io.Closer, error) {
	if network == "unix" {
		return keeper.LockName(address)
	}
	var plain net.ListenConfig
	plain.SetMultipathTCP(false) // Go's default creates two sockets
	return plain.Listen(context.Background(), network, address)
}
