package node

import (
	"fmt"

	"muster/fsm"
)

// saveSource is the node as a saves.Source.
type saveSource struct{ *Node }

// ShouldSave is false in a cluster that awaits a restore: its empty state would be the newest file.
func (s saveSource) ShouldSave() bool {
	_, _, leads := s.system.Serving()
	return leads && !s.awaitsRestore()
}

func (s saveSource) Freeze() (frozen *fsm.Frozen, err error) {
	s.raft.Read(func() { frozen, err = s.server.Freeze(s.machine.state) })
	return frozen, err
}

func (n *Node) saveAlarms() []string {
	if err := n.saver.Stats().Problem; err != nil {
		return []string{fmt.Sprintf("scheduled saves fail on node %s: %v; check its --save-dir", n.cfg.Name, err)}
	}
	return nil
}
