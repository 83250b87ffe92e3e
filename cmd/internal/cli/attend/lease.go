package attend

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/terminal"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

const (
	// minCallInterval spaces calls that are refused, or break at once.
	minCallInterval = 500 * time.Millisecond
	// quietOutage is how long the caller waits for a leader in silence.
	quietOutage = 15 * time.Second
	// donePatience is how long a caller that is done waits for the leader to hear of that.
	donePatience = 2 * time.Second
)

// A Lease lasts until Close, or the death of this process. A step from outside its job may have a
// nil Lease, and then ends with its connection.
type Lease struct {
	cluster *client.Cluster
	id      []byte
	hangUp  context.CancelFunc
	dismiss func() // the companion
}

// Take begins to hold a new lease. It waits for a leader for at most --timeout.
func Take(c *base.Globals, cmd *cobra.Command, cluster *client.Cluster) (*Lease, error) {
	held, hangUp := context.WithCancelCause(context.WithoutCancel(cmd.Context()))
	l := &Lease{cluster: cluster, id: make([]byte, 16), hangUp: func() { hangUp(nil) }}
	rand.Read(l.id)
	patient, cancel := context.WithTimeout(cmd.Context(), c.Timeout)
	defer cancel()
	defer context.AfterFunc(patient, func() { hangUp(context.Cause(patient)) })()
	first := make(chan error, 2)
	go func() {
		first <- cluster.Attend(held, &musterv1.AttendRequest{Lease: l.id}, func() { first <- nil })
		l.hold(held, func(text string) { fmt.Fprintf(cmd.ErrOrStderr(), "%s: %s\n", cmd.Name(), text) })
	}()
	if err := <-first; err != nil {
		l.hangUp()
		return nil, err
	}
	l.dismiss = startCompanion(c, l.id)
	return l, nil
}

// hold calls each leader until ctx ends. It tells of long outages.
func (l *Lease) hold(ctx context.Context, tell func(string)) {
	for ctx.Err() == nil {
		next := time.After(minCallInterval)
		endWait := watchOutage(ctx, tell)
		_ = l.cluster.Attend(ctx, &musterv1.AttendRequest{Lease: l.id}, endWait) // the job or the exec shows a lasting refusal
		endWait()
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

// watchOutage tells the user if the wait for a leader is long, and lets Ctrl-C work meanwhile.
func watchOutage(ctx context.Context, tell func(string)) (endWait func()) {
	told := make(chan struct{})
	timer := time.AfterFunc(quietOutage, func() {
		defer close(told)
		terminal.SuspendRaw()
		tell("waiting for the servers; the job keeps running if they are down, " +
			"but is stopped after a minute if only this machine is disconnected")
	})
	return sync.OnceFunc(func() {
		wasQuiet := timer.Stop()
		if !wasQuiet && ctx.Err() == nil {
			<-told
			tell("the servers are responding again")
			terminal.ResumeRaw()
		}
	})
}

// ID returns the value for ExecStart.Lease.
func (l *Lease) ID() []byte {
	if l == nil {
		return nil
	}
	return l.id
}

// Close tells the leader that the caller is done, so that its job can end with its own status.
func (l *Lease) Close() {
	if l != nil {
		l.dismiss()
		l.end(musterv1.AttendRequest_END_DONE, donePatience)
	}
}

// end needs no answer, since the lease also runs out.
func (l *Lease) end(why musterv1.AttendRequest_End, patience time.Duration) {
	defer l.hangUp()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	_ = l.cluster.Attend(ctx, &musterv1.AttendRequest{Lease: l.id, End: why}, func() {})
}
