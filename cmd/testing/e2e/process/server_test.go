package process

import (
	"os"
	"path/filepath"
	"testing"

	"muster/cmd/internal/bench/cluster"
)

// Server is one node's program, running or not.
type Server struct {
	Program
	cluster.Node
}

// NewServer returns a server that does not run yet, with a data directory of its own.
func NewServer(t testing.TB, name, address string, flags ...string) *Server {
	t.Helper()
	return serverOf(t, cluster.Node{Name: name, Address: address, Dir: filepath.Join(t.TempDir(), name), Flags: flags})
}

func serverOf(t testing.TB, node cluster.Node) *Server {
	s := &Server{Node: node}
	s.init(t, node.Name)
	return s
}

// Start starts a server that does not run, over the data that it has.
func (s *Server) Start() {
	s.t.Helper()
	s.prefix = s.Prefix
	s.start(s.Args())
}

// Wipe empties the data directory of a server that does not run.
func (s *Server) Wipe() {
	s.t.Helper()
	if s.Running() {
		s.t.Fatalf("server %s runs: its directory cannot be wiped", s.Name)
	}
	if err := os.RemoveAll(s.Dir); err != nil {
		s.t.Fatal(err)
	}
}

// Muster runs a verb of the command line against this server alone.
func (s *Server) Muster(args ...string) (code int, out, errs string) {
	s.t.Helper()
	return muster(s.t, s.Address, args)
}
