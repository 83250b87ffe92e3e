package inprocess

import (
	"slices"

	"github.com/hashicorp/raft"

	"muster/cmd/internal/node"
	"muster/raftnode/peers"
	"muster/raftnode/raftnodetest"
	"muster/raftnode/storage"
	"muster/system/archives"
)

// Server is the part of a server that outlives its processes: its name, address and disk.
type Server struct {
	peers.Peer
	storage  *storage.Store // nil on an empty disk
	archives archives.Store
}

// PeerAt returns the name and the usual address of a machine.
func PeerAt(machine string) peers.Peer { return peers.Peer{Name: machine, Address: machine + ":7380"} }

// Wipe gives the next process an empty disk.
func (s *Server) Wipe() { s.storage = nil }

// Mount gives the next process a log that can, for example, fail. The rest of the disk stays, so
// only an empty disk takes the store of snapshots.
func (s *Server) Mount(log storage.Backend, snapshots raft.SnapshotStore) (err error) {
	if s.storage == nil {
		s.archives = archives.NewMemory()
		s.storage, err = storage.New(s.Name, log, snapshots)
		return err
	}
	reopened, err := s.storage.Reopen(log)
	if err == nil {
		s.storage = reopened
	}
	return err
}

// Config listens, and returns the configuration of the next process, without peers and keys.
func (s *Server) Config(sockets *raftnodetest.Sockets) node.Config {
	if s.storage == nil {
		s.storage, s.archives = raftnodetest.NewStorage(s.Name), archives.NewMemory()
	}
	return node.Config{
		Name: s.Name, Advertise: s.Address, Version: "test",
		Storage: s.storage, Archives: s.archives, Listener: sockets.Listen(), Dial: sockets.Dial,
	}
}

// LeaderOf returns the server that leads in the highest term, or nil. running returns the node of a
// server, or nil.
func LeaderOf[S any](servers []*S, running func(*S) *node.Node) (leader *S) {
	var highest uint64
	for _, s := range servers {
		if n := running(s); n != nil {
			if _, term, leads := n.System().Leading(); leads && term > highest {
				leader, highest = s, term
			}
		}
	}
	return leader
}

// Replica identifies the state of a server.
type Replica struct {
	Server string
	Index  uint64
	Digest [32]byte
}

// Replica reads the state of the node that the server runs.
func (s *Server) Replica(n *node.Node) (r Replica) {
	n.Read(func(at node.StateAt) { r = Replica{s.Name, at.Index, at.State.Digest()} })
	return r
}

// Converged reports whether there are replicas, and all have one state at one index.
func Converged(all []Replica) bool {
	return len(all) > 0 && !slices.ContainsFunc(all, func(r Replica) bool { return r.Index != all[0].Index || r.Digest != all[0].Digest })
}
