package output

import (
	"io"
	"slices"
)

// Redacted stands for the value of a secret variable.
const Redacted = "***"

// redactor replaces secrets in a stream. It holds back an end that may be the start of one.
type redactor struct {
	to           io.Writer
	secrets      []string // the longest first
	starts       [256]bool
	pending, out []byte
}

func newRedactor(to io.Writer, secrets []string) *redactor {
	r := &redactor{to: to}
	for _, s := range secrets {
		if s != "" {
			r.secrets, r.starts[s[0]] = append(r.secrets, s), true
		}
	}
	return r
}

// Write implements io.Writer.
func (r *redactor) Write(p []byte) (int, error) {
	if len(r.secrets) == 0 {
		return r.to.Write(p)
	}
	for part := range slices.Chunk(p, 16<<10) { // keeps the buffers small
		r.pending = append(r.pending, part...)
		r.pass(false)
	}
	return len(p), nil
}

// flush writes the rest at the end of the stream.
func (r *redactor) flush() { r.pass(true) }

func (r *redactor) pass(final bool) {
	rest, out := r.pending, r.out[:0]
scan:
	for len(rest) > 0 {
		if r.starts[rest[0]] {
			for _, s := range r.secrets {
				switch n := min(len(s), len(rest)); {
				case string(rest[:n]) != s[:n]:
				case n == len(s):
					rest, out = rest[n:], append(out, Redacted...)
					continue scan
				case !final:
					break scan
				}
			}
		}
		rest, out = rest[1:], append(out, rest[0])
	}
	if r.pending, r.out = append(r.pending[:0], rest...), out; len(out) > 0 {
		_, _ = r.to.Write(out) // a log takes everything
	}
}
