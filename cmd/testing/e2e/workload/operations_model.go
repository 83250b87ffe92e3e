package workload

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// verb is the kind of an operation on a key.
type verb string

const (
	verbRead    verb = "read"
	verbCreate  verb = "create" // unless a world of that name lives
	verbAppend  verb = "append" // if the key still has the expected value
	verbStop    verb = "stop"
	verbDelete  verb = "delete" // all generations, unless one lives
	verbSave    verb = "save"   // this and the next one act on all keys
	verbRestore verb = "restore"
	verbEnd     verb = "end" // of the history
)

// Answers that several verbs share.
const (
	answerDone    = "done"
	answerRefused = "refused"
	answerEnded   = "has ended"
	answerMissing = "not found"
	answerUnknown = "unknown"
)

// operation is a request that was applied, or may have been.
type operation struct {
	Span
	// called and returned order the operations, since many moments are equal in virtual time.
	called, returned int64
	user, key        string
	verb             verb
	value, expected  string
	answer           string
	// floor is the greatest number in any answer before the call. number is that of its own answer,
	// or 0.
	floor, number uint64
	clock         time.Duration // the cluster time that a read has seen
}

func (o operation) String() string {
	text := string(o.verb)
	if o.value != "" {
		text += " " + o.value
	}
	if o.expected != "" {
		text += " to " + o.expected
	}
	return fmt.Sprintf("%s: %s: %s", o.user, text, o.answer)
}

// keyState is what a read shows of a key.
type keyState struct {
	value string // of the living world; empty if there is none
	ended int    // generations
}

func (k keyState) String() string {
	return fmt.Sprintf("%s, %d ended", cmp.Or(k.value, "nothing"), k.ended)
}

// keyModel is the state of the sequential specification.
type keyModel struct {
	keyState
	saved keyState // by the last save
	over  bool     // all answered operations have taken effect
}

// apply returns the next state and the answer. No write answers "done" if it is applied a second
// time.
func (m keyModel) apply(o *operation) (keyModel, string) {
	lives := m.value != ""
	switch {
	case o.verb == verbRead:
		return m, m.keyState.String()
	case o.verb == verbCreate && !lives:
		m.value = o.value
	case o.verb == verbAppend && m.value == o.expected:
		m.value += "+" + o.value
	case o.verb == verbStop && lives:
		m.keyState = keyState{ended: m.ended + 1}
	case o.verb == verbStop && m.ended > 0:
		return m, answerEnded
	case (o.verb == verbStop || o.verb == verbDelete) && m.keyState == keyState{}:
		return m, answerMissing
	case o.verb == verbDelete && !lives:
		m.ended = 0
	case o.verb == verbSave:
		m.saved = m.keyState
	case o.verb == verbRestore:
		m.keyState = m.saved
	case o.verb == verbEnd:
		m.over = true
	default:
		return m, answerRefused
	}
	return m, answerDone
}

// step reports whether an operation can be the next one. One without an answer that changes nothing
// is put after the end. Else the search would try each subset of those at each place.
func (m keyModel) step(o *operation) (bool, keyModel) {
	if m.over {
		return true, m
	}
	next, answer := m.apply(o)
	if o.answer == answerUnknown {
		return next != m, next
	}
	return answer == o.answer, next
}

// searchSteps bounds the search for the order of one key, to about a second. A timeout would not
// fire in virtual time.
const searchSteps = 3_000_000

// checkKey reports a violation unless the operations on a key have an order that explains their
// answers.
func checkKey(record *Record, history []operation, key string, steps int) {
	end := &operation{verb: verbEnd, answer: answerDone}
	calls := []porcupine.Operation{{Input: end, Call: math.MaxInt64 - 2, Return: math.MaxInt64 - 1}}
	for i, o := range history {
		if o.answer == answerUnknown {
			o.returned = math.MaxInt64
		}
		if o.key == key || o.key == "" {
			calls = append(calls, porcupine.Operation{Input: &history[i], Call: o.called, Return: o.returned})
		}
	}
	// The search never passes the return of an operation that it cannot place. So the last one that
	// it has tried shows where the history goes wrong.
	furthest := &operation{}
	legal := porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return keyModel{} },
		Step: func(state, input, _ any) (bool, any) {
			o := input.(*operation)
			if o.called > furthest.called {
				furthest = o
			}
			ok, next := state.(keyModel).step(o)
			steps--
			return ok && steps >= 0, next
		},
	}, calls)
	switch {
	case legal:
	case steps < 0:
		record.Failf(Linearizable, furthest.To, []string{key}, "the search for an order of the %d operations on %s gave up", len(calls)-1, key)
	default:
		record.Failf(Linearizable, furthest.To, []string{key}, "no order of the operations on %s explains their answers, up to %q", key, furthest)
	}
}

// checkNumbers reports the first answer from a state that is older than that of an earlier answer.
// So a stale read or a lost write shows even if the next operation is on another key.
func checkNumbers(record *Record, history []operation) {
	if i := slices.IndexFunc(history, func(o operation) bool { return o.number != 0 && o.number < o.floor }); i >= 0 {
		o := history[i]
		record.Failf(Linearizable, o.To, []string{o.key, o.user}, "%q has the number %d, but an answer before its call had %d", o, o.number, o.floor)
	}
}
