package raftnode

import (
	"io"

	musterv1 "muster/proto/muster/v1"
)

// StateMachine is the replicated state machine. The node calls its methods one at a time, except
// for Frozen.WriteTo and for Decode before it returns.
type StateMachine interface {
	// Apply applies one entry; index and term are those of the log entry. It returns one outcome per
	// command. If dropped is true, the entry was sealed in another term or epoch and changed nothing.
	// After an error, which must have changed nothing either, the node parks.
	Apply(index, term uint64, entry *musterv1.Entry) (outcomes []*musterv1.Outcome, dropped bool, err error)
	// Digest returns a digest of everything that Apply has received.
	Digest() [32]byte
	// Freeze returns an immutable view of the state. After an error there is no snapshot now.
	Freeze() (Frozen, error)
	// Decode reads and checks a snapshot, and returns the function that replaces the state by it.
	Decode(r io.Reader) (swap func(), err error)
}

// Frozen is the state at one index. WriteTo runs concurrently with Apply.
type Frozen interface {
	WriteTo(w io.Writer) (int64, error)
}

// Sealer completes each entry of a Term before it is sent.
type Sealer interface {
	// Seal sets epoch, stamp and wall time, and may add commands with up to space encoded bytes. It
	// must not change the other fields and commands, nor wait for a proposal or the end of the term.
	// If the entry has no command after that, it is not sent.
	//
	// settle is called once, with the outcomes of the added commands or with an error. May be nil.
	Seal(e *musterv1.Entry, space int) (settle func([]*musterv1.Outcome, error))
}
