package launch

import (
	"fmt"
	"io"
	"time"

	"muster/cmd/internal/node"
)

// postLinger is how long a job's cluster outlives the job to post its last events.
const postLinger = 10 * time.Second

// awaitPosted returns when the receivers of events have got all of them. It reports if they have
// not after postLinger. n is a node of a cluster that ends with its job, so no later leader posts
// them; it may be nil.
func awaitPosted(n *node.Node, log io.Writer) {
	for began := time.Now(); n != nil && !hasPosted(n); time.Sleep(20 * time.Millisecond) {
		if time.Since(began) > postLinger {
			fmt.Fprintf(log, "muster: the receiver of --notify has not accepted the last events for %v: they are lost\n", postLinger)
			return
		}
	}
}

func hasPosted(n *node.Node) (posted bool) {
	n.Read(func(at node.StateAt) {
		due, next := at.State.Unnotified("")
		posted = len(due) == 0 && next == ""
	})
	return posted
}
