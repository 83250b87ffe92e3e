package keeper

// These are the messages between the agent and the PMI server in keeper_pmi.go.

// MPI describes a rank that may get PMI.
type MPI struct {
	// IfLinked gives it PMI only if its program is linked against a library that needs it.
	IfLinked   bool
	Rank, Size uint32
	// Name of the key-value space. MPICH derives the names of shared memory from it.
	Name string
}

// PMIKey is a key that a rank has put, with the round that publishes it.
type PMIKey struct {
	Key, Value []byte
	Round      uint32
}

// PMINews is the state of a rank that has initialized PMI. It may be repeated.
type PMINews struct {
	// Round is the last one that it has entered, and Total the number of its keys up to that round.
	Round uint32
	Total int
	// Keys are some of them, from the index First on.
	First int
	Keys  []PMIKey `json:",omitempty"`
	// Request numbers a request that waits until Round is complete; 0 = none. That is a barrier,
	// unless Get has a key.
	Request uint64
	Get     []byte `json:",omitempty"`
}

// PMIOrder is an agent's message about PMI. A keeper without PMI ignores it.
type PMIOrder struct {
	// Read requests a PMINews with the keys from the index From on.
	Read bool `json:",omitempty"`
	From int  `json:",omitempty"`
	// Request is the one that the next three fields respond to; 0 = none. A Failure ends the rank.
	Request uint64 `json:",omitempty"`
	Found   bool   `json:",omitempty"`
	Value   []byte `json:",omitempty"`
	Failure string `json:",omitempty"`
	// Warning is added to the output of the program.
	Warning string `json:",omitempty"`
}

// newsLine is a line from the keeper: a Status, or else news of PMI.
type newsLine struct {
	Status
	PMI *PMINews
}
