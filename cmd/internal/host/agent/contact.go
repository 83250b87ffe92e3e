package agent

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
	"muster/transport/tlsconf"
)

const (
	// Pauses between the entries about one loss of contact.
	firstReminder, longestReminder = 30 * time.Second, time.Hour
	// maxReasons bounds the refusals that are logged at once because they are new.
	maxReasons = 8
)

// withoutLease says what the end of the lease means.
const withoutLease = "running programs go on, and no others start; those that the cluster may replace are paused"

// contactLog logs that the cluster refuses the agent or does not answer: at once, and then rarely.
// A refusal ends no program, because it may be temporary. A cluster that awaits its restore, or a
// wrong server at a known address, looks just like a cluster that will never know this host.
type contactLog struct {
	log   hclog.Logger
	waits atomic.Value // the string of waitFor; only Agent.Run uses the fields below

	pause   time.Duration // until the next entry; 0 while all is well
	logged  time.Time
	reasons []string // that were logged since contact was lost
}

// waitFor stores what the agent needs from the cluster; empty for nothing.
func (c *contactLog) waitFor(what string) { c.waits.Store(what) }

func (c *contactLog) waitsFor() string {
	what, _ := c.waits.Load().(string)
	return what
}

// update logs the state of the contact when an entry is due. refused is the last refusal, or nil.
// Refusals within the lease are not logged, since they are common during a leader change.
func (c *contactLog) update(leaseEnded bool, refused error) {
	if !leaseEnded {
		if c.pause > 0 {
			c.log.Info("the cluster accepts this host again")
		}
		c.pause, c.reasons = 0, nil
		c.waitFor("")
		return
	}
	reason := reasonOf(refused)
	if refused == nil {
		c.waitFor("a leader")
	} else {
		c.waitFor("the cluster to accept this host: " + reason)
	}
	isNew := !slices.Contains(c.reasons, reason) && len(c.reasons) < maxReasons
	switch {
	case isNew:
		c.pause = firstReminder
		c.reasons = append(c.reasons, reason)
	case time.Since(c.logged) >= c.pause:
		c.pause = min(2*c.pause, longestReminder)
	default:
		return
	}
	c.logged = time.Now()
	if refused == nil {
		c.log.Warn("the lease of this host has ended, and no leader answers; " + withoutLease)
		return
	}
	problem, remedy := explainRefusal(refused)
	c.log.Error(problem+"; "+withoutLease, "reason", reason, "remedy", remedy)
}

// reasonOf returns the server's reason without what differs between attempts; empty for nil.
func reasonOf(refused error) string {
	if refused == nil {
		return ""
	}
	if rejection, ok := errors.AsType[*tlsconf.Rejection](refused); ok {
		return rejection.Error()
	}
	return cmp.Or(client.RefusalOf(refused).GetMessage(), refused.Error())
}

// logInAgain is how an agent gets a new identity.
const logInAgain = "run 'muster access add NAME --role host' and start the agent again with --login INVITATION; " +
	"a new cluster also needs 'muster alarm release --new-cluster', and then ends the programs that it does not know"

// explainRefusal returns what a refusal means for the host, and what its operator can do.
func explainRefusal(refused error) (problem, remedy string) {
	switch reason := client.RefusalOf(refused).GetReason(); {
	case reason == musterv1.Reason_REASON_UNKNOWN_CALLER:
		return "the cluster does not know this host", "if the cluster awaits a restore, wait for that; otherwise " + logInAgain
	case client.RefusalOf(refused).GetDetail().GetCode() == musterv1.Detail_CODE_NEVER_KNOWN:
		return "the cluster has never known this host, so its servers may have lost their data", "see 'muster status'; the agent keeps retrying"
	case client.Unrecognized(refused):
		return "the servers are not those of this host's cluster",
			"check their addresses and their secret; if the cluster was replaced, " + logInAgain
	}
	return "the cluster refuses this host", "see 'muster status'; the agent keeps retrying"
}
