package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	musterv1 "muster/proto/muster/v1"
)

// recorder is a HostHandler that records its calls. Tests end its ranks.
type recorder struct {
	heard *timeline
	port  error
	unfit uint64 // the order that this host cannot run
	slow  uint64 // the order whose program takes forever to start

	check   func(context.Context, *Rank) error
	fetch   func(context.Context, *Rank) error
	resumed []*musterv1.Order
	lost    uint64 // of those, the order whose program was never started

	mu        sync.Mutex
	ranks     map[uint64]*Rank
	forgotten []uint64
}

func newRecorder(heard *timeline) *recorder {
	return &recorder{heard: heard, ranks: map[uint64]*Rank{}}
}

func (r *recorder) Accept(rank *Rank) error {
	if rank.Order.GetExec() != nil && rank.Order.GetMasterPort() == 0 {
		r.heard.add("port")
		rank.Order.MasterPort = 29500
	}
	if rank.Number == r.unfit {
		return ErrUnfit
	}
	return r.port
}

func (r *recorder) Resume(rank *Rank) bool {
	if rank.Number == r.lost {
		return false
	}
	r.mu.Lock()
	r.ranks[rank.Number] = rank
	r.mu.Unlock()
	r.heard.add("resume %d", rank.Number)
	if rank.Number != r.slow {
		rank.Started()
	}
	return true
}

func (r *recorder) Forget(rank *Rank) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.forgotten = append(r.forgotten, rank.Number)
}

func (r *recorder) Spawn(rank *Rank) {
	r.mu.Lock()
	r.ranks[rank.Number] = rank
	r.mu.Unlock()
	r.heard.add("spawn %d port %d", rank.Number, rank.Order.GetMasterPort())
	if rank.Number != r.slow {
		rank.Started()
	}
}

func (r *recorder) StopRank(rank *Rank, timeout time.Duration, reason string) {
	r.heard.add("stop %d in %v: %s", rank.Number, timeout, reason)
}

func (r *recorder) SignalRank(rank *Rank, signal syscall.Signal) {
	r.heard.add("signal %d %v", rank.Number, signal)
}

func (r *recorder) WorldEnded(e *musterv1.WorldEnded) {
	r.heard.add("%s has ended: %v", e.GetWorld(), e.GetStatus())
}

func (r *recorder) exit(number uint64, code uint32) {
	r.mu.Lock()
	rank := r.ranks[number]
	r.mu.Unlock()
	rank.Exited(&musterv1.Exit{Code: code})
}

// host returns the configuration of a host that r runs.
func (r *recorder) host() MemberConfig {
	return MemberConfig{Key: "secret", Machine: "machine-a", Host: r, Offer: &musterv1.HostSpec{Slots: 8}, Resumed: r.resumed, Check: r.check, Fetch: r.fetch}
}

func theHost(incarnation uint64) *musterv1.ProcRef {
	return &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Incarnation: incarnation}
}

func rankOf(rank uint32) *musterv1.ProcRef {
	return &musterv1.ProcRef{World: "w", Role: musterv1.Role_ROLE_WORKER, Rank: rank, Incarnation: 600}
}

func spawn(number uint64, rank, port uint32) *musterv1.Order {
	return &musterv1.Order{Id: number, Proc: theHost(501), What: &musterv1.Order_Spawn{Spawn: &musterv1.SpawnOrder{
		Proc: rankOf(rank), Generation: 1, Exec: &musterv1.Exec{Program: "p"}, MasterPort: port, ProcTimeoutNs: int64(5 * time.Second), Pass: "pass",
	}}}
}

func stopRank(number, spawnedBy uint64) *musterv1.Order {
	return &musterv1.Order{Id: number, Proc: theHost(501), What: &musterv1.Order_StopRank{StopRank: &musterv1.StopRankOrder{
		Proc: rankOf(0), SpawnedBy: spawnedBy, Operation: 699, ProcTimeoutNs: int64(3 * time.Second), Reason: "enough",
	}}}
}

func (s *fakeSession) order(o *musterv1.Order) error {
	return s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Order{Order: o}})
}

