package fsm

import (
	"fmt"
	"strconv"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// StatusName returns a world's status as the command line shows it ("Live").
func StatusName(s musterv1.Status) string {
	if s == musterv1.Status_STATUS_AWAITING_CREATION {
		return "Awaiting Creation"
	}
	return enumName(s.String(), "STATUS_")
}

// HealthName returns a member's health as the command line shows it ("Expired").
func HealthName(h musterv1.Health) string {
	if h == musterv1.Health_HEALTH_CONNECTION_FAILURE {
		return "Connection failure"
	}
	return enumName(h.String(), "HEALTH_")
}

// PhaseName returns the system's phase as the command line shows it ("Running").
func PhaseName(p musterv1.Phase) string { return enumName(p.String(), "PHASE_") }

func enumName(name, prefix string) string {
	name = strings.TrimPrefix(name, prefix)
	if name == "" || name == "UNSPECIFIED" {
		return "-"
	}
	return name[:1] + strings.ToLower(name[1:])
}

// plural returns a number of things.
func plural(n uint32, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// printRanks lists the first ranks after the word rank or ranks, and counts the others.
func printRanks(ranks []uint32) string {
	const most = 10
	var b strings.Builder
	b.WriteString("rank")
	if len(ranks) > 1 {
		b.WriteString("s")
	}
	b.WriteString(" ")
	for i, r := range ranks {
		if i == most {
			b.WriteString(", and " + strconv.Itoa(len(ranks)-most) + " more")
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(strconv.FormatUint(uint64(r), 10))
	}
	return b.String()
}

// printNames lists the first names, and counts the others.
func printNames(names []string) string {
	const most = 10
	if more := len(names) - most; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), more)
	}
	return strings.Join(names, ", ")
}

// PrintCPUs returns thousandths of processors in words, for example "1.5 processors".
func PrintCPUs(milli int64) string {
	if milli == 1000 {
		return "1 processor"
	}
	return strings.TrimSuffix(strings.TrimRight(fmt.Sprintf("%d.%03d", milli/1000, milli%1000), "0"), ".") + " processors"
}

// PrintMemory returns bytes in the greatest unit that leaves a whole number or a large one.
func PrintMemory(bytes int64) string {
	units := []string{"bytes", "KiB", "MiB", "GiB", "TiB"}
	for len(units) > 1 && (bytes >= 1024 && bytes%1024 == 0 || bytes >= 10*1024) {
		bytes, units = bytes/1024, units[1:]
	}
	return fmt.Sprintf("%d %s", bytes, units[0])
}

// describeEnd is describeExit, and also names the host if that has asked for the end. A program
// that saves and exits with a code of its own would otherwise seem to have failed by itself.
func (s *State) describeEnd(w *world, e *musterv1.Exit) string {
	text := describeExit(quotable(w.rec, e))
	if !s.follows(exitsNameTheirHost) || !e.GetLost() || e.Failure != "" || text == completedText || w.rec.Spec.GetReservedOnly() {
		return text
	}
	how, _, _ := strings.Cut(text, ": ")
	return how + " after it was stopped by its host" + text[len(how):]
}

// describeExit returns the rest of a sentence that begins with "rank 3".
func describeExit(e *musterv1.Exit) string {
	last := strings.TrimRight(e.GetLastLines(), "\n")
	last = last[strings.LastIndexByte(last, '\n')+1:]
	var text string
	switch {
	case wasNotStarted(e):
		return "could not be started: " + e.Failure
	case e.GetFailure() != "":
		text = "ended: " + e.Failure
	case e.GetSignal() != 0:
		text = "was ended by " + SignalName(e.Signal)
	case e.GetCode() == 0:
		return completedText
	default:
		text = fmt.Sprintf("exited with code %d", e.GetCode())
	}
	if last != "" {
		text += ": " + last
	}
	return text
}

// SignalName returns the name of a signal ("SIGKILL"), or its number.
func SignalName(n uint32) string {
	if name, ok := signalNames[n]; ok {
		return name
	}
	return fmt.Sprintf("signal %d", n)
}

// signalNames are those of Linux. They are stored in the state, so they must not depend on the
// platform.
var signalNames = map[uint32]string{
	1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 5: "SIGTRAP", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE", 9: "SIGKILL",
	10: "SIGUSR1", 11: "SIGSEGV", 12: "SIGUSR2", 13: "SIGPIPE", 14: "SIGALRM", 15: "SIGTERM", 24: "SIGXCPU", 25: "SIGXFSZ", 31: "SIGSYS",
}

// completedText describes a successful end.
const completedText = "completed"

// stoppedText describes the end of a program whose world was stopping.
func stoppedText(end string) string {
	if end == completedText {
		return "stopped"
	}
	return "stopped: " + end
}
