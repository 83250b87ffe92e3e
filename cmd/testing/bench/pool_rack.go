package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"muster/cmd/internal/bench/load"
	"muster/cmd/internal/bench/local"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// Simulated hosts run in processes of their own, because a client keeps a connection to
// each server and one process may not open enough files for all.

const (
	// rackCommand is the first argument of such a process.
	rackCommand = "rack"
	// rackClients is the number of clients in one of them.
	rackClients = 4096
	// joiningClients bounds the clients that join at the same time. More would wait so long for their
	// handshakes that they poll all servers.
	joiningClients = 8
	// joiningHosts bounds the hosts that do so.
	joiningHosts = 512
	// rackPoll is the time between two checks of the hosts, and so the precision of the results.
	rackPoll = 50 * time.Millisecond
)

// rackConfig describes the hosts of one process. Client i has the hosts i, i+Clients, and so on.
type rackConfig struct {
	Servers               []string
	Token                 string // empty for the secret of the cluster
	From, To              int    // its clients
	Clients, Hosts, Slots int    // of the whole pool
}

// rack is a process with simulated hosts. It reads its configuration, and then times. It answers
// each time once the leader has acknowledged a later message of every host.
type rack struct {
	questions, answers *os.File
	used               rackUsage // the last answer
}

// rackUsage is what a rack has used since its start.
type rackUsage struct {
	Handshakes int64
	Lapses     int64 // see leaseWatcher
	CPU        time.Duration
}

func startRack(g *local.Group, cfg rackConfig) (*rack, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	input, questions, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer input.Close()
	answers, output, err := os.Pipe()
	if err != nil {
		return nil, errors.Join(err, questions.Close())
	}
	defer output.Close()
	r, cmd := &rack{questions: questions, answers: answers}, exec.Command(self, rackCommand)
	cmd.Stdin, cmd.ExtraFiles = input, []*os.File{output}
	if _, err = g.Start(fmt.Sprint("rack-", cfg.From/rackClients), cmd); err == nil {
		err = json.NewEncoder(questions).Encode(cfg)
	}
	if err != nil {
		r.close()
		return nil, err
	}
	return r, nil
}

func (r *rack) close() { _, _ = r.questions.Close(), r.answers.Close() }

// awaitReports waits until the leader has acknowledged a message that each host sent after a time.
func (r *rack) awaitReports(ctx context.Context, after time.Time) error {
	defer context.AfterFunc(ctx, r.close)()
	err := json.NewEncoder(r.questions).Encode(after)
	if err == nil {
		err = json.NewDecoder(r.answers).Decode(&r.used)
	}
	if err != nil {
		return fmt.Errorf("wait for the reports of all hosts: %w", errors.Join(context.Cause(ctx), err))
	}
	return nil
}

// serveRack is the process of a rack. It runs until it is killed.
func serveRack(ctx context.Context) error {
	debug.SetGCPercent(200) // a collection delays all hosts at once, which no real fleet suffers
	questions, answers := json.NewDecoder(os.Stdin), os.NewFile(3, "answers")
	var cfg rackConfig
	if err := questions.Decode(&cfg); err != nil {
		return err
	}
	var handshakes, lapses atomic.Int64
	hosts, err := cfg.join(ctx, &handshakes, &lapses)
	if err != nil {
		return err
	}
	for {
		var after time.Time
		if err := questions.Decode(&after); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for away := slices.Clone(hosts); len(away) > 0; {
			if err := errors.Join(load.Sleep(ctx, rackPoll), away[0].Err()); err != nil {
				return err
			}
			for len(away) > 0 && away[0].Lease().After(after.Add(time.Duration(away[0].Timeouts().GetLeaseNs()))) {
				away = away[1:]
			}
		}
		var own syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &own); err != nil {
			return err
		}
		used := rackUsage{handshakes.Load(), lapses.Load(), time.Duration(own.Utime.Nano() + own.Stime.Nano())}
		if err := json.NewEncoder(answers).Encode(used); err != nil {
			return err
		}
	}
}

// join adds the hosts to the pool. Each has a session of its own.
func (cfg rackConfig) join(ctx context.Context, handshakes, lapses *atomic.Int64) ([]*client.Member, error) {
	hosts := make([]*client.Member, cfg.Hosts)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(min(joiningClients*max(cfg.Hosts/cfg.Clients, 1), joiningHosts))
	for i := cfg.From; i < cfg.To; i++ {
		// Each client has its own address, as a machine has. One address would run short of ports.
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, byte(1+i>>16), byte(i>>8), byte(i))}}
		dial := func(ctx context.Context, to string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, "tcp", to)
			if err == nil {
				handshakes.Add(1)
			}
			return conn, err
		}
		conn, err := client.New(client.Config{Servers: cfg.Servers, Token: cfg.Token, Dial: dial})
		if err != nil {
			return nil, err
		}
		for n := i; n < cfg.Hosts; n += cfg.Clients {
			group.Go(func() (err error) {
				host := simulatedHost(fmt.Sprintf("host-%05d", n), cfg.Slots)
				host.Host = &leaseWatcher{lapses: lapses}
				hosts[n], err = conn.Join(ctx, host)
				return err
			})
		}
	}
	err := group.Wait()
	return slices.DeleteFunc(hosts, func(m *client.Member) bool { return m == nil }), err
}

func simulatedHost(name string, slots int) client.MemberConfig {
	return client.MemberConfig{
		Machine: name, Key: "key of " + name, Address: "tcp:" + name, Host: simulated{}, Offer: &musterv1.HostSpec{Slots: uint32(slots)},
	}
}

// simulated is a host without programs.
type simulated struct{}

func (simulated) Accept(r *client.Rank) error {
	if r.Order.GetMasterPort() == 0 {
		r.Order.MasterPort = 29500
	}
	return nil
}
func (simulated) Spawn(r *client.Rank)                               { r.Started() }
func (simulated) Resume(*client.Rank) bool                           { return false }
func (simulated) Forget(*client.Rank)                                {}
func (simulated) StopRank(r *client.Rank, _ time.Duration, _ string) { r.Exited(&musterv1.Exit{}) }
func (simulated) SignalRank(*client.Rank, syscall.Signal)            {}
func (simulated) WorldEnded(*musterv1.WorldEnded)                    {}

// leaseWatcher is a simulated host that counts the grants which arrive after the end of the
// previous one. A real host may have paused its ranks in such a gap, and cannot have otherwise.
type leaseWatcher struct {
	simulated
	end    atomic.Pointer[time.Time] // of the last grant
	lapses *atomic.Int64
}

func (w *leaseWatcher) RenewLease(g client.Grant) {
	if end := w.end.Swap(&g.End); end != nil && end.Before(time.Now()) {
		w.lapses.Add(1)
	}
}
func (*leaseWatcher) KillRank(*client.Rank, string) {}
