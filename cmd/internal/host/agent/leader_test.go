package agent

import (
	"context"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"muster/cmd/internal/host/logs"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/host/statedir"
	musterv1 "muster/proto/muster/v1"
	"muster/proto/muster/v1/musterv1grpc"
	"muster/transport/client"
	"muster/transport/version"
)

// leader is a cluster with one host: an agent of this process. It commits whatever the host says.
type leader struct {
	musterv1grpc.UnimplementedSystemServiceServer
	musterv1grpc.UnimplementedMemberServiceServer
	musterv1grpc.UnimplementedClusterServiceServer
	address string
	orders  []*musterv1.Order

	mu       sync.Mutex
	send     func(*musterv1.SessionResponse) // to the present session
	exits    int
	progress []received
}

// received is a report of progress, and when it came.
type received struct {
	at    time.Time
	ranks []*musterv1.RankProgress
}

const reportInterval = 100 * time.Millisecond

var theHost = &musterv1.ProcRef{Role: musterv1.Role_ROLE_HOST, Incarnation: 1}

// startAgent starts an agent, and on it a shell script for each rank of world w. The order numbers
// are the ranks plus 1. stop ends the agent.
func startAgent(t testing.TB, state *statedir.Dir, hang *musterv1.HangPolicy, scripts ...string) (l *leader, agent *Agent) {
	var orders []*musterv1.Order
	for i, script := range scripts {
		orders = append(orders, &musterv1.Order{Id: uint64(i + 1), Proc: theHost, What: &musterv1.Order_Spawn{Spawn: &musterv1.SpawnOrder{
			Proc: &musterv1.ProcRef{World: "w", Rank: uint32(i)}, Generation: 1, Exec: &musterv1.Exec{Program: "sh", Args: []string{"-c", script}},
			WorldSize: uint32(len(scripts)), MasterPort: 1, Hang: hang,
		}}})
	}
	return startAgentWith(t, orders, func(cfg *Config) { cfg.State = state })
}

// startAgentWith starts an agent that gets some orders. configure must at least set its State.
func startAgentWith(t testing.TB, orders []*musterv1.Order, configure func(*Config)) (l *leader, agent *Agent) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l = &leader{address: listener.Addr().String(), orders: orders}
	server := grpc.NewServer()
	musterv1grpc.RegisterSystemServiceServer(server, l)
	musterv1grpc.RegisterMemberServiceServer(server, l)
	musterv1grpc.RegisterClusterServiceServer(server, l)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	c, err := client.New(client.Config{Servers: []string{l.address}, Insecure: true})
	require.NoError(t, err)
	ports, err := machine.ParsePorts("1")
	require.NoError(t, err)
	cfg := Config{
		Client: c, Name: "a", Offer: &musterv1.HostSpec{Slots: 64}, Ports: ports, Output: logs.Store{Dir: t.TempDir()},
		Keep: time.Minute, Logger: hclog.NewNullLogger(),
	}
	configure(&cfg)
	agent, err = New(cfg)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	hurry, ended := make(chan struct{}), make(chan error)
	close(hurry)
	go func() { ended <- agent.Run(ctx, hurry) }()
	t.Cleanup(func() {
		stop()
		require.NoError(t, <-ended)
		require.NoError(t, c.Close())
	})
	return l, agent
}

func (l *leader) FindLeader(context.Context, *musterv1.FindLeaderRequest) (*musterv1.FindLeaderResponse, error) {
	hint := &musterv1.LeaderHint{Node: "n1", Address: l.address, Epoch: 1, RaftTerm: 1}
	return &musterv1.FindLeaderResponse{Leader: hint, MachineVersion: version.Current}, nil
}

func (l *leader) Join(context.Context, *musterv1.JoinRequest) (*musterv1.JoinResponse, error) {
	return &musterv1.JoinResponse{
		Proc:     theHost,
		Timeouts: &musterv1.Timeouts{LeaseNs: int64(time.Minute), ReportIntervalNs: int64(reportInterval)}, Epoch: 1,
	}, nil
}

func (l *leader) Leave(context.Context, *musterv1.LeaveRequest) (*musterv1.LeaveResponse, error) {
	return &musterv1.LeaveResponse{Removed: true}, nil
}

func (l *leader) Session(s musterv1grpc.MemberService_SessionServer) error {
	var sending sync.Mutex
	send := func(m *musterv1.SessionResponse) {
		sending.Lock()
		defer sending.Unlock()
		_ = s.Send(m)
	}
	l.mu.Lock()
	l.send = send
	l.mu.Unlock()
	go func() {
		for s.Context().Err() == nil {
			send(&musterv1.SessionResponse{})
			time.Sleep(100 * time.Millisecond)
		}
	}()
	for answers := uint64(0); ; {
		m, err := s.Recv()
		if err != nil {
			return nil
		}
		switch {
		case m.GetHello() != nil:
			welcome := &musterv1.Welcome{Epoch: 1, RaftTerm: 1, MachineVersion: version.Current}
			send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Welcome{Welcome: welcome}})
			for _, o := range l.orders {
				send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Order{Order: o}})
				if o.GetSpawn().GetExec().GetImage() != nil {
					release := &musterv1.Notices{Host: theHost, Released: []uint64{o.Id}}
					send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_Notices{Notices: release}})
				}
			}
			continue
		case m.GetReport() != nil:
			send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_AckedSeq{AckedSeq: m.GetReport().GetSeq()}})
			continue
		}
		l.mu.Lock()
		if m.GetExited() != nil {
			l.exits++
		}
		if m.GetProgress() != nil {
			l.progress = append(l.progress, received{time.Now(), m.GetProgress().GetRanks()})
		}
		l.mu.Unlock()
		answers++
		send(&musterv1.SessionResponse{Body: &musterv1.SessionResponse_AppliedAnswers{AppliedAnswers: answers}})
	}
}

// reports returns all reports so far.
func (l *leader) reports() []received {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.progress[:len(l.progress):len(l.progress)]
}

// await waits for the first report after others about a rank that fits.
func (l *leader) await(t testing.TB, after int, fits func(*musterv1.RankProgress) bool) (at time.Time, rank *musterv1.RankProgress, number int) {
	t.Helper()
	require.Eventually(t, func() bool {
		for i, r := range l.reports() {
			for _, one := range r.ranks {
				if i >= after && rank == nil && fits(one) {
					at, rank, number = r.at, one, i
				}
			}
		}
		return rank != nil
	}, patience, 5*time.Millisecond)
	return at, rank, number
}
