package raftnode_test

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
)

// journal is a state machine that keeps the text of every command. The outcome of a command is its
// text and position.
type journal struct {
	lines   []string // append only
	sum     [32]byte // of all lines
	entries []int    // number of commands in each entry, without TermStarts
	starts  int      // number of TermStarts

	decoded func()      // called by Decode
	refuses func() bool // whether Decode fails; may be nil
	unknown string      // a text that this version does not know; empty: it knows all
	corrupt string      // what faulty memory adds to the state
}

var errUnknownCommand = errors.New("unknown command")

func (j *journal) Apply(_, term uint64, e *musterv1.Entry) ([]*musterv1.Outcome, bool, error) {
	if e.GetCommands()[0].GetTermStart() != nil {
		j.starts++
		return []*musterv1.Outcome{{}}, false, nil
	}
	for _, c := range e.GetCommands() {
		if c.GetRestoreAbort() == nil && c.GetJoin() == nil || j.unknown != "" && textOf(c) == j.unknown {
			return nil, false, errUnknownCommand
		}
	}
	if e.GetRaftTerm() != term {
		return nil, true, nil
	}
	var outcomes []*musterv1.Outcome
	for _, c := range e.GetCommands() {
		j.keep(textOf(c))
		outcomes = append(outcomes, &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{
			Refusal: &musterv1.Refusal{Message: textOf(c), Number: uint64(len(j.lines))},
		}})
	}
	j.entries = append(j.entries, len(e.GetCommands()))
	return outcomes, false, nil
}

// keep appends a line. The digest grows with each, since one of everything would cost a long
// journal more than all else in these tests.
func (j *journal) keep(line string) {
	j.lines = append(j.lines, line)
	j.sum = sha256.Sum256(append(j.sum[:], line...))
}

func (j *journal) Digest() [32]byte { return sha256.Sum256(append(j.sum[:], j.corrupt...)) }

func (j *journal) Freeze() (raftnode.Frozen, error) {
	return frozen(j.lines[:len(j.lines):len(j.lines)]), nil
}

func (j *journal) Decode(r io.Reader) (func(), error) {
	var lines []string
	if err := json.NewDecoder(r).Decode(&lines); err != nil {
		return nil, err
	}
	if j.refuses != nil && j.refuses() {
		return nil, errUnknownCommand
	}
	if j.decoded != nil {
		j.decoded()
	}
	return func() {
		j.lines, j.entries, j.starts, j.sum = nil, nil, 0, [32]byte{}
		for _, l := range lines {
			j.keep(l)
		}
	}, nil
}

type frozen []string

func (f frozen) WriteTo(w io.Writer) (int64, error) {
	b, err := json.Marshal([]string(f))
	if err != nil {
		return 0, err
	}
	n, err := w.Write(b)
	return int64(n), err
}

// line returns a command with a text.
func line(text string) *musterv1.Command {
	return &musterv1.Command{Body: &musterv1.Command_RestoreAbort{RestoreAbort: &musterv1.RestoreAbort{RestoreId: []byte(text)}}}
}

func textOf(c *musterv1.Command) string { return string(c.GetRestoreAbort().GetRestoreId()) }

func encode(t *testing.T, e *musterv1.Entry) []byte {
	t.Helper()
	b, err := proto.Marshal(e)
	require.NoError(t, err)
	return b
}

func digest(m raftnode.StateMachine) string {
	j := m.(*journal)
	return fmt.Sprintf("%d lines %x", len(j.lines), j.sum[:4])
}

func newJournal(string) raftnode.StateMachine { return &journal{} }

// lines returns the lines in a member's journal.
func lines(m *member) (l []string) {
	m.Node.Read(func() { l = append(l, m.Machine.(*journal).lines...) })
	return l
}

// inCluster runs f with a cluster of journals in virtual time.
func inCluster(t *testing.T, cfg clusterConfig, f func(t *testing.T, c *cluster)) {
	t.Helper()
	if cfg.Machine == nil {
		cfg.Machine = newJournal
	}
	cfg.Digest = digest
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, cfg)
		defer c.Close()
		f(t, c)
	})
}

// write proposes a line on the leader and requires its outcome. Nodes with files run in real time,
// where a machine that stalls causes an election.
func write(t *testing.T, c *cluster, text string) {
	t.Helper()
	propose := func() (*musterv1.Outcome, error) { return c.Leader().term.Load().Propose(t.Context(), line(text)) }
	o, err := propose()
	if c.cfg.Storage != nil && errors.Is(err, raftnode.ErrNotLeader) {
		t.Log("write:", err)
		o, err = propose()
	}
	require.NoError(t, err)
	require.Equal(t, text, o.GetRefusal().GetMessage())
}

// killUncommitted kills all nodes, so that only the leader's log has the line "uncommitted".
func killUncommitted(t *testing.T, c *cluster, leader *member) {
	t.Helper()
	term, last := leader.Term(), leader.Node.Status().LastIndex
	for _, m := range c.Running() {
		if m != leader {
			c.Kill(m.Name)
		}
	}
	outcome := term.Submit(t.Context(), line("uncommitted"))
	c.Eventually("the entry", func() bool { return leader.Node.Status().LastIndex > last })
	c.Kill(leader.Name)
	_, err := outcome()
	require.ErrorIs(t, err, raftnode.ErrOutcomeUnknown)
}

// never fails the test if a condition becomes true within d.
func never(t *testing.T, d time.Duration, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(d); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if holds() {
			t.Fatal(what)
		}
	}
}

// settle waits until the cluster has finished its start.
func settle() { time.Sleep(5 * time.Second) }

// settled writes the line "before", settles, and returns the leader and its followers.
func settled(t *testing.T, c *cluster) (leader *member, others []*member) {
	t.Helper()
	write(t, c, "before")
	settle()
	return followers(c)
}

func leads(m *member) bool {
	return m.Node != nil && m.Node.Status().Role == raftnode.RoleLeader
}

// followers returns the leader and all other running members.
func followers(c *cluster) (leader *member, others []*member) {
	leader = c.Leader()
	for _, m := range c.Running() {
		if m != leader {
			others = append(others, m)
		}
	}
	return leader, others
}

// killAll kills all members.
func killAll(c *cluster) {
	for _, m := range c.Members {
		c.Kill(m.Name)
	}
}

// restartAll starts all members, none of which may run.
func restartAll(c *cluster) {
	for _, m := range c.Members {
		c.Restart(m.Name)
	}
}
