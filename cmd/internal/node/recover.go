package node

import (
	"fmt"

	"github.com/hashicorp/go-hclog"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/storage"
)

// Recover rebuilds the state from the data directory of a stopped node. It replays the log up to
// the last entry that is known to be committed, or to the end if uncommitted is true. A restore
// that is unfinished at that point has no effect.
func Recover(dir string, uncommitted bool) (*fsm.State, storage.Recovery, error) {
	m := &machine{
		state: fsm.New(), applied: func(fsm.Effects) {}, restored: func() {}, broken: func(int) {},
		log: hclog.NewNullLogger(),
	}
	r, err := raftnode.Recover(dir, m, uncommitted)
	if err != nil {
		return nil, r, err
	}
	if err := endRestore(m.state, r.Applied+1); err != nil {
		return nil, r, fmt.Errorf("cannot end the restore that was in progress: %w", err)
	}
	return m.state, r, nil
}

// endRestore discards an unfinished restore, which would prevent saving the state. It applies a
// TermStart, the first command of a new leader, since that command aborts any restore.
func endRestore(s *fsm.State, index uint64) error {
	if !s.Restoring() {
		return nil
	}
	_, err := s.Apply(index, 0, &musterv1.Entry{Format: fsm.EntryFormat, Commands: []*musterv1.Command{
		{Body: &musterv1.Command_TermStart{TermStart: &musterv1.TermStart{}}},
	}})
	return err
}
