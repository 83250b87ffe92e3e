package simulation

import (
	"bytes"
	"cmp"
	"path"
	"slices"
	"syscall"

	"muster/cmd/internal/child/keeper"
	hostmachine "muster/cmd/internal/host/machine"
)

// This file has the hostmachine.OwnFiles of an agent, and the directories of keepers.

func (m *agentMachine) MkdirAll(dir string) error {
	if _, err := m.files.get(dir); err == nil {
		return nil
	}
	if err := m.write(); err != nil {
		return err
	}
	return m.process.whileAlive(func() { m.files.mkdirAll(dir) })
}

func (m *agentMachine) ReadDir(dir string) ([]string, error) {
	_, err := m.files.get(dir)
	return m.files.list(dir), err
}

func (m *agentMachine) ReadFile(name string) ([]byte, error) {
	entry, err := m.files.get(name)
	if err != nil {
		return nil, err
	}
	return entry.data, nil
}

func (m *agentMachine) WriteFile(name string, data []byte, mode hostmachine.WriteMode) error {
	if path.Base(name) == "order" {
		m.cluster.moments.pass(orderAccepted, m.name)
	}
	if err := m.write(); err != nil {
		return err
	}
	var err error
	killed := m.process.whileAlive(func() {
		if isDone := mode == hostmachine.InPlace && m.files.overwrite(name, data); !isDone {
			err = m.files.write(name, data, mode == hostmachine.Durable || mode == hostmachine.InPlace)
		}
	})
	return cmp.Or(killed, err)
}

func (m *agentMachine) RemoveAll(name string) error {
	return m.process.whileAlive(func() {
		if name != "" {
			m.files.removeAll(name)
		}
	})
}

func (m *agentMachine) Stat(name string) (hostmachine.FileStamp, error) {
	entry, err := m.files.get(name)
	if err != nil {
		return hostmachine.FileStamp{}, err
	}
	at := entry.written.UnixNano()
	return hostmachine.FileStamp{Inode: entry.inode, Size: int64(len(entry.data)), Changed: at, Modified: at}, nil
}

func (m *agentMachine) Open(name string) (hostmachine.File, error) {
	data, err := m.ReadFile(name)
	return openFile{bytes.NewReader(data)}, err
}

type openFile struct{ *bytes.Reader }

func (openFile) Close() error { return nil }

func (m *agentMachine) Probe(string) error { return m.write() }

func (m *agentMachine) Mkdir(dir string) error   { return m.MkdirAll(dir) }
func (m *agentMachine) Unlink(name string) error { return m.RemoveAll(name) }

func (m *agentMachine) Rewrite(name string, data []byte) error {
	return m.WriteFile(name, data, hostmachine.Unsynced)
}

// Rename waits for no disk, since the agent may hold a mutex.
func (m *agentMachine) Rename(from, to string) (err error) {
	if m.diskFull.isHeld() {
		return syscall.ENOSPC
	}
	killed := m.process.whileAlive(func() { err = m.files.rename(from, to) })
	return cmp.Or(killed, err)
}

// The disk has no links, no other users, no cleaner of /tmp, and no known size.

func (*agentMachine) Readlink(string) (string, error)              { return "", syscall.EINVAL }
func (*agentMachine) RealPath(name string) string                  { return name }
func (*agentMachine) IsOwnDir(string) bool                         { return true }
func (*agentMachine) Hold(keeper.Spec) *keeper.Hold                { return &keeper.Hold{} }
func (*agentMachine) Space(string) (free, total hostmachine.Space) { return free, total }

func (m *agentMachine) MakeKeeperDir(dir, callersFile string) error {
	if err := m.MkdirAll(dir); err != nil {
		return err
	}
	return m.Put(path.Join(dir, callersFile), nil)
}

// ResetKeeperDir refuses a directory with any other file, as keeper.ResetDir does.
func (m *agentMachine) ResetKeeperDir(dir, callersFile string) bool {
	if !slices.Equal(m.files.list(dir), []string{callersFile, statusFile}) {
		return false
	}
	m.cluster.record.Reach(directoryReused, m.name)
	return m.Put(path.Join(dir, statusFile), nil) == nil
}