// record adds a message of a host to the timeline.
func record(heard *timeline, message *musterv1.SessionRequest) {
	switch {
	case message.GetHello() != nil:
		text := fmt.Sprintf("hello highest=%d", message.GetHello().GetMembers()[0].GetHighestOrder())
		for _, r := range message.GetHello().GetRanks() {
			text += fmt.Sprintf(" [%d port=%d started=%v", r.GetOrder(), r.GetMasterPort(), r.GetStarted())
			if r.GetExit() != nil {
				text += fmt.Sprintf(" exit=%d", r.GetExit().GetCode())
			}
			text += "]"
		}
		heard.add("%s", text)
	case message.GetConfirm() != nil:
		text := fmt.Sprintf("confirm %d", message.GetConfirm().GetHighestOrder())
		for _, p := range message.GetConfirm().GetMasterPorts() {
			text += fmt.Sprintf(" %s=%d", p.GetWorld(), p.GetPort())
		}
		heard.add("%s", text)
	case message.GetProgress() != nil:
		text := "progress"
		for _, p := range message.GetProgress().GetRanks() {
			text += fmt.Sprintf(" [%d step=%d%s stalled=%v]", p.GetOrder(), p.GetStep(), p.GetPhase(), p.GetStall() != nil)
			if t := p.GetTimes(); t != nil {
				text += fmt.Sprintf(" saving=%d first=%d stepping=%d", t.SavingMs, t.FirstStep, t.SteppingMs)
			}
		}
		heard.add("%s", text)
	case message.GetStarted() != nil:
		heard.add("started %d", message.GetStarted().GetOrder())
	case message.GetExited() != nil:
		heard.add("exited %d: %d %d", message.GetExited().GetOrder(), message.GetExited().GetExit().GetCode(), message.GetExited().GetExit().GetSignal())
	}
}

// hosted runs a host with the given sessions, one after another. The last one also serves all
// further ones. A step runs after each second.
func hosted(t *testing.T, r *recorder, sessions []func(*fakeSession) error, steps ...func()) {
	synctest.Test(t, func(t *testing.T) {
		f := newFakes(t, "n1")
		n1 := f.nodes["n1"]
		n1.admit(501)
		f.lead("n1", 100, 2, "n1")
		next := 0
		n1.session = func(s *fakeSession) error {
			session := sessions[min(next, len(sessions)-1)]
			next++
			return session(s)
		}
		m, err := f.client(t, "n1").Join(t.Context(), r.host())
		require.NoError(t, err)
		for _, step := range steps {
			time.Sleep(time.Second)
			step()
		}
		time.Sleep(5 * time.Second)
		require.NoError(t, m.Leave(t.Context()))
	})
}

// orders returns a session that sends these orders after the hello.
func orders(heard *timeline, all ...*musterv1.Order) func(*fakeSession) error {
	return func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
			record(heard, message)
			if message.GetHello() != nil {
				for _, o := range all {
					if err := s.order(o); err != nil {
						return err
					}
				}
			}
			return nil
		})
	}
}

var errSessionEnds = errors.New("the session ends")

// An order that arrives twice, and again in the next session, starts one program. Each session
// reports its state until the exit is committed.
func TestHosting_StartedOnceReportedUntilCommitted(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	// The first session breaks after it has received the start, the second after the exit, and the
	// third after a hello with the exit. The fourth accepts the hello, so the exit is committed.
	breaking := func(breaks func(*musterv1.SessionRequest) bool) func(*fakeSession) error {
		return func(s *fakeSession) error {
			return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
				record(&heard, message)
				switch {
				case breaks(message):
					return errSessionEnds
				case message.GetHello() != nil:
					return errors.Join(s.order(spawn(700, 0, 7)), s.order(spawn(700, 0, 7)))
				}
				return nil
			})
		}
	}
	started := func(m *musterv1.SessionRequest) bool { return m.GetStarted() != nil }
	exited := func(m *musterv1.SessionRequest) bool { return m.GetExited() != nil }
	unwelcome := func(s *fakeSession) error {
		record(&heard, <-s.received)
		return errSessionEnds
	}
	acknowledged := func(m *musterv1.SessionRequest) bool { return m.GetReport().GetSeq() >= 2 }
	hosted(t, r, []func(*fakeSession) error{breaking(started), breaking(exited), unwelcome, breaking(acknowledged), orders(&heard)},
		func() {}, func() { r.exit(700, 9) })
	var events []string
	for _, one := range heard.all() {
		if !strings.HasPrefix(one, "confirm 700") { // a repeated order is confirmed again
			events = append(events, one)
		}
	}
	require.Equal(t, []string{
		"hello highest=0", "spawn 700 port 7", "started 700",
		"hello highest=700 [700 port=7 started=true]", "exited 700: 9 0",
		"hello highest=700 [700 port=7 started=true exit=9]",
		"hello highest=700 [700 port=7 started=true exit=9]",
		"hello highest=700",
	}, events)
	require.Contains(t, heard.all(), "confirm 700 w=7")
}

