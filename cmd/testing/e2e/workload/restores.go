package workload

import (
	"bytes"
	"context"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Situations of restores.
const (
	RestoreBegan     Situation = "a restore began"
	RestoreSucceeded Situation = "a restore succeeded"
)

// restoreTime is long, since a restore with an unknown outcome weakens the checks for the rest of a
// run.
const restoreTime = time.Minute

// restoreSometimes saves the state and restores it a little later, once or twice. For each key, a
// save is an operation that copies its state, and a restore one that copies it back.
func (a *operations) restoreSometimes(ctx context.Context) {
	const user = "restorer"
	cl, random := a.cfg.Connect(user), a.cfg.random(110)
	defer cl.Close()
	for left := 1 + random.IntN(2); left > 0 && idle(ctx, random, 2*time.Second, 30*time.Second); {
		var file bytes.Buffer
		if _, err := a.perform(operation{user: user, verb: verbSave}, func(o *operation) error { return saveTo(ctx, cl, o, &file) }); err != nil {
			continue
		}
		if !idle(ctx, random, time.Second, 20*time.Second) {
			return
		}
		left--
		end := a.cfg.Record.beginRestore()
		a.cfg.Record.Reach(RestoreBegan, "")
		_, err := a.perform(operation{user: user, verb: verbRestore}, func(o *operation) error { return restoreFrom(ctx, cl, o, file.Bytes()) })
		if client.OutcomeUnknown(err) {
			return // it may still happen, and the model knows only the last save
		}
		if end(); err == nil {
			a.cfg.Record.Reach(RestoreSucceeded, "")
		}
	}
}

// releaseRestoredJobs acts the operator who releases what restores hold, until stop is called. It
// repeats the request, since a job can be held long after the restore, when its host returns.
func releaseRestoredJobs(cfg *Config) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	cl, random := cfg.Connect("releaser"), cfg.random(111)
	all := &musterv1.DeferRequest_ReleaseRestored_{ReleaseRestored: &musterv1.DeferRequest_ReleaseRestored{}}
	var releasing sync.WaitGroup
	releasing.Go(func() {
		for idle(ctx, random, time.Second, 5*time.Second) {
			if len(cfg.Record.allRestores()) == 0 {
				continue
			}
			call, cancel := context.WithTimeout(ctx, requestTime)
			_, _ = cl.Cluster().Defer(call, &musterv1.DeferRequest{Change: all}) // faults and older rules prevent it
			cancel()
		}
	})
	return func() {
		cancel()
		releasing.Wait()
		cl.Close()
	}
}

func saveTo(ctx context.Context, cl *client.Client, o *operation, file *bytes.Buffer) error {
	ctx, cancel := context.WithTimeout(ctx, requestTime)
	defer cancel()
	saved, err := cl.Cluster().SaveState(ctx, file, false)
	if err == nil {
		o.answer, o.number = answerDone, saved.Number
	}
	return err
}

// restoreFrom outlasts ctx. That ends with the faults, so the answer then comes soon.
func restoreFrom(ctx context.Context, cl *client.Client, o *operation, file []byte) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreTime)
	defer cancel()
	restored, err := cl.Cluster().RestoreState(ctx, bytes.NewReader(file), false)
	if err == nil {
		o.answer, o.number = answerDone, restored.Number
	}
	return err
}
