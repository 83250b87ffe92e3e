package workload

import (
	"context"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Situations of operations.
const (
	OutcomeUnknown  Situation = "a write ended with an unknown outcome"
	RequestRepeated Situation = "an answered request was sent again"
)

// keys are worlds without programs. The value of one is its address, followed by its labels.
var keys = []string{"key-1", "key-2", "key-3"}

const (
	// The last of the keyUsers only reads. So no write leads it away from a deposed leader.
	keyUsers    = 4
	requestTime = 8 * time.Second
	// repeatWithin is far less than the default request-window, so a repeated request is still
	// known.
	repeatWithin = 30 * time.Second
	// noTimeout is a timeout of a world that no run reaches.
	noTimeout = int64(24 * time.Hour)
)

// operations is the actor that reads and writes keys, and checks that this is linearizable.
type operations struct {
	cfg   *Config
	users []*keyUser

	mu      sync.Mutex
	moments int64  // counts calls and returns
	number  uint64 // the greatest in any answer
	history []operation
}

// keyUser makes one request at a time.
type keyUser struct {
	*operations
	name   string
	client *client.Client
	random *mathrand.Rand
	writes int
	known  map[string]keyVersion // what it has last seen alive
	// answered are its recent writes, which it may send again.
	answered []keyWrite
}

// keyWrite is a write with all that its request is made of.
type keyWrite struct {
	operation
	meta     *musterv1.RequestMeta
	revision uint64
}

// keyVersion is a value with its revision. No other value ever has that revision, even after a
// restore.
type keyVersion struct {
	value    string
	revision uint64
}

func newOperations(cfg *Config) *operations {
	a := &operations{cfg: cfg}
	for i := range uint64(keyUsers) {
		name := fmt.Sprint("user-", i+1)
		a.users = append(a.users, &keyUser{
			operations: a, name: name, client: cfg.Connect(name), random: cfg.random(100 + i), known: map[string]keyVersion{},
		})
	}
	return a
}

// idle waits for a time between least and most. It returns false if ctx has ended.
func idle(ctx context.Context, random *mathrand.Rand, least, most time.Duration) bool {
	select {
	case <-time.After(least + time.Duration(random.Int64N(int64(most-least)+1))):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (a *operations) act(ctx context.Context) {
	var acting sync.WaitGroup
	for _, u := range a.users {
		acting.Go(func() {
			for idle(ctx, u.random, 0, 2*time.Second) {
				u.request(ctx)
			}
		})
	}
	if a.cfg.Restores {
		acting.Go(func() { a.restoreSometimes(ctx) })
	}
	acting.Wait()
}

// request makes a random request. Some are impatient, so that their outcomes remain unknown.
func (u *keyUser) request(ctx context.Context) {
	verbs := []verb{verbRead, verbRead, verbRead, verbRead, verbCreate, verbCreate, verbAppend, verbAppend, verbAppend, verbStop, verbDelete}
	v, key := verbs[u.random.IntN(len(verbs))], keys[u.random.IntN(len(keys))]
	patience, repeat := requestTime, u.random.IntN(8) == 0
	if u.random.IntN(4) == 0 {
		patience = time.Millisecond << u.random.IntN(11)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch lives := u.known[key].value != ""; {
	case v == verbRead, u == u.users[keyUsers-1]:
		_ = u.read(ctx, key) // faults may prevent any request
	case repeat:
		u.repeat(ctx)
	case v == verbAppend && !lives:
		_ = u.write(ctx, verbCreate, key)
	case v == verbCreate && lives:
		_ = u.write(ctx, verbAppend, key)
	default:
		_ = u.write(ctx, v, key)
	}
}

// perform adds an operation to the history, unless its error says that it was not applied. send
// fills in the answer.
func (a *operations) perform(o operation, send func(*operation) error) (operation, error) {
	a.mu.Lock()
	a.moments++
	o.From, o.called, o.floor = time.Now(), a.moments, a.number
	a.mu.Unlock()
	err := send(&o)
	if err != nil && !client.OutcomeUnknown(err) {
		a.cfg.Record.Notef(o.key, "%v%v", o, err)
		return o, err
	}
	if err != nil {
		o.answer = answerUnknown
		a.cfg.Record.Reach(OutcomeUnknown, o.key)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.moments++
	o.To, o.returned, a.number = time.Now(), a.moments, max(a.number, o.number)
	a.history = append(a.history, o)
	a.cfg.Record.Notef(o.key, "%v (called at %s)", o, a.cfg.Record.Since(o.From))
	return o, err
}

func (u *keyUser) read(ctx context.Context, key string) error {
	_, err := u.perform(operation{user: u.name, key: key, verb: verbRead}, func(o *operation) error {
		view, err := u.client.Cluster().View(ctx, &musterv1.ViewRequest{Worlds: []string{key}, IncludeEnded: true, OmitProcs: true})
		if err != nil {
			return err
		}
		var state keyState
		for _, w := range view.Worlds {
			if w.Condition.Status == musterv1.Status_STATUS_STOPPED {
				state.ended++
				continue
			}
			state.value = strings.TrimPrefix(w.Spec.GetAddress(), "value:")
			for _, label := range w.Labels {
				state.value += "+" + label.Value
			}
		}
		if delete(u.known, key); state.value != "" {
			u.known[key] = keyVersion{state.value, view.Worlds[0].LabelRevision} // living worlds come first
		}
		o.answer, o.number, o.clock = state.String(), view.Number, time.Duration(view.ClockNs)
		return nil
	})
	return err
}

func (u *keyUser) write(ctx context.Context, v verb, key string) error {
	o, known := operation{user: u.name, key: key, verb: v}, u.known[key]
	if u.writes++; v == verbCreate || v == verbAppend {
		o.value = fmt.Sprintf("%s.%d", strings.TrimPrefix(u.name, "user-"), u.writes)
	}
	if v == verbAppend {
		o.expected = known.value
	}
	meta := &musterv1.RequestMeta{Id: []byte(rand.Text()[:16]), Issued: u.client.Number()}
	o, err := u.perform(o, func(o *operation) error { return u.send(ctx, o, meta, known.revision) })
	if err == nil && meta.Issued != 0 {
		u.answered = append(u.answered, keyWrite{o, meta, known.revision})
	}
	if o.answer == answerRefused || v == verbStop {
		delete(u.known, key)
	}
	return err
}

// repeat sends a recent write again, as if its answer had been lost. That must bring the same
// answer, whatever has happened to the servers since.
func (u *keyUser) repeat(ctx context.Context) {
	u.answered = slices.DeleteFunc(u.answered, func(w keyWrite) bool { return time.Since(w.From) > repeatWithin })
	if len(u.answered) == 0 {
		return
	}
	first := u.answered[u.random.IntN(len(u.answered))]
	again := first.operation
	again.number = 0 // a refusal has none
	if u.send(ctx, &again, first.meta, first.revision) != nil {
		return
	}
	u.cfg.Record.Reach(RequestRepeated, first.key)
	if again.answer != first.answer || again.number != first.number {
		u.cfg.Record.Failf(Linearizable, time.Now(), []string{first.key}, "%q at number %d was sent again with its id, and answered %q at number %d",
			first.operation, first.number, again.answer, again.number)
	}
}

// send sends a write, and fills in its answer. A refusal by a rule is an answer, since it shows the
// state.
func (u *keyUser) send(ctx context.Context, o *operation, meta *musterv1.RequestMeta, revision uint64) (err error) {
	answer := answerDone
	switch o.verb {
	case verbStop:
		var r *musterv1.StopResponse
		if r, err = u.client.Cluster().Stop(ctx, &musterv1.StopRequest{Meta: meta, Worlds: []string{o.key}}); err == nil {
			o.number, answer = r.Number, stopAnswers[r.Worlds[0].Result]
		}
	case verbDelete:
		var r *musterv1.DeleteWorldResponse
		r, err = u.client.Cluster().DeleteWorld(ctx, &musterv1.DeleteWorldRequest{Meta: meta, World: o.key})
		o.number = r.GetNumber()
	default:
		req, value := upsertOf(o, meta, revision)
		var r *musterv1.UpsertWorldResponse
		if r, err = u.client.Cluster().UpsertWorld(ctx, req); err == nil {
			o.number, u.known[o.key] = r.Number, keyVersion{value, r.LabelRevision}
			if !r.Changed {
				answer = "was so already"
			}
		}
	}
	switch reason := client.RefusalOf(err).GetReason(); {
	case client.OutcomeUnknown(err):
		return err
	case reason == musterv1.Reason_REASON_CONTRADICTS, reason == musterv1.Reason_REASON_WORLD_ENDED:
		answer = answerRefused
	case reason == musterv1.Reason_REASON_NOT_FOUND:
		answer = answerMissing
	case err != nil:
		return err
	}
	o.answer = answer
	return nil
}

// stopAnswers lacks RESULT_STOPPING: a world without members ends at once.
var stopAnswers = map[musterv1.WorldStop_Result]string{
	musterv1.WorldStop_RESULT_ENDED:         answerDone,
	musterv1.WorldStop_RESULT_ALREADY_ENDED: answerEnded,
	musterv1.WorldStop_RESULT_UNKNOWN:       answerMissing,
}

// upsertOf returns the request that creates a key or appends to it, and the value that results.
func upsertOf(o *operation, meta *musterv1.RequestMeta, revision uint64) (req *musterv1.UpsertWorldRequest, value string) {
	req, value = &musterv1.UpsertWorldRequest{Meta: meta, Spec: openWorld(o.key), ReplaceEnded: true}, o.value
	if o.verb == verbAppend {
		value, req.LabelRevision = o.expected+"+"+o.value, revision
		req.Labels = []*musterv1.Label{{Key: fmt.Sprintf("%02d", strings.Count(value, "+")), Value: o.value}}
	}
	first, _, _ := strings.Cut(value, "+")
	req.Spec.Address = "value:" + first
	return req, value
}

// openWorld returns a world that takes no hosts, and ends only when it is stopped.
func openWorld(name string) *musterv1.WorldSpec {
	return &musterv1.WorldSpec{World: name, Shape: &musterv1.Shape{Open: true}, Timeouts: &musterv1.Timeouts{StartNs: noTimeout, EvictionNs: -1}}
}

// settle lets each user read a key as the faults have left it, stop it, and read it again.
func (a *operations) settle(ctx context.Context) {
	for i, key := range keys {
		u := a.users[i%len(a.users)]
		err := u.read(ctx, key)
		if err == nil {
			err = u.write(ctx, verbStop, key)
		}
		if err == nil {
			err = u.read(ctx, key)
		}
		if err != nil {
			a.cfg.Record.Failf(Progress, time.Now(), []string{key, u.name}, "%s cannot read and write %s after the faults: %v", u.name, key, err)
			return
		}
	}
}

func (a *operations) check() {
	for _, u := range a.users {
		_ = u.client.Close() // nothing depends on it
	}
	checkNumbers(a.cfg.Record, a.history)
	for _, key := range keys {
		checkKey(a.cfg.Record, a.history, key, searchSteps)
	}
}

// notYet returns a time at which the cluster time had not reached clock; zero if none is known.
func (a *operations) notYet(clock time.Duration) time.Time {
	for _, o := range slices.Backward(a.history) {
		if o.verb == verbRead && o.clock < clock {
			return o.From
		}
	}
	return time.Time{}
}
