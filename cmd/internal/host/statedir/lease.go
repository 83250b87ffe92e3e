package statedir

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
)

const leaseFile = "lease"

// Lease is what the next agent needs to keep the programs of this one from pausing, even before it
// has reached a leader.
type Lease struct {
	// Page is where the keepers read the lease.
	Page keeper.LeaseID
	// Length is that of the lease, and LeaderTimeout is how long a leader lasts without a majority.
	Length, LeaderTimeout time.Duration
	Cluster               string
	Voters                []string
}

// Lease returns what KeepLease has stored; empty after an error.
func (d *Dir) Lease() (l Lease) {
	if d.path == "" {
		return Lease{}
	}
	text, _ := d.machine.ReadFile(filepath.Join(d.path, leaseFile))
	if json.Unmarshal(text, &l) != nil {
		return Lease{}
	}
	return l
}

// KeepLease stores l. It needs no sync, since a page does not outlast its machine.
func (d *Dir) KeepLease(l Lease) error {
	if d.path == "" {
		return nil
	}
	text, _ := json.Marshal(l) // cannot fail
	if err := d.machine.WriteFile(filepath.Join(d.path, leaseFile), text, machine.Unsynced); err != nil {
		return fmt.Errorf("keep the lease of this host: %w", err)
	}
	return nil
}
