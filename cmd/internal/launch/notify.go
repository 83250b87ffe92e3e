package launch

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"muster/cmd/internal/node"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/tlsconf"
)

// postLinger is how long a job's cluster outlives the job to post its last events.
const postLinger = 10 * time.Second

// postKeys returns the user's secrets, which sign the --notify posts of a job on one machine. The
// job's server has a random secret, which no receiver could verify. If the user has no secret,
// posts are not signed.
func postKeys(cfg Config) *tlsconf.Keyring {
	if cfg.Spec.GetNotify() == "" {
		return nil
	}
	keys, explicit, err := tlsconf.FindKeyring(cfg.Access.SecretFile)
	if err == nil {
		err = keys.Reload()
	}
	if err != nil && (explicit || !errors.Is(err, fs.ErrNotExist)) {
		fmt.Fprintf(cfg.Log, "muster: the posts to --notify are not signed: %v\n", err)
	}
	return tlsconf.NewKeyring(keys.Trusted()...)
}

// awaitPosted waits up to postLinger until the receiver of --notify has all events, and logs how
// many it missed. The cluster of n ends with the job, so no event is posted later. n may be nil.
func awaitPosted(n *node.Node, log io.Writer) {
	if n == nil {
		return
	}
	deadline := time.Now().Add(postLinger)
	for unposted(n) > 0 && time.Now().Before(deadline) && !retriesAfter(n, deadline) {
		time.Sleep(20 * time.Millisecond)
	}
	var loss *musterv1.NotifyLoss
	n.Read(func(at node.StateAt) { loss = at.State.NotifyLoss() })
	if loss != nil {
		fmt.Fprintf(log, "muster: the receiver of --notify has missed %d of the job's events: %s\n", loss.Events, loss.Cause)
	}
	if count := unposted(n); count > 0 {
		cause := fmt.Sprintf("it has not accepted them within %v", postLinger)
		if failures := n.System().Failures(); len(failures) > 0 {
			cause = failures[0].Err.Error()
		}
		fmt.Fprintf(log, "muster: the job's last events (%d) could not be delivered to --notify and are lost: %s\n", count, cause)
	}
}

// retriesAfter reports whether the next post would come after a deadline. It is false with several
// heads: if one of them ended early, a new leader would post at once, despite Retry-After.
func retriesAfter(n *node.Node, deadline time.Time) bool {
	failures := n.System().Failures()
	return len(failures) > 0 && failures[0].Retry.After(deadline) && len(n.Members()) == 1
}

// unposted counts the events that wait for their receiver.
func unposted(n *node.Node) (count int) {
	n.Read(func(at node.StateAt) {
		from := "" // the start of the next page
		for {
			var due []uint64
			due, from = at.State.Unnotified(from)
			for _, generation := range due {
				next := at.State.NextNotice(generation)
				count += int(next.Dropped) + len(next.Events) + next.Later
			}
			if from == "" {
				return
			}
		}
	})
	return count
}
