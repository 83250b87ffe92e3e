package node

import (
	"fmt"

	"muster/fsm"
)

// saveSource is the node as a saves.Source.
type saveSource struct{ *Node }

// ShouldSave reports whether the node leads and awaits no restore. A cluster that awaits a restore
// must not save, since its empty state would become the newest file.
func (s saveSource) ShouldSave() bool {
	_, _, leads := s.system.Serving()
	return leads && !s.lacksItsState()
}

func (s saveSource) RevokedAt() uint64 { return s.revokedAt.Load() }

func (s saveSource) Freeze() (frozen *fsm.Frozen, err error) {
	s.raft.Read(func() { frozen, err = s.server.Freeze(s.machine.state) }) // The server allows only one Freeze at a time.
	return frozen, err
}

func (n *Node) saveAlarms() []string {
	if err := n.saver.Stats().Problem; err != nil {
		return []string{fmt.Sprintf("scheduled saves fail on node %s: %v; check its --save-dir", n.cfg.Name, err)}
	}
	return nil
}
