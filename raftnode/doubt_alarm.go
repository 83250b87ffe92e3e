package raftnode

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

// The alarm of a node in doubt names the servers that it waits for, and what ends the wait.

func (n *Node) doubtProblem(doubt *storage.Doubt) string {
	obstacle := n.files.currentObstacle(fmt.Errorf("it asks %s", cmp.Or(listNames(n.otherNodes()), "for other servers")))
	return fmt.Sprintf("its log is in doubt, since its last write may be lost (%s), so it withholds its vote: %v; "+
		"do not go back to v1.4.0 meanwhile, which would vote at once (runbook: damaged-files.md)", doubt.Cause, obstacle)
}

func listNames(nodes []string) string { return strings.Join(nodes, " and ") }

func (n *Node) acceptLossAdvice() string {
	return fmt.Sprintf("stop this one and run `muster server accept-loss --data-dir %s`", n.storage.Dir())
}

// errMissing describes a wait for the logs of some nodes, or for a leader if there are none.
func (n *Node) errMissing(nodes []string, all answers) error {
	if len(nodes) == 0 {
		return fmt.Errorf("its log is empty, so it waits for a leader among %s", cmp.Or(listNames(n.otherNodes()), "the other servers"))
	}
	parts := []string{fmt.Sprintf("it waits for %s, which may have that write", listNames(nodes))}
	var silent []string
	for _, node := range nodes {
		if w := all[node]; w == nil {
			silent = append(silent, node)
		} else {
			parts = append(parts, node+" "+whyNoLog(w))
		}
	}
	if len(silent) == 0 {
		return fmt.Errorf("%s; if that lasts and there is no leader, %s", strings.Join(parts, "; "), n.acceptLossAdvice())
	}
	return fmt.Errorf("%s; start %s, or if a server is gone for good, %s", strings.Join(parts, "; "), listNames(silent), n.acceptLossAdvice())
}

// whyNoLog describes a node that runs, but has not reported the log that a node in doubt needs.
func whyNoLog(w *musterv1.PeerWelcome) string {
	switch {
	case w.Files == musterv1.PeerWelcome_FILES_DAMAGED:
		return "runs, but its files are damaged"
	case w.Files == musterv1.PeerWelcome_FILES_SET_ASIDE, w.ClusterId == "", w.Log != nil:
		return "runs, but on new files"
	}
	return "runs, but has not reported its log yet"
}

// errBelowBound describes a wait for entries.
func (n *Node) errBelowBound(doubt *storage.Doubt) error {
	entry := fmt.Sprintf("log entry %d of term %d", doubt.Bound.Index, doubt.Bound.Term)
	if leader := n.leaderName(); leader != "" {
		return fmt.Errorf("it waits for %s, which leads, to send it %s", leader, entry)
	}
	if doubt.Holder != "" && !doubt.HolderHasVote {
		return fmt.Errorf("it waits for %[1]s, which alone has %[2]s, but has no vote; to keep that write, stop both servers and run "+
			"`muster server recover` on %[1]s; to give it up, %[3]s", doubt.Holder, entry, n.acceptLossAdvice())
	}
	holder := cmp.Or(doubt.Holder, "another server") // v1.5.0 has stored none
	return fmt.Errorf("it waits for a leader with %s, which %s has; keep that server running, or if it is gone for good, %s",
		entry, holder, n.acceptLossAdvice())
}

// describeCopies says which nodes may still have the write without which the only voter goes on.
func describeCopies(nodes []string, all answers) string {
	unheard := slices.DeleteFunc(nodes, func(node string) bool { return all[node].GetLog() != nil })
	if len(unheard) == 0 {
		return "no other server has a copy"
	}
	return fmt.Sprintf("without an answer from %s, which may have a copy", listNames(unheard))
}
