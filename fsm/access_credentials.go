package fsm

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"

	"muster/fsm/id"
	musterv1 "muster/proto/muster/v1"
)

// Authorize decides which members a caller may be. The rules here distinguish the processes of
// callers with the same rights, also in an open cluster.
//
// Incarnations and spawn orders are public, so they prove nothing. A caller speaks for a member if
// it has a secret that only the member received:
//
//	request                              who may send it
//	Join as a host that keeps its ranks  the agent with the key of the host
//	Join as a rank that a host runs      its program, which has the pass of the run
//	Join in any other seat               any caller; while a lease runs, only with the holder's key or with take_over
//	Leave, Hello                         the process with the nonce of the join that made the member
//	reports, confirm, stop_result        a session whose hello was accepted for the member
//	post, receipt, interest              likewise: the newest such session
//	held ranks, started, exited          a session whose hello was accepted for the host that runs the rank
//
// The first four are checked here alone. The leader checks the others against its sessions, and
// their effects are checked again here. No answer, event or error contains a key, a nonce or a
// pass. The one exception is the spawn order, which brings the pass to its host.

// joinedAs returns the record of an incarnation, Detached or not; nil if its seat has another one.
func (s *State) joinedAs(p *musterv1.ProcRef) *record {
	if rec := s.holder(id.SeatOf(p)); rec != nil && rec.incarnation == p.GetIncarnation() {
		return rec
	}
	return nil
}

// HostOf returns the present host that has a rank, whether or not it runs it; nil if there is none.
func (s *State) HostOf(rank *musterv1.ProcRef) *musterv1.ProcRef {
	w := s.worlds[rank.GetWorld()]
	if w == nil {
		return nil
	}
	return s.hostRecord(s.hostOf(w, rank.GetRank())).ref()
}

// HostOfRun returns the host that may report about a run of a rank: the present one of the rank or,
// for a run that outlived its world, the one that had it; nil if there is none.
func (s *State) HostOfRun(rank *musterv1.ProcRef, order uint64) *musterv1.ProcRef {
	m := id.SeatOf(rank)
	if _, rec := s.lookup(m); rec.spawnedBy() != order {
		if op, i := s.unreported(s.endedAt(m.World, order), m, order); op != nil {
			return s.hostRecord(s.hostAt(op.targets[i].Via.GetRank())).ref()
		}
	}
	return s.HostOf(rank)
}

// isHost reports whether a host may report about a run of a rank.
func (s *State) isHost(host, rank *musterv1.ProcRef, order uint64) bool {
	present := s.HostOfRun(rank, order)
	return present != nil && id.SeatOf(present) == id.SeatOf(host) && present.Incarnation == host.GetIncarnation()
}

// passOf returns the secret of a run of a rank; empty if there is no host. It is made of the host's
// key and the spawn order, so it stays the same when the host or the rank takes a new incarnation.
func (s *State) passOf(w *world, rank *record) string {
	host := s.hostRecord(s.hostOf(w, rank.rank))
	if host == nil {
		return ""
	}
	mac := hmac.New(sha256.New, []byte(host.key()))
	fmt.Fprintf(mac, "%s/%d/%d", rank.world(), rank.rank, rank.order)
	return hex.EncodeToString(mac.Sum(nil)[:16])
}

// hasPass reports whether a caller may join as a rank that a host runs.
func (s *State) hasPass(w *world, rank *record, pass string) bool {
	return pass != "" && rank.order != 0 && pass == s.passOf(w, rank)
}
