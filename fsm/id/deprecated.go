package id

import "strings"

// The names in this file keep programs compiling that were written for the release 5adcc2c.

// Compare returns -1, 0 or +1.
//
// Deprecated: Use the function [Compare].
func (w WorldID) Compare(other WorldID) int { return Compare(w, other) }

// Compare returns -1, 0 or +1.
//
// Deprecated: Use the function [Compare].
func (p ProcID) Compare(other ProcID) int { return Compare(p, other) }

// Compare returns -1, 0 or +1.
//
// Deprecated: Use the function [Compare].
func (a ActorID) Compare(other ActorID) int { return Compare(a, other) }

// Compare returns -1, 0 or +1.
//
// Deprecated: Use the function [Compare].
func (p PortID) Compare(other PortID) int { return Compare(p, other) }

// ParseAddress returns text as an address if it is valid.
//
// Deprecated: Use [Address.Validate].
func ParseAddress(text string) (Address, error) {
	if err := Address(text).Validate(); err != nil {
		return "", err
	}
	return Address(text), nil
}

// ValidateAddress returns an error that names the rule text breaks, or nil.
//
// Deprecated: Use [Address.Validate].
func ValidateAddress(text string) error { return Address(text).Validate() }

// String returns a as a string.
//
// Deprecated: Use string(a).
func (a Address) String() string { return string(a) }

// Scheme returns the part before the first colon.
//
// Deprecated: Use [strings.Cut].
func (a Address) Scheme() string {
	scheme, _, _ := strings.Cut(string(a), ":")
	return scheme
}

// Rest returns the part after the first colon.
//
// Deprecated: Use [strings.Cut].
func (a Address) Rest() string {
	_, rest, _ := strings.Cut(string(a), ":")
	return rest
}

// Compare returns -1, 0 or +1.
//
// Deprecated: Use [cmp.Compare].
func (a Address) Compare(other Address) int { return strings.Compare(string(a), string(other)) }

// HostID is a host of one world, printed as host:world[rank]. It is a [Ref], but [ParseRef] refuses
// it, and no cluster accepts it.
//
// Deprecated: Hosts belong to no world. Use their names, or [Host].
type HostID ProcID

const hostPrefix = "host:"

// ParseHostID parses host:world[rank].
//
// Deprecated: See [HostID].
func ParseHostID(text string) (HostID, error) {
	return parse("host id", "host:world[rank]", text, func(p *parser) HostID {
		p.expect(hostPrefix)
		return HostID(p.proc())
	})
}

// Validate returns an error that names the rule h breaks, or nil.
func (h HostID) Validate() error { return ProcID(h).Validate() }

// String returns host:world[rank].
func (h HostID) String() string { return hostPrefix + ProcID(h).String() }

// Compare returns -1, 0 or +1.
func (h HostID) Compare(other HostID) int { return Compare(h, other) }

func (h HostID) key() refKey { return refKey{kind: hostKind, world: h.World, rank: h.Rank} }
