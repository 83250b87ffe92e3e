package raftnode

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"muster/raftnode/storage"
)

// Raft changes one vote at a time, and any server may fail between two steps. So no step that the
// leader chooses leads to a weaker configuration. That is one which tolerates fewer failures, or in
// which the majority depends on a live server that it did not depend on before.
//
// From an even number of voters, a promotion leaves the majority as it is, and a demotion lowers
// it. Neither weakens. From an odd number, demoting a live voter does. So does a promotion while no
// voter may fail, since it raises the majority: a dead voter must lose its vote first. A single
// voter has no such choice, so growing from one is the exception.

// seat is what the leader knows about one server.
type seat struct {
	id     string
	voter  bool
	leads  bool
	live   bool // it counts for a majority, if it has a vote
	works  bool // it is live, serves and has caught up
	stable bool // it has been healthy for stableTime
	failed bool // it has been unhealthy for stableTime
}

// roster holds all servers of a configuration. Its methods plan changes, and have no effects.
type roster []seat

// step is one change of the configuration.
type step struct {
	verb verb
	id   string
}

type verb string

const (
	promote   verb = "promote"
	reinstate verb = "reinstate" // promote a server although it is dead
	demote    verb = "demote"
	remove    verb = "remove"
)

func (r roster) where(matches func(seat) bool) roster {
	return slices.DeleteFunc(slices.Clone(r), func(s seat) bool { return !matches(s) })
}

// seat returns the zero value for a server that is no member.
func (r roster) seat(id string) seat {
	if i := slices.IndexFunc(r, func(s seat) bool { return s.id == id }); i >= 0 {
		return r[i]
	}
	return seat{}
}

func (r roster) voters() roster     { return r.where(func(s seat) bool { return s.voter }) }
func (r roster) deadVoters() roster { return r.where(func(s seat) bool { return s.voter && !s.live }) }
func (r roster) isOdd() bool        { return len(r.voters())%2 == 1 }

func (r roster) names() (names []string) {
	for _, s := range r {
		names = append(names, storage.NodeName(s.id))
	}
	return names
}

// spares returns the servers without a vote that work, the stable ones first.
func (r roster) spares() (all, stable roster) {
	stable = r.where(func(s seat) bool { return !s.voter && s.works && s.stable })
	return slices.Concat(stable, r.where(func(s seat) bool { return !s.voter && s.works && !s.stable })), stable
}

// tolerance returns how many more voters may fail; negative without a majority.
func (r roster) tolerance() int { return (len(r.voters())-1)/2 - len(r.deadVoters()) }

// mustDemoteFirst reports whether a dead voter must lose its vote before another server gets one.
func (r roster) mustDemoteFirst() bool {
	return r.isOdd() && r.tolerance() <= 0 && len(r.deadVoters()) > 0
}

// after returns the roster that results from some steps.
func (r roster) after(steps ...step) roster {
	r = slices.Clone(r)
	for _, s := range steps {
		if i := slices.IndexFunc(r, func(m seat) bool { return m.id == s.id }); s.verb == remove {
			r = slices.Delete(r, i, i+1)
		} else {
			r[i].voter = s.verb != demote
		}
	}
	return r
}

// planVotes returns the next automatic change. It keeps the number of voters odd: one more needs a
// larger majority and tolerates no more failures. A spare takes the vote of a server that fails.
func (r roster) planVotes() []step {
	if r.tolerance() < 0 {
		return nil
	}
	if !r.isOdd() {
		return r.planOdd()
	}
	_, stable := r.spares()
	failed := r.where(func(s seat) bool { return s.voter && s.failed })
	switch dead := failed.deadVoters(); {
	case len(stable) == 0:
	case len(dead) > 0:
		return []step{{demote, dead[0].id}, {promote, stable[0].id}}
	case r.mustDemoteFirst(): // the dead voter has stableTime to return
	case len(failed) > 0: // it still counts, for example while it is parked
		return []step{{promote, stable[0].id}, {demote, failed[0].id}}
	case len(stable) > 1:
		return []step{{promote, stable[0].id}, {promote, stable[1].id}}
	}
	return nil
}

