package output

import (
	"io"
	"slices"
)

// Redacted stands for the value of a secret variable.
const Redacted = "***"

// redactor replaces secrets in a stream. It holds back trailing bytes that may begin a secret.
type redactor struct {
	to      io.Writer
	secrets []string  // the longest first
	starts  [256]bool // the bytes with which a secret begins
	pending []byte    // input that is held back
	out     []byte    // a buffer that pass reuses
}

func newRedactor(to io.Writer, secrets []string) *redactor {
	r := &redactor{to: to}
	for _, s := range secrets {
		if s != "" {
			r.secrets = append(r.secrets, s)
			r.starts[s[0]] = true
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

// pass redacts and writes the pending input. Unless final is true, it stops where the remaining
// bytes may be the start of a secret.
func (r *redactor) pass(final bool) {
	rest, out := r.pending, r.out[:0]
scan:
	for len(rest) > 0 {
		if r.starts[rest[0]] {
			for _, s := range r.secrets {
				switch n := min(len(s), len(rest)); {
				case string(rest[:n]) != s[:n]: // no match
				case n == len(s):
					out = append(out, Redacted...)
					rest = rest[n:]
					continue scan
				case !final: // the input ends within the secret
					break scan
				}
			}
		}
		out = append(out, rest[0])
		rest = rest[1:]
	}
	r.pending = append(r.pending[:0], rest...)
	r.out = out
	if len(out) > 0 {
		_, _ = r.to.Write(out) // writes to a log never fail
	}
}
