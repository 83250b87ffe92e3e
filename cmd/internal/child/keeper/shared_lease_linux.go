package keeper

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"unsafe"

	"golang.org/x/sys/unix"
)

// NewLease creates the page of an agent.
func NewLease() (*Lease, LeaseID, error) {
	segment, err := unix.SysvShmGet(unix.IPC_PRIVATE, int(unsafe.Sizeof(Lease{})), unix.IPC_CREAT|0o600)
	if err != nil {
		return nil, LeaseID{}, fmt.Errorf("create a segment of shared memory: %w", err)
	}
	// Linux removes the segment with its last user, and lets others attach to it until then.
	defer func() { _, _ = unix.SysvShmCtl(segment, unix.IPC_RMID, nil) }()
	page, err := unix.SysvShmAttach(segment, 0, 0)
	if err != nil {
		return nil, LeaseID{}, fmt.Errorf("attach a segment of shared memory: %w", err)
	}
	lease, id := (*Lease)(unsafe.Pointer(&page[0])), LeaseID{Segment: segment, Token: rand.Int64() | 1}
	lease.token.Store(id.Token)
	return lease, id, nil
}

// AttachLease returns the page of an agent, if any process still has it.
func AttachLease(id LeaseID) (*Lease, error) {
	page, err := unix.SysvShmAttach(id.Segment, 0, 0)
	if err != nil {
		return nil, fmt.Errorf("attach the lease of the host: %w", err)
	}
	if uintptr(len(page)) >= unsafe.Sizeof(Lease{}) && id.Token != 0 {
		if lease := (*Lease)(unsafe.Pointer(&page[0])); lease.token.Load() == id.Token {
			return lease, nil
		}
	}
	return nil, errors.Join(errors.New("attach the lease of the host: it is gone"), unix.SysvShmDetach(page))
}