// planOdd ends an even number of voters, which an interrupted change may have left. A step that
// lets one more voter fail does not wait for stableTime.
func (r roster) planOdd() []step {
	if spares, _ := r.spares(); len(spares) > 0 {
		return []step{{promote, spares[0].id}}
	}
	followers := r.where(func(s seat) bool { return s.voter && !s.leads })
	if len(followers) == 1 { // two voters keep two copies of the log
		return nil
	}
	if unfit := slices.Concat(followers.deadVoters(), followers.where(func(s seat) bool { return s.failed })); len(unfit) > 0 {
		return []step{{demote, unfit[0].id}}
	}
	if slices.ContainsFunc(followers, func(s seat) bool { return !s.stable }) {
		return nil
	}
	return []step{{demote, followers[len(followers)-1].id}}
}

// planPromotion gives a server a vote. leaving is a server that is removed next, if any.
func (r roster) planPromotion(id, leaving string) ([]step, error) {
	switch s := r.seat(id); {
	case s.id == "":
		return nil, fmt.Errorf("promote server %s: it was removed", id)
	case !s.works:
		return nil, errLags(id)
	case s.voter:
		return nil, nil
	case r.deadVoters().seat(leaving).voter:
		return []step{{demote, leaving}, {promote, id}}, nil
	case r.mustDemoteFirst():
		return []step{{demote, r.deadVoters()[0].id}, {promote, id}}, nil
	}
	return []step{{promote, id}}, nil
}

func errLags(id string) error {
	return fmt.Errorf("promote server %s: it does not keep up; check it, and repeat this", id)
}

// planRemoval removes a server after its successor has got a vote. Without a successor, a spare
// gets one if that keeps the number of voters odd.
func (r roster) planRemoval(id, successor string) (steps []step, err error) {
	if spares, _ := r.spares(); successor == "" && len(spares) > 0 && r.isOdd() && r.seat(id).voter {
		successor = spares[0].id
	}
	if successor != "" {
		if steps, err = r.planPromotion(successor, id); err != nil {
			return nil, err
		}
	}
	if r.seat(id).id == "" {
		return steps, nil
	}
	steps = append(steps, step{remove, id})
	if successor != "" {
		steps = append(steps, r.planReinstatement(steps)...)
	}
	return steps, r.after(steps...).checkMajority()
}

// planReinstatement returns the vote to a dead server that has lost it to a successor meant for
// another one. The majority stays as it is, and the server counts as soon as it is back.
func (r roster) planReinstatement(replacement []step) []step {
	after := r.after(replacement...)
	if spares, _ := after.spares(); after.isOdd() || len(spares) > 0 {
		return nil
	}
	for _, s := range slices.Concat(r.deadVoters(), r) {
		if now := after.seat(s.id); now.id != "" && !now.voter && !now.live {
			return []step{{reinstate, s.id}}
		}
	}
	return nil
}

// planCleanup removes a server that was silent for long, unless it has just returned.
func (r roster) planCleanup(id string) ([]step, error) {
	if r.seat(id).live {
		return nil, errors.New("it answers again")
	}
	return r.planRemoval(id, "")
}

// checkMajority returns an error unless most of the voters that remain after a removal work.
func (r roster) checkMajority() error {
	voters := r.voters()
	if len(voters) == 0 {
		return errors.New("it is the only voter: start another server with --join, and run `muster cluster replace`")
	}
	var failed []string
	for _, s := range voters {
		if !s.works {
			failed = append(failed, storage.NodeName(s.id))
		}
	}
	if working := len(voters) - len(failed); working <= len(failed) {
		return fmt.Errorf("the cluster would lose its majority, since only %d of the %d other voters are healthy: "+
			"first start, replace or remove %s", working, len(voters), strings.Join(failed, " and "))
	}
	return nil
}
