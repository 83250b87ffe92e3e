package client

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"muster/transport/loginsocket"
	"muster/transport/rpcstatus"
)

// loginAgent hands out numbered tokens of five minutes.
type loginAgent struct {
	mu       sync.Mutex
	greeting loginsocket.Greeting
	err      error
	refusal  string
	tokens   int
	issued   time.Time // of the last token
}

func (a *loginAgent) call(_ context.Context, wantsToken func(loginsocket.Greeting) bool) (loginsocket.Answer, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err != nil || !wantsToken(a.greeting) {
		return loginsocket.Answer{}, a.err
	}
	if a.refusal != "" {
		return loginsocket.Answer{Error: a.refusal}, nil
	}
	if time.Since(a.issued) >= loginsocket.AnswerValid {
		a.tokens++
		a.issued = time.Now()
	}
	return loginsocket.Answer{Token: fmt.Sprint(a.tokens), Seconds: 300}, nil
}

func (a *loginAgent) change(f func(*loginAgent)) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f(a)
}

func TestUnixLogin_KeepsItsTokenUntilItExpires(t *testing.T) {
	home := loginsocket.Greeting{Servers: []string{"a:1"}, Fingerprint: "f"}
	for name, tt := range map[string]struct {
		fault   func(*loginAgent)
		isFinal bool
	}{
		"the agent is down": {func(a *loginAgent) { a.err = syscall.ECONNREFUSED }, false},
		"another cluster":   {func(a *loginAgent) { a.greeting = loginsocket.Greeting{Servers: []string{"b:1"}, Fingerprint: "g"} }, false},
		"logins are off":    {func(a *loginAgent) { a.err = loginsocket.ErrOff }, true},
		"she has left":      {func(a *loginAgent) { a.refusal = "not in the group" }, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				agent := &loginAgent{greeting: home}
				login := &unixLogin{call: agent.call}
				require.NoError(t, login.greet())
				go login.keepFresh(t.Context())
				requireToken := func(want string) {
					t.Helper()
					token, err := login.get(t.Context())
					require.NoError(t, err)
					require.Equal(t, want, token)
				}
				time.Sleep(time.Hour)
				requireToken("1") // nobody is logged in before the first call
				time.Sleep(150 * time.Second)
				agent.change(tt.fault)
				time.Sleep(4 * time.Minute)
				requireToken("3")

				time.Sleep(time.Minute)
				_, err := login.get(t.Context())
				require.Equal(t, tt.isFinal, Denied(err), err)
				require.Equal(t, !tt.isFinal, rpcstatus.Transient(err), err)
				require.False(t, OutcomeUnknown(err))

				agent.change(func(a *loginAgent) { a.greeting, a.err, a.refusal = home, nil, "" })
				requireToken("4")
				login.doubt()
				requireToken("5") // although the agent repeats "4" at first
			})
		})
	}
}

func TestUnixLogin_AwaitsTheAgentOnceAServerHasRefusedTheToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := &loginAgent{}
		login := &unixLogin{call: agent.call}
		_, err := login.get(t.Context())
		require.NoError(t, err)

		agent.change(func(a *loginAgent) { a.err = syscall.ECONNREFUSED })
		login.doubt()
		_, err = login.get(t.Context())
		require.True(t, rpcstatus.Transient(err), err)

		agent.change(func(a *loginAgent) { a.err = nil })
		token, err := login.get(t.Context())
		require.NoError(t, err)
		require.Equal(t, "2", token)
	})
}

func TestUnixLogin_FollowsARotation(t *testing.T) {
	agent := &loginAgent{greeting: loginsocket.Greeting{Servers: []string{"a:1"}, Fingerprint: "old"}}
	i := &identity{unix: &unixLogin{call: agent.call}}
	require.NoError(t, i.unix.greet())
	i.tls.Pin = "old"
	require.False(t, i.afterRejection(t.Context(), i.handshake()))
	agent.greeting.Fingerprint = "new"
	require.True(t, i.afterRejection(t.Context(), i.handshake()))
	require.Equal(t, "new", i.handshake().Pin)
}

func TestUnixLogin_WaitsForAnAgentThatRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := &loginAgent{err: syscall.ECONNREFUSED}
		login := &unixLogin{call: agent.call}
		require.ErrorContains(t, login.greet(), "systemctl status muster-host")
		time.AfterFunc(3*time.Second, func() { agent.change(func(a *loginAgent) { a.err = nil }) })
		require.NoError(t, login.greet())
	})
}
