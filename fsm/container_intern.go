package fsm

import musterv1 "muster/proto/muster/v1"

// maxInterned limits the size of an interner. When it is full, it starts empty again, which costs
// memory but changes no result.
const maxInterned = 1 << 16

// interner keeps one copy of strings that many members share, such as the names of machines. Each
// join and each record of a file brings a copy of its own.
type interner struct {
	known map[string]*string
}

// pointer returns a pointer to the shared copy of s; nil if s is empty.
func (i *interner) pointer(s string) *string {
	if s == "" {
		return nil
	}
	if shared, ok := i.known[s]; ok {
		return shared
	}
	if i.known == nil || len(i.known) >= maxInterned {
		i.known = make(map[string]*string)
	}
	kept := s // taking the address of s would allocate on each call
	i.known[s] = &kept
	return &kept
}

// pointerTo does what pointer does for bytes, which it copies only if they are new.
func (i *interner) pointerTo(text []byte) *string {
	if shared, ok := i.known[string(text)]; ok {
		return shared
	}
	return i.pointer(string(text))
}

// pointedAt returns the string that was passed to pointer.
func pointedAt(p *string) string {
	if p == nil {
		return ""
	}
	return *p
}

// labels interns keys and values in place. Nothing else may have read the labels yet.
func (i *interner) labels(labels []*musterv1.Label) {
	for _, l := range labels {
		l.Key, l.Value = pointedAt(i.pointer(l.Key)), pointedAt(i.pointer(l.Value))
	}
}
