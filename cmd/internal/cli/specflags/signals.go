package specflags

import (
	"errors"
	"math"
	"strings"

	"golang.org/x/sys/unix"

	"muster/cmd/internal/parse"
	musterv1 "muster/proto/muster/v1"
)

const signalToUsage = "receiver of the stop signal and of other signals: program, or group for its whole process group, " +
	"as under torchrun (default: program; an update keeps the setting)"

// signalTo is the value of --signal-to. It is 0 unless the flag was given.
type signalTo musterv1.Exec_SignalTo

var signalReceivers = map[string]signalTo{
	"program": signalTo(musterv1.Exec_SIGNAL_TO_PROGRAM), "group": signalTo(musterv1.Exec_SIGNAL_TO_GROUP),
}

// Set implements pflag.Value.
func (s *signalTo) Set(text string) error {
	if *s = signalReceivers[strings.ToLower(strings.TrimSpace(text))]; *s == 0 {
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

// ParseSignal parses a name such as USR1 or sigusr1, or a number. It returns 0 for an unknown one.
func ParseSignal(text string) unix.Signal {
	if n, err := parse.Count(text, math.MaxUint8); err == nil {
		text = unix.SignalName(unix.Signal(n))
	}
	return unix.SignalNum("SIG" + strings.TrimPrefix(strings.ToUpper(strings.TrimSpace(text)), "SIG"))
}
