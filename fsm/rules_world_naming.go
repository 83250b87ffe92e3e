package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

// This file chooses the name of a world or job whose request leaves that to the cluster.
//
// A numbered name has the generation as its number, since people use that number in place of the
// name. If somebody has taken train-2 by hand, generation 2 is skipped, and train-3 gets 3. After
// maxNameTries the name gets the state's number, which lies far beyond all generations.
//
// A request for lab with number_if_taken is about the first of these that applies:
//
//	the caller sees a job, part or world named lab   lab
//	the caller has lab-7, with the short name lab    lab-7
//	another team holds a name that the job needs     a new numbered name, with the short name lab
//	otherwise                                        lab
//
// So of several equal requests at once, the first creates lab-7, and the others confirm it. A short
// name is only a label. Other requests need the full name, which the command line looks up.
//
// Script: naming.txt.

const (
	// MaxPrefixRunes leaves room in the name of a world for "-" and any number.
	MaxPrefixRunes = 42
	// maxNameTries bounds the search for a small number.
	maxNameTries = 16
	// shortNameLabel is the key of the label that has the short name of a job.
	shortNameLabel = ".muster-name"
)

// A naming is the name that a request is about.
type naming struct {
	name    string
	short   string // empty for none
	skipped uint64 // how many generations lie before the one in a new numbered name
}

// requestedName returns the name of the world that a request is about, short names aside.
func (s *State) requestedName(u *musterv1.UpsertWorldRequest) string {
	return s.nameAsRequested(u).name
}

// nameAsRequested adds a number to the name of a request if that asks for one.
func (s *State) nameAsRequested(u *musterv1.UpsertWorldRequest) naming {
	isNumbered := u.GetNumbered() && !u.Again && !u.LabelsOnly
	if !isNumbered || !s.follows(numbersWorlds) {
		return naming{name: u.GetSpec().GetWorld()}
	}
	var after *string
	if s.follows(numbersGoAnywhere) {
		after = u.AfterNumber
	}
	return s.nextNumberedName(u.GetSpec().GetWorld(), after)
}

// nextNumberedName returns a name with the next free number. Its last resort may be taken too.
func (s *State) nextNumberedName(prefix string, after *string) naming {
	nextGeneration := s.core.Generation + 1
	for i := range uint64(maxNameTries) {
		name := NumberedName(prefix, fmt.Sprint(nextGeneration+i), after)
		if s.isFreeForNumbering(name) {
			return naming{name: name, skipped: i}
		}
	}
	return naming{name: NumberedName(prefix, fmt.Sprint(s.core.Number), after)}
}

// isFreeForNumbering reports whether no world, job or Detached member has a name. Even an unowned
// world counts, since a numbered request must create a new world.
func (s *State) isFreeForNumbering(name string) bool {
	_, taken := s.teamOfName(name)
	return !taken && s.worlds[name] == nil
}

// NumberedName returns the name for a numbered request. after is the AfterNumber of that request,
// and may be nil.
func NumberedName(prefix, number string, after *string) string {
	if after == nil {
		return prefix + "-" + number
	}
	return prefix + number + *after
}

// withGenerationOf calls create, whose world or job then draws the generation in the name of n. A
// refusal uses up no generation.
func (s *State) withGenerationOf(n naming, create func() *musterv1.Outcome) *musterv1.Outcome {
	before := s.core.Generation
	staysBelowNumber := before+n.skipped < s.core.Number // as every generation must
	if !s.follows(namesHaveTheirGeneration) || !staysBelowNumber {
		return create()
	}
	s.core.Generation += n.skipped
	out := create()
	if out.GetRefusal() != nil {
		s.core.Generation = before
	}
	return out
}

// mayGetShortName reports whether number_if_taken applies to a request.
func (s *State) mayGetShortName(u *musterv1.UpsertWorldRequest) bool {
	isOrdinary := u.GetSpec() != nil && !u.Numbered && !u.Again && !u.LabelsOnly
	return isOrdinary && u.NumberIfTaken && s.follows(rulesGiveShortNames)
}

// nameWorld returns the name of the world that the request of a caller is about.
func (s *State) nameWorld(r Rights, u *musterv1.UpsertWorldRequest) naming {
	if !s.mayGetShortName(u) {
		return s.nameAsRequested(u)
	}
	return s.nameOrShortName(r, u.Spec.World, !s.coversName(r, u.Spec.World))
}

