package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	musterv1 "muster/proto/muster/v1"
)

func TestExecBudget_SharesCommands(t *testing.T) {
	var b execBudget
	var accounts []*execAccount
	var shares []int
	for owner := "a"; b.checkRoom(owner) == nil; owner += "a" {
		before := len(accounts)
		for b.checkRoom(owner) == nil {
			accounts = append(accounts, b.open(owner))
		}
		shares = append(shares, len(accounts)-before)
	}
	require.Equal(t, []int{192, 48, 12, 3, 1}, shares)
	require.ErrorContains(t, b.checkRoom("b"), "its host runs 256 commands already")
	for _, a := range accounts {
		a.hold(1)
		a.close()
		a.hold(2) // a segment may still arrive
	}
	require.Zero(t, b.total)
	require.Empty(t, b.byOwner)
}

func TestExecBudget_CountsALaunchForTheOwnerOfItsJob(t *testing.T) {
	rank := &Rank{Order: &musterv1.SpawnOrder{Owner: "ann"}}
	require.Equal(t, "ann", (&Command{Rank: rank, Order: &musterv1.ExecSpawn{Caller: "rank 0 of w", Launch: "1"}}).owner())
	require.Equal(t, "bob", (&Command{Rank: rank, Order: &musterv1.ExecSpawn{Caller: "bob"}}).owner())
}

func TestExecBudget_SharesMemory(t *testing.T) {
	var b execBudget
	stall := func(owner string, streams int) (firstWindow int) {
		for i := range streams {
			a := b.open(owner)
			window, _ := a.limits()
			a.hold(window)
			if i == 0 {
				firstWindow = window
			}
		}
		return firstWindow
	}
	require.Equal(t, maxExecWindow, stall("ann", 32))
	require.GreaterOrEqual(t, stall("ann", 96), 128<<10, "beside 32 of her own that have stalled")
	require.Less(t, b.total.bytes, streamBudget/2)
	require.Equal(t, maxExecWindow, stall("bob", 96))
	require.Greater(t, stall("eve", 1), maxExecWindow/2)

	b = execBudget{}
	for i := range maxCommands {
		require.GreaterOrEqual(t, stall(fmt.Sprint(i), 1), minExecWindow)
	}
	require.Less(t, b.total.bytes, streamBudget+maxCommands*minExecWindow)
}

func TestSegmentCodec_TakesNoLargeBufferForASmallSegment(t *testing.T) {
	data, err := segmentCodec{}.Marshal(&musterv1.ExecSegment{Data: make([]byte, 48<<10)})
	require.NoError(t, err)
	require.Less(t, cap(data[0].ReadOnlyData()), 64<<10)
}

// execHeir is an execRecorder with frozen commands.
type execHeir struct {
	execRecorder
	state []byte
}

func (h execHeir) FrozenCommands() io.ReadCloser { return io.NopCloser(bytes.NewReader(h.state)) }

func (h execHeir) Exec(ctx context.Context, _ *Command) *musterv1.ExecExit {
	<-ctx.Done()
	return nil
}

// Agents of v1.2.0 write and read the state with one call of package json.
func TestFreezeCommands_KeepsTheFormatAndTheBudget(t *testing.T) {
	var want []frozenCommand
	for key := range byte(3) {
		order, err := proto.Marshal(&musterv1.ExecSpawn{Caller: "ann", Claim: &musterv1.ExecClaim{Key: []byte{key}}})
		require.NoError(t, err)
		want = append(want, frozenCommand{Order: order, Output: bytes.Repeat([]byte{key}, 1000), Acked: 7, Consumed: 9, Finished: true})
	}
	state, err := json.Marshal(want)
	require.NoError(t, err)
	for _, isHeir := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &sleeper{}
			handler := execHeir{execRecorder: execRecorder{newRecorder(&s.heard)}}
			cfg := handler.host()
			if isHeir {
				handler.state = state
			} else {
				cfg.Commands = state
			}
			cfg.Host = handler
			s.join(t, cfg)
			require.Equal(t, map[string]execUse{"ann": {commands: 3, bytes: 3000}}, s.host.budget.byOwner)

			again, thaw := s.FreezeCommands(nil)
			thaw()
			var got []frozenCommand
			require.NoError(t, json.Unmarshal(again, &got))
			require.ElementsMatch(t, want, got)
		})
	}
}
