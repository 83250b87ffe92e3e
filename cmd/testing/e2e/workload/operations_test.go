package workload

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// historyOf reads operations on key-1 of the form "CALLED RETURNED VERB [VALUE [EXPECTED]]:
// ANSWER".
func historyOf(lines ...string) (history []operation) {
	for _, line := range lines {
		request, answer, _ := strings.Cut(line, ": ")
		o := operation{key: "key-1", answer: answer}
		_, _ = fmt.Sscan(request, &o.called, &o.returned, &o.verb, &o.value, &o.expected) // the last two may be missing
		if o.verb == verbSave || o.verb == verbRestore {
			o.key = ""
		}
		history = append(history, o)
	}
	return history
}

// requireVerdict demands that a check reports a violation with some text, or none if that is empty.
func requireVerdict(t *testing.T, record *Record, text string) {
	t.Helper()
	if text == "" {
		require.Empty(t, record.Violations())
	} else {
		require.Contains(t, fmt.Sprint(record.Violations()), text)
	}
}

func TestCheckKey(t *testing.T) {
	const created, illegal = "1 2 create a: done", "no order"
	for name, c := range map[string]struct {
		history []operation
		want    string
	}{
		"a life": {historyOf(created, "3 4 append b a: done", "5 6 append c a: refused", "7 8 delete: refused", "9 10 read: a+b, 0 ended",
			"11 12 stop: done", "13 14 stop: has ended", "15 16 delete: done", "17 18 delete: not found"), ""},
		"a read during a write":      {historyOf(created, "3 6 stop: done", "4 5 read: a, 0 ended"), ""},
		"a stale read":               {historyOf(created, "3 4 stop: done", "5 6 read: a, 0 ended"), `up to ": read: a, 0 ended"`},
		"a lost write":               {historyOf(created, "3 4 create b: done"), illegal},
		"a stop applied twice":       {historyOf(created, "3 4 stop: has ended"), illegal},
		"a refusal with an effect":   {historyOf(created, "3 4 append b a: refused", "5 6 read: a+b, 0 ended"), illegal},
		"unknown, and never applied": {historyOf(created, "3 4 stop: unknown", "5 6 read: a, 0 ended"), ""},
		"unknown, and applied late":  {historyOf(created, "3 4 stop: unknown", "5 6 read: a, 0 ended", "7 8 read: nothing, 1 ended"), ""},
		"unknown, and applied twice": {historyOf(created, "3 4 stop: unknown", "5 6 create b: done", "7 8 read: nothing, 2 ended"), illegal},
		"a restore":                  {historyOf(created, "3 4 save: done", "5 6 stop: done", "7 8 restore: done", "9 10 read: a, 0 ended"), ""},
		"a restore without effect":   {historyOf("1 2 save: done", "3 4 create a: done", "5 6 restore: done", "7 8 read: a, 0 ended"), illegal},
		"a save that misses a write": {historyOf(created, "3 4 save: done", "5 6 restore: unknown", "7 8 read: nothing, 0 ended"), illegal},
	} {
		t.Run(name, func(t *testing.T) {
			record := NewRecord()
			checkKey(record, c.history, "key-1", searchSteps)
			requireVerdict(t, record, c.want)
		})
	}
}

func TestCheckKey_ReportsThatItGaveUp(t *testing.T) {
	record := NewRecord()
	checkKey(record, historyOf("1 2 create a: done", "3 4 stop: done"), "key-1", 1)
	requireVerdict(t, record, "gave up")
}

func TestCheckNumbers(t *testing.T) {
	record := NewRecord()
	checkNumbers(record, []operation{{floor: 7, number: 7}, {floor: 7, answer: answerRefused}})
	requireVerdict(t, record, "")
	checkNumbers(record, []operation{{floor: 7, number: 6}})
	requireVerdict(t, record, "has the number 6")
}
