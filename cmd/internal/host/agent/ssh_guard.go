package agent

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/child/sshd"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/sys/peer"
)

// An SSH server asks its agent whether a socket or a process belongs to another person's job: see
// guard.go in package sshd. The answer comes from the process table and the programInfo of the
// keepers, and not from the state of this agent. So it also covers the commands of `muster exec`
// and the jobs of other agents on the machine, and a reload changes nothing.

const (
	// questionTimeout and maxQuestionBytes bound what a connection can cost.
	questionTimeout  = 10 * time.Second
	maxQuestionBytes = 1 << 10
	// guardPause is the wait after a failure to listen or to accept.
	guardPause = time.Second
)

// guardAddress is an abstract Unix socket, which has no file that a job could lose. It stays the
// same when the agent replaces itself, and other users learn it only once the agent listens.
func (a *Agent) guardAddress() string {
	sum := sha256.Sum256(fmt.Append(nil, a.cfg.State.Key(), "/guard/", os.Getpid()))
	return fmt.Sprintf("@muster-%x", sum[:12])
}

// serveGuard answers the SSH servers of this agent until ctx ends.
func (a *Agent) serveGuard(ctx context.Context) {
	if !a.cfg.AllowExec {
		return
	}
	for hasWarned := false; ctx.Err() == nil; hasWarned = true {
		err := acceptQuestions(ctx, a.machine, a.guardAddress())
		if ctx.Err() == nil && !hasWarned {
			a.log.Warn("forwards are refused until the agent can listen for its SSH servers", "error", err)
		}
		select {
		case <-ctx.Done():
		case <-time.After(guardPause):
		}
	}
}

// acceptQuestions serves one connection at a time for each keeper of this agent. Any user of the
// machine can connect, so it closes all other connections at once. A family is a keeper and the
// processes below it.
func acceptQuestions(ctx context.Context, m machine.Machine, address string) error {
	listener, err := m.ListenUnix(address)
	if err != nil {
		return err
	}
	defer listener.Close()
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	var busy sync.Map // by keeper
	for {
		conn, err := listener.AcceptUnix()
		if err != nil {
			return err
		}
		pid, user, _ := peer.Of(conn) // after an error, no family is found
		family, _ := keeper.FamilyOf(pid)
		if _, isBusy := busy.Load(family.Keeper); isBusy || !family.IsOwn {
			_ = conn.Close()
			continue
		}
		busy.Store(family.Keeper, true)
		go func() {
			defer conn.Close()
			answer, err := answerQuestion(conn, jobOf(family, user))
			busy.Delete(family.Keeper) // first, since the next question may follow at once
			if err == nil {
				_ = json.NewEncoder(conn).Encode(answer)
			}
		}()
	}
}

func answerQuestion(conn net.Conn, asker localJob) (sshd.Answer, error) {
	_ = conn.SetDeadline(time.Now().Add(questionTimeout))
	var q sshd.Question
	if err := json.NewDecoder(io.LimitReader(conn, maxQuestionBytes)).Decode(&q); err != nil {
		return sshd.Answer{}, err
	}
	return asker.answer(q.WithRealUser()), nil // a server in a container cannot see the host's user ids
}

// localJob is the job of some process on this machine. Unknown fields of its programInfo are empty.
type localJob struct {
	programInfo
	user uint32 // the account of the process
}

func jobOf(family keeper.Family, user uint32) localJob {
	job := localJob{user: user}
	_ = json.Unmarshal([]byte(family.Claim()), &job.programInfo)
	return job
}

func (j localJob) isSameJob(other localJob) bool {
	return j.World != "" && j.World == other.World && j.Cluster == other.Cluster
}

// isForeign reports whether another job is of another person. The first case that applies decides.
func (j localJob) isForeign(other localJob) bool {
	ownersKnown := j.Owner != "" && other.Owner != ""
	switch {
	case ownersKnown && j.Owner != other.Owner:
		return true
	case ownersKnown && j.Cluster == other.Cluster, j.isSameJob(other):
		return false
	default: // an older release has left an owner unknown, or the clusters differ
		return j.user != other.user
	}
}

// answer reports whether the socket in q, or else its process, belongs to another person's job.
func (j localJob) answer(q sshd.Question) sshd.Answer {
	if q.Socket == 0 {
		family, inJob := keeper.FamilyOf(q.Process)
		return sshd.Answer{Foreign: inJob && j.isForeign(jobOf(family, q.User))}
	}
	families := keeper.Families()
	for _, family := range families {
		if !j.isForeign(jobOf(family, q.User)) {
			continue
		}
		// Without CAP_SYS_PTRACE, an agent cannot see the files of another account. It then assumes that
		// the job owns every socket of that account. Root is exempt, since it runs system services.
		sockets, hiddenUsers := family.Sockets()
		likelyOwnsSocket := q.User != j.user && q.User != 0 && slices.Contains(hiddenUsers, q.User)
		if sockets[q.Socket] || likelyOwnsSocket {
			return sshd.Answer{Foreign: true, OwnPorts: j.ports(families)}
		}
	}
	return sshd.Answer{}
}

// ports returns the sorted ports on which the ranks and commands of this job listen.
func (j localJob) ports(families []keeper.Family) (ports []uint16) {
	listeners, _ := sshd.Listeners() // without them, the refusal names no port
	for _, family := range families {
		if !j.isSameJob(jobOf(family, j.user)) {
			continue
		}
		sockets, _ := family.Sockets()
		for _, listener := range listeners {
			if sockets[listener.Inode] {
				ports = append(ports, listener.Local.Port())
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}