// nameJob is nameWorld for a job, which also needs the names of its tasks or replicas.
func (s *State) nameJob(r Rights, q *musterv1.SubmitJobRequest) naming {
	name := q.GetSpec().GetJob()
	asWorld := &musterv1.UpsertWorldRequest{
		Spec:          &musterv1.WorldSpec{World: name},
		Numbered:      q.GetNumbered(),
		AfterNumber:   q.AfterNumber,
		NumberIfTaken: q.NumberIfTaken,
	}
	if !s.mayGetShortName(asWorld) || q.Spec == nil || ValidateJob(q.Spec) != nil {
		return s.nameAsRequested(asWorld)
	}
	taken, _ := s.takenName(r, q.Spec, nil, q.ReplaceEnded)
	return s.nameOrShortName(r, name, !s.coversName(r, cmp.Or(taken, name)))
}

// nameOrShortName applies the table at the top of this file.
func (s *State) nameOrShortName(r Rights, name string, isOfOtherTeam bool) naming {
	team, isTaken := s.teamOfName(name)
	if r.coversAllTeams() || (isTaken && r.covers(team)) {
		return naming{name: name}
	}
	runes := []rune(name)
	stem := string(runes[:min(len(runes), MaxPrefixRunes)])
	if own := s.ownJobWithShortName(r, stem+"-", name); own != "" {
		return naming{name: own, short: name}
	}
	if !isOfOtherTeam {
		return naming{name: name}
	}
	n := s.nextNumberedName(stem, nil)
	n.short = name
	return n
}

// ownJobWithShortName returns the name of the caller's latest living or ended job with a short
// name; empty if there is none. The names of all such jobs begin with prefix.
func (s *State) ownJobWithShortName(r Rights, prefix, short string) (name string) {
	var latest uint64
	if past := s.findPast(r, short, 0); past != nil { // a later job has had the name itself
		latest = past.generation
	}
	isShortName := func(l *musterv1.Label) bool { return l.GetKey() == shortNameLabel && l.Value == short }
	visit := func(h jobHead, labels []*musterv1.Label) (more bool) {
		if !strings.HasPrefix(h.name, prefix) {
			return false
		}
		isOwn := h.team == r.Team && h.owner == r.owner()
		if isOwn && h.generation > latest && slices.ContainsFunc(labels, isShortName) {
			name, latest = h.name, h.generation
		}
		return true
	}
	s.jobs.byName.Ascend(prefix, func(_ string, j *job) bool { return visit(j.head(), j.rec.Spec.Roles[0].Labels) })
	s.names.Ascend(prefix, func(world string) bool {
		rec := s.worlds[world].rec
		if isSubmitted(rec) {
			visit(headOfWorld(rec), rec.Labels)
		}
		return strings.HasPrefix(world, prefix)
	})
	for _, rec := range s.ended {
		if isSubmitted(rec) {
			visit(headOfWorld(rec), rec.Labels)
		}
	}
	if wasReplaced := s.latestRecord(name).GetGeneration() > latest; wasReplaced {
		return ""
	}
	return name
}

// applyTo returns a request like u, which has a spec, for the name of n.
func (n naming) applyTo(u *musterv1.UpsertWorldRequest) *musterv1.UpsertWorldRequest {
	requested := u.Spec.World
	if n.name == requested {
		return u
	}
	u = proto.CloneOf(u)
	u.Spec.World = n.name
	u.Labels = n.addLabel(u.Labels)
	for _, secret := range u.Spec.GetExec().GetSecrets() {
		secret.SealedFor = requested // The value was encrypted before the full name was known.
	}
	return u
}

// addLabel puts the short name of n, if it has one, into sorted labels. It changes them in place.
func (n naming) addLabel(labels []*musterv1.Label) []*musterv1.Label {
	if n.short == "" {
		return labels
	}
	labels = slices.DeleteFunc(labels, func(l *musterv1.Label) bool { return l.GetKey() == shortNameLabel })
	labels = append(labels, &musterv1.Label{Key: shortNameLabel, Value: n.short})
	slices.SortStableFunc(labels, func(a, b *musterv1.Label) int { return cmp.Compare(a.GetKey(), b.GetKey()) })
	return labels
}
