package mail

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// office is a state, a Sender, and a relay that answers by the address.
type office struct {
	*Sender
	mu      sync.Mutex
	pool    *fsmtest.Pool
	answers map[string]error
	got     []string
}

func newOffice(t *testing.T) *office {
	o := &office{pool: fsmtest.NewPool(nil), answers: map[string]error{}}
	source := Source{
		Read: func(f func(*fsm.State)) { o.locked(func() { f(o.pool.State) }) },
		Confirm: func(_ context.Context, n *musterv1.Notified) error {
			o.locked(func() { o.pool.Do(&musterv1.Command{Body: &musterv1.Command_Notified{Notified: n}}) })
			return nil
		},
		Advise: func(m proto.Message) proto.Message { return m },
	}
	o.Sender = New(&Config{Domains: []string{"example.org"}, PerHour: 3}, source, hclog.NewNullLogger())
	o.deliver = func(_ context.Context, to string, _ message) (err error) {
		name, _, _ := strings.Cut(to, "@")
		o.locked(func() {
			if err = o.answers[name]; err == nil {
				o.got = append(o.got, name)
			}
		})
		return err
	}
	o.SetLeading(true)
	t.Cleanup(func() { o.SetLeading(false) })
	return o
}

func (o *office) locked(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}

// endJob lets a job of an owner end, with mail to some addresses.
func (o *office) endJob(owner string, to ...string) { o.stopJob(o.startJob(owner, to...)) }

func (o *office) startJob(owner string, to ...string) (name string) {
	o.locked(func() {
		name = fmt.Sprint("w", o.pool.State.Number())
		o.pool.Create("lab", owner, &musterv1.WorldSpec{
			World: name, Shape: &musterv1.Shape{Dims: []uint32{1}}, Exec: &musterv1.Exec{Program: "p"},
			Mail: &musterv1.Mail{To: to, Occasions: []musterv1.Mail_Occasion{musterv1.Mail_OCCASION_END}},
		})
	})
	return name
}

func (o *office) stopJob(name string) {
	var due []uint64
	o.locked(func() {
		o.pool.Stop(name)
		o.pool.Settle()
		due = o.pool.State.Unmailed()
	})
	o.Add(due)
	synctest.Wait()
}

// after lets some time pass, and returns the recipients of all messages so far.
func (o *office) after(d time.Duration) (got string) {
	time.Sleep(d)
	synctest.Wait()
	o.locked(func() { got = strings.Join(o.got, " ") })
	return got
}

func TestSender_BoundsTheRateOfEachOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.endJob("ann", "a", "b")
		o.endJob("ann", "c", "d")
		o.endJob("ann", "e")
		o.endJob("bob", "x")
		require.Equal(t, "a b c x", o.after(19*time.Minute))
		require.Equal(t, "a b c x d", o.after(2*time.Minute))
		require.Equal(t, "a b c x d e", o.after(time.Hour))
		require.Empty(t, o.pool.State.Unmailed())
	})
}

func TestSender_RetriesAFailureAndGivesUpARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.locked(func() { o.answers = map[string]error{"later": errors.New("451"), "never": errRefused} })
		o.endJob("ann", "a", "later")
		o.endJob("bob", "never", "b")
		o.endJob("bob", "c@elsewhere.test")
		require.Equal(t, "a b", o.after(time.Hour))
		require.Contains(t, o.Alarms()[0], "451")
		require.EqualValues(t, 2, o.pool.State.MailLoss().Events)

		o.SetLeading(false)
		o.locked(func() { clear(o.answers) })
		require.Equal(t, "a b", o.after(time.Hour))
		o.SetLeading(true)
		require.Equal(t, "a b later", o.after(time.Hour))
		require.Empty(t, o.Alarms())
		require.Empty(t, o.pool.State.Unmailed())
	})
}

func TestSender_ADeferredAddressDelaysNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.locked(func() { o.answers["full"] = errDeferred })
		o.endJob("ann", "full", "a", "a@example.org")
		o.endJob("ann", "b", "full")
		require.Equal(t, "a b", o.after(0))
		require.Equal(t, "a b", o.after(time.Hour))
		require.Len(t, o.Alarms(), 1)
		require.Contains(t, o.Alarms()[0], "mail to full@example.org has been delayed for 1h")

		o.SetLeading(false)
		clear(o.progress) // as on another server
		o.locked(func() { clear(o.answers) })
		o.SetLeading(true)
		require.Equal(t, "a b full full", o.after(time.Hour))
		require.Empty(t, o.Alarms())
		require.Empty(t, o.pool.State.Unmailed())
		require.Nil(t, o.pool.State.MailLoss())
	})
}

