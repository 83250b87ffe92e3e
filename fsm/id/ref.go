package id

import (
	"cmp"
	"strings"
)

// Ref is the name of something in a world: a WorldID, ProcID, ActorID or PortID.
type Ref interface {
	String() string
	Validate() error
	key() refKey
}

// refKey has every part of a Ref. Parts that its kind lacks are zero.
type refKey struct {
	kind      refKind
	world     WorldID
	rank      uint32
	actor     string
	pid, port uint64
}

// refKind ascends from the outermost kind to the innermost.
type refKind int

const (
	worldKind refKind = iota
	procKind
	actorKind
	portKind
)

func (w WorldID) key() refKey { return refKey{kind: worldKind, world: w} }
func (p ProcID) key() refKey  { return refKey{kind: procKind, world: p.World, rank: p.Rank} }

func (a ActorID) key() refKey {
	k := a.Proc.key()
	k.kind, k.actor, k.pid = actorKind, a.Actor, a.PID
	return k
}

func (p PortID) key() refKey {
	k := p.Actor.key()
	k.kind, k.port = portKind, p.Port
	return k
}

// ParseRef parses the printed form of any kind and returns a value of that kind.
func ParseRef(text string) (Ref, error) {
	switch brackets := strings.Count(text, "["); {
	case strings.Contains(text, ".") && brackets > 2:
		return refOrError(ParsePortID(text))
	case strings.Contains(text, "."):
		return refOrError(ParseActorID(text))
	case brackets > 0:
		return refOrError(ParseProcID(text))
	default:
		return refOrError(ParseWorldID(text))
	}
}

// refOrError returns a nil interface, not a zero value, with an error.
func refOrError[R Ref](ref R, err error) (Ref, error) {
	if err != nil {
		return nil, err
	}
	return ref, nil
}

// Compare returns -1, 0 or +1. It orders names of any kind by world, rank, actor, pid and port; an
// absent part sorts first. So all names in a world follow the world, and all names in a proc follow
// the proc.
func Compare(a, b Ref) int {
	ka, kb := a.key(), b.key()
	return cmp.Or(
		strings.Compare(string(ka.world), string(kb.world)),
		cmp.Compare(min(ka.kind, procKind), min(kb.kind, procKind)), // a world precedes rank 0
		cmp.Compare(ka.rank, kb.rank),
		cmp.Compare(min(ka.kind, actorKind), min(kb.kind, actorKind)),
		strings.Compare(ka.actor, kb.actor),
		cmp.Compare(ka.pid, kb.pid),
		cmp.Compare(ka.kind, kb.kind), // an actor precedes its port 0
		cmp.Compare(ka.port, kb.port),
	)
}

// IsPrefix reports whether b is a or lies within it. A world contains its procs, actors and ports;
// a proc contains its actors and ports. Actors and ports contain only themselves.
func IsPrefix(a, b Ref) bool {
	ka, kb := a.key(), b.key()
	switch ka.kind {
	case worldKind:
		return ka.world == kb.world
	case procKind:
		return kb.kind >= procKind && ka.world == kb.world && ka.rank == kb.rank
	default:
		return ka == kb
	}
}
