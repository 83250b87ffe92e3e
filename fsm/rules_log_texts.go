package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	musterv1 "muster/proto/muster/v1"
)

// This file has the words from which several rules build their texts. The rules store those texts
// in records and events, or return them in outcomes, and the digest hashes all three. So the
// wording here is part of the rules: a change needs a gate, although views use these functions too.
//
//	function        the stored texts that it reaches
//	StatusName      refusals; the reason of a job whose dependency has failed; the notes in the
//	                answer to a revocation
//	HealthName      the events of a join and of a leave; the refusal of a program that joins late
//	PhaseName       the event of a new phase; the refusal of a join while the system stops
//	plural          many refusals, events and reasons; the reason of an automatic cordon
//	printRanks      the events and reasons of an expiry and of a restart of ranks; the cause after
//	                --finish-within; the refusal of a shape that excludes members
//	printNames      events that list hosts; the reasons of jobs, and of a world that no host could
//	                start; refusals of jobs
//	PrintCPUs       the text of whyWaiting, see rules_log_texts_waiting.go
//	PrintMemory     the same text; WorldRecord.ulimits_note; the refusal of a job that is too large
//	describeEnd     the cause of a rank, its event and its outcome; the first cause of its world
//	describeExit    those of describeEnd; the event of a late exit; HostFailure.signature
//	stoppedText     the event of a rank that ends in a stop; the late outcome of a stop's target
//	SignalName      those of describeExit; the event that warns of a time limit
//
// Some of these words also decide rules. A rank has completed if describeEnd returns completedText.
// wasKilled recognizes signals by their names in signalNames. Failures on different hosts count as
// alike if their signatures are equal.
//
// Nearly all scripts in testdata show these texts. For exits, see exit_by_host.txt,
// hosts_failure.txt and restart_blame_killed.txt.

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

// enumName turns "STATUS_LIVE" into "Live". It returns "-" for the unspecified value.
func enumName(name, prefix string) string {
	name = strings.TrimPrefix(name, prefix)
	if name == "" || name == "UNSPECIFIED" {
		return "-"
	}
	return name[:1] + strings.ToLower(name[1:])
}

// plural returns a number with its noun: "1 rank", or "3 ranks".
func plural(n uint32, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// printRanks returns "rank 3" or "ranks 3, 4". It lists ten ranks at most, and counts the others.
func printRanks(ranks []uint32) string {
	const maxListed = 10
	var b strings.Builder
	b.WriteString("rank")
	if len(ranks) > 1 {
		b.WriteString("s")
	}
	b.WriteString(" ")
	for i, rank := range ranks {
		if i == maxListed {
			b.WriteString(", and " + strconv.Itoa(len(ranks)-maxListed) + " more")
			break
		}
		if i > 0 {
			b.WriteString(", ")
		}
		b.WriteString(strconv.FormatUint(uint64(rank), 10))
	}
	return b.String()
}

// printNames returns "a, b, c". It lists ten names at most, and counts the others.
func printNames(names []string) string {
	const maxListed = 10
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}

// PrintCPUs returns thousandths of processors in words, for example "1.5 processors".
func PrintCPUs(milli int64) string {
	if milli == 1000 {
		return "1 processor"
	}
	decimal := fmt.Sprintf("%d.%03d", milli/1000, milli%1000)
	return strings.TrimSuffix(strings.TrimRight(decimal, "0"), ".") + " processors"
}

// PrintMemory returns a number of bytes with a unit, for example "1536 MiB". It moves to the next
// larger unit while the result is whole or at least 10, and rounds down.
func PrintMemory(bytes int64) string {
	amount := bytes
	units := []string{"bytes", "KiB", "MiB", "GiB", "TiB"}
	for len(units) > 1 {
		staysWhole := amount >= 1024 && amount%1024 == 0
		staysLarge := amount >= 10*1024
		if !staysWhole && !staysLarge {
			break
		}
		amount, units = amount/1024, units[1:]
	}
	return fmt.Sprintf("%d %s", amount, units[0])
}

// describeEnd is describeExit for a rank of w, without the output of a private world. It also
// mentions the host if the host has asked the program to end. A program that saves and exits with a
// code of its own would otherwise seem to have failed by itself. A world with reserved_only, as
// under `muster run`, keeps the plain text.
func (s *State) describeEnd(w *world, e *musterv1.Exit) string {
	text := describeExit(quotableExit(w.rec, e))
	if !s.follows(exitsNameTheirHost) {
		return text
	}
	stoppedByHost := e.GetLost() && e.Failure == "" // a failure has the host's own explanation
	if !stoppedByHost || text == completedText || w.rec.Spec.GetReservedOnly() {
		return text
	}
	how, _, _ := strings.Cut(text, ": ") // the last line of output stays at the end
	return how + " after it was stopped by its host" + text[len(how):]
}

// completedText describes a successful end.
const completedText = "completed"

// describeExit returns the rest of a sentence that begins with "rank 3". If the program has run
// and did not complete, its last line of output follows after a colon.
func describeExit(e *musterv1.Exit) string {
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
	lines := strings.TrimRight(e.GetLastLines(), "\n")
	if lastLine := lines[strings.LastIndexByte(lines, '\n')+1:]; lastLine != "" {
		text += ": " + lastLine
	}
	return text
}

// stoppedText describes the end of a program whose world was stopping. end is a result of
// describeEnd or describeExit.
func stoppedText(end string) string {
	if end == completedText {
		return "stopped"
	}
	return "stopped: " + end
}

// SignalName returns the name of a signal ("SIGKILL"), or its number.
func SignalName(n uint32) string {
	if name, ok := signalNames[n]; ok {
		return name
	}
	return fmt.Sprintf("signal %d", n)
}

// signalNames has the signals of Linux. The state stores these names, so they must not depend on
// the platform of a node.
var signalNames = map[uint32]string{
	1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 5: "SIGTRAP", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE",
	9: "SIGKILL", 10: "SIGUSR1", 11: "SIGSEGV", 12: "SIGUSR2", 13: "SIGPIPE", 14: "SIGALRM", 15: "SIGTERM",
	24: "SIGXCPU", 25: "SIGXFSZ", 31: "SIGSYS",
}

// ageText returns a duration in whole seconds, or a long one in days and hours: 1h5m3s, 401d2h.
func (s *State) ageText(ns int64) string {
	if ns < 2*day || !s.follows(longAgesAreInDays) {
		return nanoseconds(ns).Round(time.Second).String()
	}
	hours := int64(nanoseconds(ns).Round(time.Hour) / time.Hour)
	return fmt.Sprintf("%dd%dh", hours/24, hours%24)
}
