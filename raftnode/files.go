package raftnode

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"muster/raftnode/storage"
)

// A present fault of the files is the node's Status.Problem. A past one is a notice, since the node
// works again but its disk deserves a look.

// noticeTime is how long a notice is reported.
const noticeTime = time.Hour

// FileStats is the condition of a node's data directory.
type FileStats struct {
	Damaged  bool          // or its repair has not ended
	InDoubt  bool          // the node may have lost its last write
	Findings uint64        // how often the files were found damaged
	SetAside int           // directories with damaged files that repairs have left
	Forgot   uint64        // how often this node, as leader, saw a follower lack what it had acknowledged
	ScrubAge time.Duration // since all files were last read and sound; 0 if none are scrubbed
}

// filesReport is what a node tells its operator about its files.
type filesReport struct {
	mu       sync.Mutex
	obstacle error // to the end of a doubt or a repair
	scrubbed time.Time
	aside    []string
	forgot   uint64
	notices  map[string]notice // by subject
}

type notice struct {
	text string
	at   time.Time
}

func (r *filesReport) setObstacle(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.obstacle = err
}

func (r *filesReport) noteScrub() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scrubbed = time.Now()
}

func (r *filesReport) setAside(paths []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.aside = paths
}

// notice logs a text and reports it for a while, in place of an earlier one on that subject.
func (n *Node) notice(subject, text string) {
	n.logger.Warn(text)
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	if n.files.notices == nil {
		n.files.notices = map[string]notice{}
	}
	n.files.notices[subject] = notice{text, time.Now()}
}

// reportDropped reports damage that the start has left behind.
func (n *Node) reportDropped() {
	if damage := n.storage.Dropped(); damage != nil {
		n.notice("rewrite", fmt.Sprintf("node %s has replaced damaged files at its start, and lost nothing, since a snapshot covers "+
			"the damaged entries (%s); check its disk", n.cfg.Name, damage.Finding()))
	}
}

// followerForgot implements peers.Config.Forgot.
func (n *Node) followerForgot(server string, last, acknowledged uint64) {
	n.files.mu.Lock()
	isKnown := time.Since(n.files.notices[server].at) < time.Minute // Each rejected message shows it.
	if !isKnown {
		n.files.forgot++
	}
	n.files.mu.Unlock()
	if !isKnown {
		n.notice(server, fmt.Sprintf("node %s had acknowledged log entry %d, but its log ended at %d: its data directory was rolled back, "+
			"or its disk loses synced writes; it receives the entries again, but find the cause", storage.NodeName(server), acknowledged, last))
	}
}

// DamageNotices describes for the operator recent damage that is over, and files that are aside.
func (n *Node) DamageNotices() (texts []string) {
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	for _, path := range n.files.aside {
		texts = append(texts, fmt.Sprintf("node %s has set damaged files aside in %s; check its disk, and then remove them", n.cfg.Name, path))
	}
	for _, notice := range n.files.notices {
		if time.Since(notice.at) < noticeTime {
			texts = append(texts, notice.text)
		}
	}
	slices.Sort(texts)
	return texts
}

// filesProblem describes what is wrong with the files; empty if nothing is.
func (n *Node) filesProblem() string {
	damage, _ := n.storage.Damaged()
	id := n.storage.Identity()
	switch {
	case damage != nil:
		return fmt.Sprintf("its files are damaged (%s); do not restart it while it replaces them (runbook: damaged-files.md)", damage.Finding())
	case id.Doubt != nil:
		return n.doubtProblem(id.Doubt)
	case id.Repair.Replaces != "":
		obstacle := n.files.currentObstacle(errors.New("it waits for the other servers"))
		return fmt.Sprintf("it has set damaged files aside, and is not back in the cluster: %v", obstacle)
	}
	return ""
}

// currentObstacle returns the fallback if there is none.
func (r *filesReport) currentObstacle(fallback error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.obstacle, fallback)
}

func (n *Node) fileStats() FileStats {
	damage, findings := n.storage.Damaged()
	id := n.storage.Identity()
	n.files.mu.Lock()
	defer n.files.mu.Unlock()
	stats := FileStats{
		Damaged: damage != nil || id.Repair.Replaces != "", InDoubt: id.Doubt != nil, Findings: findings,
		SetAside: len(n.files.aside), Forgot: n.files.forgot,
	}
	if !n.files.scrubbed.IsZero() {
		stats.ScrubAge = time.Since(n.files.scrubbed)
	}
	return stats
}
