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
	// Round is the rank's latest round: init begins round 1, and each barrier begins the next. Total
	// is the number of keys that the rank has published up to that round.
	Round uint32
	Total int
	// Keys is a page of the published keys, which begins at the index First.
	First int
	Keys  []PMIKey `json:",omitempty"`
	// Request is the number of the request that waits until Round is complete; 0 = none. The request
	// is a lookup if Get has a key, and otherwise a barrier.
	Request uint64
	Get     []byte `json:",omitempty"`
}

// PMIOrder is an agent's message about PMI. A keeper without PMI ignores it.
type PMIOrder struct {
	// Read requests a PMINews with the keys from the index From on.
	Read bool `json:",omitempty"`
	From int  `json:",omitempty"`
	// Request is the PMINews.Request that the next three fields answer; 0 = none. A Failure ends the
	// rank.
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
