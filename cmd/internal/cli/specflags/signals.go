package specflags

import (
	"errors"
	"math"
	"slices"
	"strings"

	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

const signalToUsage = "target of the stop signal and other signals: " +
	"program, or group for the program's whole process group, as under torchrun " +
	"(default: the program, and the programs below a shell that catch the signal; an update keeps the current setting)"

// signalTo is the value of --signal-to. It is 0 unless the flag was given.
type signalTo musterv1.Exec_SignalTo

var signalReceivers = map[string]signalTo{
	"program": signalTo(musterv1.Exec_SIGNAL_TO_PROGRAM), "group": signalTo(musterv1.Exec_SIGNAL_TO_GROUP),
}

// Set implements pflag.Value.
func (s *signalTo) Set(text string) error {
	*s = signalReceivers[strings.ToLower(strings.TrimSpace(text))]
	if *s == 0 {
		return errors.New("give program or group")
	}
	return nil
}

// String implements pflag.Value.
func (s *signalTo) String() string {
	for name, value := range signalReceivers {
		if value == *s {
			return name
		}
	}
	return ""
}

// Type implements pflag.Value.
func (*signalTo) Type() string { return "string" }

// Signal is the number of a signal on Linux, where programs run. macOS has other numbers.
type Signal uint32

// signalNames begins with signal 1.
var signalNames = strings.Fields(`HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT
	CHLD CONT STOP TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS`)

// Name returns a name such as SIGUSR1, or an empty text for an unknown signal.
func (s Signal) Name() string {
	if s == 0 || int(s) > len(signalNames) {
		return ""
	}
	return "SIG" + signalNames[s-1]
}

func (s Signal) canBeCaught() bool { return s != 0 && s.Name() != "SIGKILL" && s.Name() != "SIGSTOP" }

// ParseSignal parses a name such as USR1 or sigusr1, or a number. It returns 0 for an unknown one.
func ParseSignal(text string) Signal {
	if n, err := parse.Count(text, math.MaxUint8); err == nil {
		text = Signal(n).Name()
	}
	name := strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(text)), "SIG")
	return Signal(1 + slices.Index(signalNames, name)) // Index returns -1 for an unknown name
}