func TestSender_SlowDeferralsDelayOtherJobsByOneTry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const try = 6 * time.Second
		o := newOffice(t)
		o.SetLeading(false)
		deliver := o.deliver
		o.deliver = func(ctx context.Context, to string, m message) error {
			if !strings.HasPrefix(to, "full") {
				return deliver(ctx, to, m)
			}
			time.Sleep(try)
			return errDeferred
		}
		o.SetLeading(true)
		o.endJob("ann", "full1", "full2", "full3", "full4", "full5", "full6")
		o.endJob("ann", "a")
		require.Equal(t, "a", o.after(try), "during the first tries")
		o.after(time.Minute)
		o.endJob("bob", "b", "c")
		require.Equal(t, "a b c", o.after(try), "during the retries")
	})
}

func TestSender_RepeatsNoMessageIfTheLogFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.SetLeading(false)
		confirm, recovers := o.source.Confirm, time.Now().Add(time.Minute)
		o.source.Confirm = func(ctx context.Context, n *musterv1.Notified) error {
			if time.Now().Before(recovers) {
				return errors.New("no quorum")
			}
			return confirm(ctx, n)
		}
		o.SetLeading(true)
		o.endJob("ann", "a", "elsewhere@example.com", "b")
		require.Equal(t, "a b", o.after(time.Hour))
		require.Empty(t, o.pool.State.Unmailed())
		require.EqualValues(t, 1, o.pool.State.MailLoss().Events)
	})
}

func TestSender_FinishesAMailBeforeThatOfAnOlderJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		older := o.startJob("ann", "e")
		o.endJob("ann", "a", "b", "c", "d")
		o.stopJob(older)
		require.Equal(t, "a b c d e", o.after(5*time.Hour))
	})
}

func TestSender_GivesUpAMailThatMayHaveArrived(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOffice(t)
		o.locked(func() { o.answers["slow"] = errUnanswered })
		o.endJob("ann", "slow", "a")
		require.Equal(t, "a", o.after(time.Minute))
		require.EqualValues(t, 1, o.pool.State.MailLoss().Events)
	})
}

func TestDeliver_TellsAnUnansweredMailFromADeadRelay(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	go func() {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		defer conn.Close()
		smtp := textproto.NewConn(conn)
		for answer := "220 ready"; smtp.PrintfLine("%s", answer) == nil; answer = "250 ok" {
			if line, _ := smtp.ReadLine(); line == "DATA" {
				_ = smtp.PrintfLine("354 go on")
				_, _ = smtp.ReadDotBytes()
				return
			}
		}
	}()
	relay, err := ParseRelay("smtp+insecure://" + listener.Addr().String())
	require.NoError(t, err)
	cfg := Config{Relay: relay, From: "muster@example.org"}
	require.ErrorIs(t, cfg.deliver(t.Context(), "ann@example.org", message{id: "1", text: "a"}), errUnanswered)

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	err = cfg.deliver(ended, "ann@example.org", message{id: "1", text: "a"})
	require.Error(t, err)
	require.NotErrorIs(t, err, errUnanswered)
	require.NoError(t, listener.Close())
}

func TestParseRelay(t *testing.T) {
	for text, want := range map[string]string{
		"smtp://ann%40example.org@relay": "relay:587", "smtps://[::1]": "[::1]:465", "smtp+insecure://relay:2525/": "relay:2525",
	} {
		relay, err := ParseRelay(text)
		require.NoError(t, err)
		require.Equal(t, want, relay.Host)
	}
	for _, text := range []string{"relay:25", "http://relay", "smtp://", "smtp://a:hunter2@relay", "smtp+insecure://a@relay", "smtp://relay:0", "smtp://a:hunter2@[x"} {
		_, err := ParseRelay(text)
		require.Error(t, err, text)
		require.NotContains(t, err.Error(), "hunter2")
	}
}