// A host that is started again goes on with the ranks that it accepted before: the cluster hears of
// them at once, and an order that comes again starts nothing.
func TestHosting_Resumes(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	r.resumed = []*musterv1.Order{spawn(700, 0, 7), spawn(710, 1, 7)}
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(710, 1, 7))}, func() { r.exit(700, 9) })
	all := heard.all()
	require.Equal(t, []string{
		"resume 700", "resume 710", "hello highest=710 [700 port=7 started=true] [710 port=7 started=true]",
	}, all[:3])
	require.Contains(t, all, "exited 700: 9 0")
	require.NotContains(t, all, "spawn 710 port 7")
	require.Equal(t, []uint64{700}, r.forgotten)
}

// An order that an earlier process accepted and did not start is started when the cluster still
// wants it, and after the earlier run of its rank has ended.
func TestHosting_ResumesWhatWasNotStarted(t *testing.T) {
	resume := func(answer ...*musterv1.Verdict) []string {
		var heard timeline
		r := newRecorder(&heard)
		r.resumed, r.lost = []*musterv1.Order{spawn(700, 0, 7), spawn(710, 0, 7)}, 710
		hosted(t, r, []func(*fakeSession) error{func(s *fakeSession) error {
			return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
				record(&heard, message)
				if message.GetHello() == nil || len(answer) == 0 {
					return nil
				}
				return s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Verdicts{Verdicts: &musterv1.Verdicts{Verdicts: answer}}})
			})
		}}, func() { heard.add("its program ends"); r.exit(700, 9) })
		return heard.all()
	}
	all := resume()
	require.Contains(t, all, "stop 700 in 5s: "+startedAgain)
	require.Less(t, index(all, "its program ends"), index(all, "spawn 710 port 7"))

	all = resume(&musterv1.Verdict{Proc: rankOf(0), Kind: musterv1.Verdict_KIND_SUPERSEDED, HeldOrder: 710})
	require.Contains(t, all, "exited 710: 0 15")
	require.NotContains(t, all, "spawn 710 port 7")
}

// One that is asked to end while it still waits is never started.
func TestHosting_StopBeforeItBegins(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 7), spawn(710, 0, 7), stopRank(720, 710))},
		func() { r.exit(700, 0) })
	all := heard.all()
	require.Contains(t, all, "exited 710: 0 15")
	require.NotContains(t, all, "spawn 710 port 7")
	require.Contains(t, all, "exited 700: 0 0")
	require.NotContains(t, all, "stop 710 in 3s: enough")
}

func TestHosting_StopRank(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	hosted(t, r, []func(*fakeSession) error{spawnThen(&heard, stopRank(720, 700), stopRank(730, 999))})
	require.Contains(t, heard.all(), "stop 700 in 3s: enough")
	require.Contains(t, strings.Join(heard.all(), "\n"), "confirm 730", "an order for an unknown run is accepted, too")
}

// The host of rank 0 chooses the master port and sends it with its confirmation. If it has no
// port, the rank fails and no program is started.
func TestHosting_Port(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 0))})
	require.Contains(t, heard.all(), "spawn 700 port 29500")
	require.Contains(t, heard.all(), "confirm 700 w=29500")

	heard = timeline{}
	r = newRecorder(&heard)
	r.port = errors.New("no port is free")
	hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 0))})
	require.Contains(t, heard.all(), "exited 700: 127 0")
	require.NotContains(t, heard.all(), "spawn 700 port 29500")
}

