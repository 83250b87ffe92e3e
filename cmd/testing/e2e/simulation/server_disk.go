package simulation

import (
	"io"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"muster/cmd/internal/node"
	"muster/cmd/testing/e2e/workload"
	"muster/cmd/testing/ledger"
)

// disks is what the disks of all servers share. Its ledger checks Raft's invariants at each write.
type disks struct {
	mu     sync.Mutex // also guards each disk
	ledger *ledger.Ledger
}

func newDisks(record *workload.Record, finish func(*workload.Record)) *disks {
	return &disks{ledger: ledger.New(ledger.Config{
		// A server that has lost its disk keeps its name, but not its id.
		Name: func(serverID string) string { return serverID },
		Note: func(format string, args ...any) { record.Notef("disks", format, args...) },
		Reach: func(situation string) {
			if situation == ledger.SuffixDeleted {
				record.Reach(suffixDeleted, "disks")
			}
		},
		Fail: func(check, format string, args ...any) {
			record.Failf(workload.Check("raft-"+check), time.Now(), []string{"disks"}, format, args...)
			finish(record)
		},
	})}
}

// serverDisk is the storage.Backend of one process. As with bbolt, a write is atomic, and returns
// when it is synced.
type serverDisk struct {
	ledger.Reader
	*disks
	server  *server
	process *process

	unsynced []*diskWrite
	left     *ledger.Disk // what the next process finds; nil while this one lives
}

type diskWrite struct{ apply func(*ledger.Disk) }

func mount(s *server, p *process) *serverDisk {
	all := s.cluster.disks
	if s.content == nil {
		s.content = all.ledger.NewDisk("") // storage draws its server id
	}
	d := &serverDisk{Reader: ledger.Reader{Disk: s.content, Mutex: &all.mu}, disks: all, server: s, process: p}
	s.disk.Store(d)
	p.atEnd(func() { d.detach() })
	return d
}

func (d *serverDisk) label(serverID string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.Disk.Name = serverID
}

// detach returns what is left on the disk when the process ends: some of its unsynced writes are
// lost. Its goroutines go on with a copy, since Raft cannot shut down on a disk that fails.
func (d *serverDisk) detach() *ledger.Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.left != nil {
		return d.left
	}
	d.left = d.Disk.Detach()
	kept := d.server.cluster.chance.intN(len(d.unsynced) + 1)
	for _, w := range d.unsynced[:kept] {
		w.apply(d.left)
	}
	if kept < len(d.unsynced) {
		d.server.cluster.record.Reach(writeLost, d.server.name)
	}
	return d.left
}

func (d *serverDisk) write(apply func(*ledger.Disk)) error {
	d.checkApplied()
	w := &diskWrite{apply}
	d.mu.Lock()
	if d.left == nil && d.server.diskFull.isHeld() {
		d.mu.Unlock()
		return syscall.ENOSPC
	}
	d.unsynced = append(d.unsynced, w)
	d.mu.Unlock()
	d.server.awaitDisk(d.process.alive)
	d.server.paused.pass(d.process.alive, nil)
	d.checkApplied()
	d.mu.Lock()
	defer d.mu.Unlock()
	for slices.Contains(d.unsynced, w) { // a sync includes all earlier writes
		d.unsynced[0].apply(d.Disk)
		d.unsynced = d.unsynced[1:]
	}
	return nil
}

// checkApplied requires that the state of the process has only committed entries.
func (d *serverDisk) checkApplied() {
	n := d.server.node.Load()
	if n == nil {
		return
	}
	var applied uint64
	n.Read(func(at node.StateAt) { applied = at.Index })
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.left == nil {
		d.Disk.CheckApplied(applied)
	}
}

func (d *serverDisk) StoreLog(entry *raft.Log) error { return d.StoreLogs([]*raft.Log{entry}) }

func (d *serverDisk) StoreLogs(entries []*raft.Log) error {
	return d.write(func(disk *ledger.Disk) { disk.StoreEntries(entries) })
}

func (d *serverDisk) DeleteRange(first, last uint64) error {
	return d.write(func(disk *ledger.Disk) { disk.DeleteEntries(first, last) })
}

func (d *serverDisk) Set(key, value []byte) error {
	if string(key) == "MusterClusterID" { // the store writes it under a mutex, so it takes no time
		d.mu.Lock()
		defer d.mu.Unlock()
		d.Disk.Values[string(key)] = value
		return nil
	}
	return d.write(func(disk *ledger.Disk) {
		disk.Values[string(key)] = value
		if string(key) == ledger.VoteKey {
			disk.CheckVote()
		}
	})
}

func (d *serverDisk) SetUint64(_ []byte, term uint64) error {
	return d.write(func(disk *ledger.Disk) { disk.StoreTerm(term) })
}

// serverSnapshots is the raft.SnapshotStore of all processes of a server. Its writes take no time.
type serverSnapshots struct{ *server }

func (s serverSnapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	d := s.disk.Load()
	return ledger.NewSnapshot(v, index, term, c, cIndex, func(snapshot *ledger.Snapshot) error {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.Disk.StoreSnapshot(snapshot)
		return nil
	}), nil
}

func (s serverSnapshots) List() ([]*raft.SnapshotMeta, error) { return s.disk.Load().List() }

func (s serverSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return s.disk.Load().Open(id)
}
