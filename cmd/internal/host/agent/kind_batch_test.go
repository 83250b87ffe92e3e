package agent

import (
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/child/batchnode"
	"muster/cmd/internal/child/keeper"
	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
)

func TestBatchNode_HangsOnlyOnDuty(t *testing.T) {
	f := newFollowed(t, &musterv1.Exec{Steps: true})
	stallsIn := func(shift string, silence time.Duration) bool {
		require.NoError(t, os.WriteFile(dutyFileOf(f.progress.path), []byte(shift), 0o600))
		f.followDuty(f.now)
		f.pass(silence)
		return f.isStalled()
	}
	f.write("4\n")
	require.True(t, stallsIn("", time.Hour), "a node that says nothing")
	require.False(t, stallsIn("2", time.Hour))
	require.False(t, stallsIn("3", 50*time.Second))
	require.False(t, stallsIn("5", 50*time.Second), "each shift has the whole limit")
	require.True(t, stallsIn("5", 10*time.Second))
}

// toldProgram records the orders to its keeper.
type toldProgram struct {
	machine.Program
	orders []any
}

func (p *toldProgram) Tell(notice []byte)      { p.orders = append(p.orders, notice) }
func (p *toldProgram) Signal(s syscall.Signal) { p.orders = append(p.orders, s) }

func TestBatchNode_IsWarnedWithoutItsInbox(t *testing.T) {
	f := newFollowed(t, &musterv1.Exec{Steps: true})
	program := &toldProgram{}
	f.program, f.log = program, hclog.NewNullLogger()
	require.NoError(t, os.Mkdir(inboxOf(f.progress.path), 0o700))
	f.kind().warn(f.run, syscall.SIGUSR1)
	notice := batchnode.Notice{Signal: syscall.SIGUSR1, Warns: true}
	require.Equal(t, []any{notice.Line(), batchnode.Doorbell}, program.orders)
}

func TestBatchNode_OfAnOlderReleaseCancelsItsJob(t *testing.T) {
	require.True(t, batchKind{}.exit(keeper.Status{Code: 1, Error: "its script has cancelled it"}).Cancelled)
	require.False(t, batchKind{}.exit(keeper.Status{Code: 1, Error: "task 0 of step 0 exited with code 1"}).Cancelled)
}
