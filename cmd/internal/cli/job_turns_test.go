package cli

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"muster/cmd/internal/cli/base"
	"muster/cmd/testing/need"
)

// A command makes several calls, and a task may get its world before any of them. The result must
// be the one for a task that waits, or the one for a task that runs.
func TestCommands_ATaskGetsItsWorldBetweenTwoCalls(t *testing.T) {
	need.RealTime(t) // a host has one second to confirm a signal
	t.Parallel()
	p := newKindsPool(t, false)
	rows := slices.DeleteFunc(slices.Clone(commandRows), func(row commandRow) bool {
		runs := row.needs == sharedJob || row.needs == requeuedJob
		return !runs || !strings.Contains(row.line, "$arg") || row.cellOf("waiting").code == goesOn
	})
	for _, group := range []string{"job", "world"} {
		rows = append(rows,
			commandRow{group + " wait $arg --for live", ownJob, []cell{{parts, 0, `^Job $name is Live`}}},
			commandRow{group + " delete $arg", ownJob, []cell{{"task", 1, `stop it`}, awaitsTurn}})
	}
	for _, row := range rows {
		const mostCalls = 8 // a wait never stops calling
		for call, isReached := 1, true; isReached && call <= mostCalls; call++ {
			job := p.submit(t, jobKind{submit: "--array 0-1%1 -- sleep"}.suiting(row))
			task := job + "-1"
			fill := strings.NewReplacer("$job", job, "$arg", task, "$name", task, "$world", task).Replace
			var printed string
			printed, isReached = p.runInterrupted(t, fill(row.line), call, func() {
				p.end(t, job+"-0")
				p.awaitLive(t, task)
			})
			either := regexp.MustCompile(fill("(?s)" + row.cellOf("waiting").pattern + "|" + row.cellOf("task").pattern))
			assert.Regexp(t, either, printed, "muster %s, with the turn before call %d", row.line, call)
			p.end(t, job)
		}
	}
}

func TestWait_ATaskLosesItsWorldBetweenTwoCalls(t *testing.T) {
	need.RealTime(t) // the host has a lease
	t.Parallel()
	p := newKindsPool(t, false)
	for _, command := range []string{"job wait --for ended", "world wait --for ended", "job wait --for live", "wait"} {
		for call, isReached := 1, true; isReached; call++ {
			task := p.submit(t, jobKind{submit: "--array 0-1 -- sleep"}) + "-1"
			p.end(t, task)
			var printed string
			printed, isReached = p.runInterrupted(t, command+" "+task, call, func() { p.must(t, "world delete "+task) })
			assert.Contains(t, printed, " is Stopped", "muster %s, with the loss before call %d", command, call)
		}
	}
}

// runInterrupted runs a command through a proxy, which holds one of its calls until change has
// returned. It returns the output with the error, and whether the command has made so many calls.
func (p *kindsPool) runInterrupted(t *testing.T, line string, call int, change func()) (_ string, isReached bool) {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols}
	defer transport.CloseIdleConnections()
	forward := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: p.server})
	forward.Transport, forward.ErrorLog = transport, log.New(io.Discard, "", 0)
	forward.ModifyResponse = func(r *http.Response) error {
		if r.Header.Get("Grpc-Status") != "" { // The proxy cannot pass a refusal as headers alone.
			r.Trailer, r.Header = r.Header, http.Header{"Content-Type": r.Header["Content-Type"]}
			r.Trailer.Del("Content-Type")
		}
		return nil
	}

	var calls atomic.Int64
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/FindLeader") && calls.Add(1) == int64(call) {
			change()
		}
		forward.ServeHTTP(w, r)
	}))
	proxy.Config.Protocols = &protocols
	proxy.Start()
	defer proxy.Close()

	c := &base.Globals{Args: p.args(line)}
	c.Access.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", proxy.Listener.Addr().String())
	}
	var printed lockedBuffer
	root := newRoot(c)
	root.SetArgs(c.Args)
	root.SetOut(&printed)
	root.SetErr(&printed)
	ctx, cancel := context.WithTimeout(t.Context(), scriptTimeout)
	defer cancel()
	if err := root.ExecuteContext(ctx); err != nil {
		fmt.Fprintln(&printed, err)
	}
	return printed.String(), calls.Load() >= int64(call)
}
