package client

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/environ"
)

const (
	// MaxScript is the greatest size of a script that is stored with its job, in bytes. It must also
	// fit beside the variables when it is compressed, see NewScriptEnvironment.
	MaxScript = 1 << 20
	// maxEnvironment is the limit of Environment.Variables and Script together, in bytes.
	maxEnvironment = 100 << 10
	// maxPlainScript is the size up to which a script is not worth compressing.
	maxPlainScript = 4 << 10
)

// Exportable returns the variables of a list such as os.Environ() that travel with a job by
// default. Those that describe this machine or login stay behind, and so do those that Muster or an
// MPI has set for this process.
func Exportable(variables []string) map[string]string { return environ.Portable(variables) }

// NewEnvironment returns variables as WorldSpec.Environment has them; nil if there are none. Its
// errors contain no value.
func NewEnvironment(variables map[string]string) (*musterv1.Environment, error) {
	names, size := slices.Sorted(maps.Keys(variables)), 0
	for _, name := range names {
		switch {
		case environ.Credentials.Has(name):
			return nil, fmt.Errorf("cannot export %s: it is your credential; each rank gets a pass of its own", name)
		case name == "" || strings.ContainsAny(name, "=\x00") || strings.ContainsRune(variables[name], 0):
			return nil, fmt.Errorf("cannot export %.80q: a name is not empty and has no =, and no variable has a NUL byte", name)
		}
		size += len(name) + len(variables[name]) + len("=\x00")
	}
	if size > maxEnvironment {
		return nil, fmt.Errorf("the environment has %d KiB, and at most %d KiB are allowed: the largest variables are %s",
			(size+1023)>>10, maxEnvironment>>10, largestVariables(names, variables))
	}
	if size == 0 {
		return nil, nil
	}
	packed := make([]byte, 0, size)
	for _, name := range names {
		packed = fmt.Appendf(packed, "%s=%s\x00", name, variables[name])
	}
	return &musterv1.Environment{Variables: packed}, nil
}

// NewScriptEnvironment is NewEnvironment with the content of a script, for which Exec.Script
// stands. It compresses a long script. That and the variables may have 100 KiB together.
func NewScriptEnvironment(variables map[string]string, script []byte) (*musterv1.Environment, error) {
	const remedy = "move its data to files, and send those with --upload"
	if len(script) == 0 {
		return nil, errors.New("cannot store the script: it is empty")
	}
	if len(script) > MaxScript {
		return nil, fmt.Errorf("cannot store the script: it has more than %d KiB; %s", MaxScript>>10, remedy)
	}
	e, err := NewEnvironment(variables)
	if err != nil {
		return nil, err
	}
	// Omits Id, Sealed, Fingerprint: the server sets them.
	e = &musterv1.Environment{Variables: e.GetVariables(), Script: packScript(script)}
	if len(e.Variables)+len(e.Script) > maxEnvironment {
		return nil, fmt.Errorf("cannot store the script: it has %d KiB when compressed, the environment has %d KiB, "+
			"and at most %d KiB are allowed in total; export fewer variables, or %s",
			(len(e.Script)+1023)>>10, (len(e.Variables)+1023)>>10, maxEnvironment>>10, remedy)
	}
	return e, nil
}

// packScript returns a script as Environment.Script has it. Hosts unpack all that begins like gzip,
// so such a file is always compressed.
func packScript(script []byte) []byte {
	const gzipMagic = "\x1f\x8b"
	if len(script) <= maxPlainScript && !bytes.HasPrefix(script, []byte(gzipMagic)) {
		return script
	}
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = w.Write(script) // a buffer takes everything
	_ = w.Close()
	return packed.Bytes()
}

// largestVariables names three variables with their sizes. It sorts names.
func largestVariables(names []string, variables map[string]string) string {
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(len(variables[b]), len(variables[a])) })
	var largest []string
	for _, name := range names[:min(len(names), 3)] {
		largest = append(largest, fmt.Sprintf("%.80q (%d bytes)", name, len(variables[name])))
	}
	return strings.Join(largest, ", ")
}
