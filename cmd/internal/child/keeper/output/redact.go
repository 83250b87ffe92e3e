package output

import (
	"io"
	"slices"
	"strings"
)

// Redacted stands for the value of a secret variable.
const Redacted = "***"

// minSecretLine is the shortest line of a secret that is redacted, unless the whole secret is
// shorter. A shorter line, such as a brace, reveals nothing.
const minSecretLine = 4

// SecretLines returns the texts to redact for the values of secret variables, the longest first.
func SecretLines(values []string) (lines []string) {
	for _, value := range values {
		value = strings.TrimSpace(value)
		for line := range strings.Lines(value) {
			line = strings.TrimSpace(line)
			if len(line) >= min(minSecretLine, len(value)) {
				lines = append(lines, line)
			}
		}
	}
	slices.SortFunc(lines, func(a, b string) int { return len(b) - len(a) }) // one may begin with another
	return lines
}

// Redactor replaces secrets in a stream. It holds back trailing bytes that may begin a secret.
type Redactor struct {
	to      io.Writer
	secrets []string  // the longest first
	starts  [256]bool // the bytes with which a secret begins
	pending []byte    // input that is held back
	out     []byte    // a buffer that pass reuses
}

// NewRedactor returns a Redactor for the result of SecretLines. Call Flush after the last write.
func NewRedactor(to io.Writer, secrets []string) *Redactor {
	r := &Redactor{to: to}
	for _, s := range secrets {
		if s != "" {
			r.secrets = append(r.secrets, s)
			r.starts[s[0]] = true
		}
	}
	return r
}

// Write implements io.Writer.
func (r *Redactor) Write(p []byte) (int, error) {
	if len(r.secrets) == 0 {
		return r.to.Write(p)
	}
	for part := range slices.Chunk(p, 16<<10) { // keeps the buffers small
		r.pending = append(r.pending, part...)
		r.pass(false)
	}
	return len(p), nil
}

// Flush writes the rest at the end of the stream.
func (r *Redactor) Flush() { r.pass(true) }

// pass redacts and writes the pending input. Unless final is true, it stops where the remaining
// bytes may be the start of a secret.
func (r *Redactor) pass(final bool) {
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