// If the check of a host fails, the cluster learns that the rank needs another host.
func TestHosting_Unfit(t *testing.T) {
	for _, failure := range []error{errors.New("no port is free"), fmt.Errorf("a GPU is lost: %w", ErrUnfit)} {
		r := newRecorder(&timeline{})
		r.port = failure
		var exits []*musterv1.Exit
		hosted(t, r, []func(*fakeSession) error{func(s *fakeSession) error {
			return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
				if message.GetExited() != nil {
					exits = append(exits, message.GetExited().GetExit())
				}
				if message.GetHello() != nil {
					return s.order(spawn(700, 0, 7))
				}
				return nil
			})
		}})
		require.Len(t, exits, 1)
		require.Equal(t, failure.Error(), exits[0].GetFailure())
		require.Equal(t, errors.Is(failure, ErrUnfit), exits[0].GetUnfit())
	}
}

// When a world has ended, the host ends what it still runs of it, and its handler is told once.
// Worlds of other names and generations go on.
func TestHosting_WorldEnded(t *testing.T) {
	var heard timeline
	r := newRecorder(&heard)
	other := spawn(710, 0, 7)
	other.GetSpawn().Proc.World = "other"
	var asked []string
	hosted(t, r, []func(*fakeSession) error{func(s *fakeSession) error {
		return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
			for _, w := range message.GetHello().GetMembers() {
				asked = append(asked, fmt.Sprint(w.GetWorlds()))
			}
			end := func(world string, generation uint64) error {
				return s.Send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_WorldEnded{WorldEnded: &musterv1.WorldEnded{
					World: world, Generation: generation, Status: musterv1.Status_STATUS_FAILED,
				}}})
			}
			switch {
			case message.GetHello() != nil:
				return errors.Join(s.order(spawn(700, 0, 7)), s.order(spawn(705, 0, 7)), s.order(spawn(706, 1, 7)), s.order(other))
			case message.GetReport().GetSeq() == 1:
				return errors.Join(end("w", 2), end("unknown", 1), end("w", 1), end("w", 1))
			case message.GetReport().GetSeq() == 2:
				return errSessionEnds
			}
			return nil
		})
	}})
	all := heard.all()
	require.Equal(t, []string{"stop 706 in 5s: its job has ended", "w has ended: STATUS_FAILED"}, all[len(all)-2:], "%v", all)
	require.NotContains(t, all, "spawn 705 port 7", "a run that waits is not started")
	require.Len(t, asked, 2)
	require.Equal(t, "[]", asked[0])
	require.Contains(t, asked[1], `world:"other"`)
	require.NotContains(t, asked[1], `world:"w"`)
}

func index(all []string, what string) int {
	for i, one := range all {
		if one == what {
			return i
		}
	}
	return -1
}

// Each early report would cost a log entry. Only the port of a world with other hosts is urgent.
func TestHosting_StartsShareAReport(t *testing.T) {
	for places, want := range map[uint32]time.Duration{1: maxStartsDelay, 2: 0} {
		var heard timeline
		r := newRecorder(&heard)
		r.slow = 700
		slow, waited := spawn(700, 0, 0), make(chan time.Duration, 1)
		slow.GetSpawn().Places = places
		hosted(t, r, []func(*fakeSession) error{func(s *fakeSession) error {
			began := time.Now()
			return s.serve(100, 2, func(message *musterv1.SessionRequest) error {
				if message.GetConfirm() != nil && len(waited) == 0 {
					waited <- time.Since(began)
				}
				if message.GetHello() == nil {
					return nil
				}
				err := s.order(slow)
				time.Sleep(time.Nanosecond) // the host has accepted it when the next order arrives
				return errors.Join(err, s.order(spawn(701, 1, 7)))
			})
		}}, func() { time.Sleep(time.Second) })
		require.InDelta(t, want, <-waited, float64(time.Millisecond), "%d places", places)
	}
}

func TestHosting_OnlyGoodNewsWaitsForStarts(t *testing.T) {
	for code, want := range []time.Duration{0: maxStartsDelay, 1: 0} {
		var heard timeline
		r := newRecorder(&heard)
		r.slow = 701
		hosted(t, r, []func(*fakeSession) error{orders(&heard, spawn(700, 0, 7), spawn(701, 1, 7))}, func() {
			began := time.Now()
			r.exit(700, uint32(code))
			require.NoError(t, r.ranks[700].host.member.FlushExits(context.Background()))
			require.Equal(t, want, time.Since(began), "exit code %d", code)
		})
	}
}
