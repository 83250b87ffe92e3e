package parse

import (
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"muster/cmd/internal/render"
	"muster/fsm"
)

// MaxGPUs is the most that a rank may ask for, as in musterv1.Resources.
const MaxGPUs = 1024

// CPUs is a flag for a number of processors, in thousandths.
type CPUs uint32

// Set accepts a number such as 2 or 0.5, or thousandths as Kubernetes writes them, such as 500m.
func (c *CPUs) Set(text string) error {
	number, inThousandths := strings.CutSuffix(tidy(text), "m")
	n, ok := decimal(strings.ToLower(strings.TrimSpace(number)))
	if ok && !inThousandths {
		n.Mul(n, big.NewRat(1000, 1))
	}
	switch {
	case !ok && commaForm().MatchString(number):
		return errDecimalComma
	case !ok:
		return errors.New("specify a number of CPUs, such as 4, 0.5 or 500m")
	case n.Sign() < 0 || n.Cmp(big.NewRat(fsm.MaxMilliCPUs, 1)) > 0:
		return fmt.Errorf("specify 0 to %d CPUs", fsm.MaxMilliCPUs/1000)
	case !n.IsInt():
		return errors.New("specify CPUs in steps of 0.001 (1m)")
	}
	*c = CPUs(n.Num().Uint64())
	return nil
}

// String implements pflag.Value.
func (c *CPUs) String() string { return render.CPUsText(uint64(*c)) }

// Type implements pflag.Value.
func (*CPUs) Type() string { return "number" }

// Memory is a flag for an amount of memory, in bytes.
type Memory uint64

// Set accepts a size such as 512M or 4GiB. It refuses a positive number below 1 MiB without a unit,
// since users of sbatch would mean megabytes.
func (m *Memory) Set(text string) error {
	bytes, err := Size(text)
	_, wholeErr := whole(text)
	lacksUnit := wholeErr == nil
	switch {
	case err != nil:
		return err
	case bytes < 0 || bytes > fsm.MaxMemory:
		return fmt.Errorf("give a size from 0 to %s", render.MemoryText(fsm.MaxMemory))
	case lacksUnit && bytes > 0 && bytes < 1<<20:
		return fmt.Errorf("%d has no unit; write %[1]dM for megabytes, or %[1]dG for gigabytes", bytes)
	}
	*m = Memory(bytes)
	return nil
}

// String implements pflag.Value.
func (m *Memory) String() string { return strconv.FormatUint(uint64(*m), 10) }

// Type implements pflag.Value.
func (*Memory) Type() string { return "size" }

// maxTimeLimit is the greatest WorldSpec.time_limit_ns.
const maxTimeLimit = 365 * day

// isNone reports whether a text lifts a limit.
func isNone(text string) bool { return Word(text) == "none" || isNever(text) }

// OrNone lets a flag for CPUs or memory also take the word none, which means 0.
type OrNone struct {
	Value interface {
		Set(string) error
		String() string
		Type() string
	}
}

// Set implements pflag.Value.
func (o OrNone) Set(text string) error {
	if isNone(text) {
		text = "0"
	}
	return o.Value.Set(text)
}

// String implements pflag.Value.
func (o OrNone) String() string { return o.Value.String() }

// Type implements pflag.Value.
func (o OrNone) Type() string { return o.Value.Type() }

// TimeLimit is a flag for a limit of the running time, in nanoseconds. 0 stands for none.
type TimeLimit int64

// Set accepts a duration or "none". It refuses 0, which could mean no time or no limit.
func (l *TimeLimit) Set(text string) error {
	if isNone(text) {
		*l = 0
		return nil
	}
	d, err := Duration(text)
	if err != nil || d < time.Second || d > maxTimeLimit {
		return explained(err, "give a time limit from 1s to 365d, such as 4h, or none")
	}
	*l = TimeLimit(d)
	return nil
}

// String implements pflag.Value.
func (l *TimeLimit) String() string {
	if *l == 0 {
		return ""
	}
	return time.Duration(*l).String()
}

// Type implements pflag.Value.
func (*TimeLimit) Type() string { return "duration" }

// Amount is a flag for a whole number from Least to Most, or none.
type Amount struct {
	Least, Most uint32
	// Value is nil for none.
	Value *uint32
}

// Set implements pflag.Value.
func (a *Amount) Set(text string) error {
	if isNone(text) {
		a.Value = nil
		return nil
	}
	n, err := wholeWithin(text, int64(a.Least), uint64(a.Most))
	if err != nil {
		return fmt.Errorf("%w, or none", err)
	}
	a.Value = new(uint32(n.Uint64()))
	return nil
}

// String implements pflag.Value.
func (a *Amount) String() string {
	if a.Value == nil {
		return ""
	}
	return strconv.FormatUint(uint64(*a.Value), 10)
}

// Type implements pflag.Value.
func (*Amount) Type() string { return "number" }
