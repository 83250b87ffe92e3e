package simulation

import (
	"context"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	hostmachine "muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/userpath"
)

// hangPaths puts the program and the progress files of a world on a dead mount of one host. It
// notes no outage, so the checks excuse nothing that happens to the host or to its other worlds.
func hangPaths(s *strike) {
	var keepers []*rankKeeper
	for _, h := range append([]*host{s.someHost()}, s.hosts...) {
		keepers = append(keepers, h.running()...)
	}
	for _, k := range keepers {
		if world := k.getenv("MUSTER_WORLD"); s.users.WriteOff(world) {
			s.record.Notef(k.host.name, "FAULT #%d: %s: %s", s.fault.Number, s.fault.Kind, world)
			k.host.deadWorlds.Store(world, true)
			if sleep(s.ctx, s.fault.For/4) {
				s.users.Restart(world) // so that its start hangs, too
			}
			return
		}
	}
	if sleep(s.ctx, time.Second) { // until such a world runs
		hangPaths(s)
	}
}

func (k *rankKeeper) getenv(name string) (value string) {
	for _, variable := range k.spec.Env {
		if found, ok := strings.CutPrefix(variable, name+"="); ok {
			value = found
		}
	}
	return value
}

func (k *rankKeeper) pathsHang() bool {
	_, hang := k.host.deadWorlds.Load(k.getenv("MUSTER_WORLD"))
	return hang
}

func (m *agentMachine) Peek(_ *syscall.Credential, name string, _ int64) (userpath.Written, error) {
	if k, ok := m.keeperOf.Load(path.Dir(name)); ok && k.(*rankKeeper).pathsHang() {
		return userpath.Written{}, userpath.ErrElsewhere
	}
	stamp, _ := m.Stat(name)
	data, err := m.ReadFile(name)
	return userpath.Written{Stamp: stamp, End: data}, err
}

// Put waits for no disk, since the agent holds a mutex.
func (m *agentMachine) Put(name string, data []byte) error {
	if m.process.alive.Err() != nil {
		return errKilled
	}
	return m.files.write(name, data, false)
}

func (m *agentMachine) Remove(name string) error { return m.RemoveAll(name) }

func (m *agentMachine) WriteStart(name string, data []byte) error  { return m.Put(name, data) }
func (m *agentMachine) WritePublic(name string, data []byte) error { return m.Put(name, data) }

func (m *agentMachine) ReadStart(name string, most int) []byte {
	data, _ := m.ReadFile(name)
	return data[:min(len(data), most)]
}

func (m *agentMachine) AppendPublic(name string, data []byte) error {
	before, _ := m.ReadFile(name)
	return m.Put(name, slices.Concat(before, data))
}

func (m *agentMachine) WritePrivate(name string, data []byte, _ *syscall.Credential) error {
	if err := m.MkdirAll(path.Dir(name)); err != nil {
		return err
	}
	return m.Put(name, data)
}

func (m *agentMachine) ProbeAs(*syscall.Credential, string) (changed int64, _ error) {
	return 0, m.write()
}

func (*agentMachine) Binary(*syscall.Credential) (string, bool) { return "/bin/muster", true }
func (m *agentMachine) CopyBinary(name string) error            { return m.Put(name, nil) }

// deadReader is the only kind of reader, since only a dead mount lies elsewhere.
type deadReader struct {
	open  context.Context
	close context.CancelFunc
}

func (m *agentMachine) NewReader() hostmachine.Reader {
	m.cluster.record.Reach(progressHung, m.name)
	open, cancel := context.WithCancel(m.process.alive)
	return deadReader{open, cancel}
}

func (r deadReader) Close() { r.close() }

func (r deadReader) Follow(*syscall.Credential, string, int64) (userpath.Written, error) {
	<-r.open.Done()
	return userpath.Written{}, r.open.Err()
}

// MakeHome implements machine.RunFiles. Simulated programs use no home.
func (m *agentMachine) MakeHome(*hostmachine.User) error { return nil }

// HasChanges implements machine.OwnFiles. Simulated programs write no files into their upload.
func (m *agentMachine) HasChanges(string, int64) bool { return false }

// RemoveUnchanged implements machine.OwnFiles. It is not called for a tree without changes.
func (m *agentMachine) RemoveUnchanged(string, int64) {}
