package logins

import (
	"context"
	"encoding/json"
	"io"
	"net"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/loginsocket"
	"muster/transport/rpcstatus"
)

// The lookups of the ids from firstSlow on take slowLookup, and find nobody.
const (
	ann, bob, firstSlow = 1001, 1002, 5000
	slowLookup          = 8 * time.Second
)

type fixture struct {
	*callers
	t       *testing.T
	vouches atomic.Int32
	refusal error
}

func inBubble(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t}
		f.callers = &callers{
			accounts: machine.Accounts{LookUp: func(_ context.Context, id string) (*machine.User, error) {
				if uid, _ := strconv.Atoi(id); uid >= firstSlow {
					time.Sleep(slowLookup)
					return nil, machine.ErrNoAnswer
				}
				return &machine.User{Name: id}, nil
			}},
			vouch: func(_ context.Context, u *machine.User) (*musterv1.VouchResponse, error) {
				f.vouches.Add(1)
				return &musterv1.VouchResponse{Token: "of " + u.Name, LifetimeNs: int64(time.Minute)}, f.refusal
			},
			greeting: func() *loginsocket.Greeting { return &loginsocket.Greeting{} },
		}
		test(t, f)
		time.Sleep(time.Minute)
		f.mu.Lock()
		defer f.mu.Unlock()
		require.Empty(t, f.byID)
		require.Zero(t, f.strangers)
	})
}

// ask sends a request as uid. ok is false if the connection was dropped.
func (f *fixture) ask(uid uint32, request string) (answer loginsocket.Answer, ok bool) {
	own, agents := net.Pipe()
	defer own.Close()
	f.start(f.t.Context(), agents, uid)
	messages := json.NewDecoder(own)
	_ = messages.Decode(new(loginsocket.Greeting)) // if this fails, so does the answer
	_, _ = io.WriteString(own, request)
	err := messages.Decode(&answer)
	return answer, err == nil
}

func TestCallers_TheRequestNamesNobody(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		answer, _ := f.ask(ann, `{"uid": 1002, "user": "bob"}`+"\n")
		require.Equal(t, "of 1001", answer.Token)
	})
}

func TestCallers_ShareARecentAnswer(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.ask(ann, "{}\n")
		time.Sleep(answerValid / 2)
		answer, _ := f.ask(ann, "{}\n")
		require.InDelta(t, 59.5, answer.Seconds, 0.01)
		require.EqualValues(t, 1, f.vouches.Load())
		time.Sleep(answerValid / 2)
		f.ask(ann, "{}\n")
		require.EqualValues(t, 2, f.vouches.Load())
	})
}

func TestCallers_RepeatNoRefusalToALaterRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		began := time.Now()
		f.refusal = rpcstatus.New(musterv1.Reason_REASON_NOT_ALLOWED, "revoked")
		f.ask(ann, "{}\n")
		f.refusal = nil
		time.Sleep(answerValid / 2)
		answer, _ := f.ask(ann, "{}\n")
		require.Equal(t, "of 1001", answer.Token)
		require.Equal(t, answerValid, time.Since(began), "the leader is asked no more often")
	})
}

func TestCallers_FloodsAndSlowLookupsDelayNobodyElse(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		f.ask(ann, "{}\n")
		var dropped atomic.Int32
		call := func(uid uint32, request string) {
			if _, ok := f.ask(uid, request); !ok {
				dropped.Add(1)
			}
		}
		time.Sleep(2 * answerValid)
		for range 2 * maxConnections {
			go call(bob, "never ends")
		}
		synctest.Wait()
		require.EqualValues(t, maxConnections, dropped.Swap(0))
		for i := range uint32(2 * maxStrangers) {
			go call(firstSlow+i, "{}\n")
		}
		synctest.Wait()
		require.EqualValues(t, maxStrangers+1, dropped.Load(), "bob is a stranger too")

		began := time.Now()
		answer, _ := f.ask(ann, "{}\n")
		require.Equal(t, "of 1001", answer.Token)
		require.Zero(t, time.Since(began))
	})
}

func TestCallers_TellOutagesFromRefusals(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fixture) {
		for reason, isOutage := range map[musterv1.Reason]bool{
			musterv1.Reason_REASON_NO_LEADER: true, musterv1.Reason_REASON_UNKNOWN_CALLER: true, musterv1.Reason_REASON_NOT_ALLOWED: false,
		} {
			f.refusal = rpcstatus.New(reason, "because")
			answer, _ := f.ask(ann, "{}\n")
			require.Equal(t, isOutage, answer.Retry, reason)
			require.Contains(t, answer.Error, "because")
			require.Empty(t, answer.Token)
			time.Sleep(answerValid)
		}
		answer, _ := f.ask(firstSlow, "{}\n")
		require.True(t, answer.Retry)
	})
}
