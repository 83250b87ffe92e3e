package fsm

import (
	"hash/crc32"

	musterv1 "muster/proto/muster/v1"
)

// Two programs under one Unix account can read each other's variables and files. So an owner that
// has no Unix user, and is no administrator, gets a user ID from the cluster. It is the same on all
// hosts, so files on a shared file system keep their owner.
//
// The ID follows from the owner's team and name unless another identity has it. A counter would
// give one person's files to another after the restore of an older backup.
//
// The script is testdata/people_accounts.txt.

// The range lies above those of systemd's containers, of SSSD and of FreeIPA, and below 2^31.
const (
	firstAccountID = 2_100_000_000
	accountIDs     = 10_000_000
)

// giveAccount sets the account of a new world or job that belongs to the caller, if it needs one.
func (s *State) giveAccount(rec *musterv1.WorldRecord) {
	r := s.entry.rights
	needsAccount := rec.UnixUser == "" && rec.AccountId == 0 && r.hasRole(roleUser) && !r.IsAdmin()
	if !s.follows(ownersHaveAccounts) || !needsAccount || !r.ownsWorld(rec) {
		return
	}
	identity := s.access.get(r.record.GetName()) // r.record may be from before this command
	if identity == nil {                         // as in a rehearsal, which starts no program
		return
	}
	rec.AccountId = identity.AccountId
	if rec.AccountId == 0 {
		rec.AccountId = s.freeAccountID(r.Team + "/" + identity.Name)
		s.updateAccess(identity, func(next *musterv1.AccessRecord) { next.AccountId = rec.AccountId })
	}
}

// freeAccountID returns an ID that no identity has. There are far more IDs than identities.
func (s *State) freeAccountID(name string) uint32 {
	isTaken := map[uint32]bool{}
	for _, identity := range s.access.byName.Values() {
		isTaken[identity.AccountId] = true
	}
	offset := crc32.ChecksumIEEE([]byte(name)) % accountIDs
	for isTaken[firstAccountID+offset] {
		offset = (offset + 1) % accountIDs
	}
	return firstAccountID + offset
}
