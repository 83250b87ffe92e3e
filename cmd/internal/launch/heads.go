package launch

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc"

	"muster/cmd/internal/daemon"
	"muster/cmd/internal/node"
	"muster/cmd/internal/parse"
	"muster/cmd/internal/slurm"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/peers"
	"muster/transport/client"
)

const (
	maxHeads = 3
	// The default ports of heads begin at firstHeadPort, above Linux's range for outgoing connections.
	// A job's name hashes to one of headSlots groups of maxHeads ports. headSlots is prime, which
	// keeps jobs with adjacent numbers apart.
	firstHeadPort, headSlots = 61000, 1499

	headTimeout = time.Second // the time limit of one request to a head
	// A port whose owner does not answer as a server for so long belongs to another program.
	foreignAfter = 10 * time.Second
	// After the job, a head waits at most headsLinger until all nodes have confirmed the outcome. It
	// then serves for headsSettle more, so that the other heads see the confirmations too.
	headsLinger, headsSettle = 10 * time.Second, 500 * time.Millisecond
)

// jobCluster is the cluster that the nodes of one job share. Its servers run inside `muster run` on
// some of the nodes, the heads, in memory. It ends with the job.
type jobCluster struct {
	heads     []peers.Peer       // Their names contain a hash that identifies the job.
	hosts     []string           // the heads' host names, as the user gave them
	nodes     int                // the number of the job's nodes; confirm subtracts the absent ones
	access    client.Config      // the credential and the dialer of this process
	own       *node.Node         // nil if this process is no head
	portInUse [maxHeads]bool     // the head is on this node, and its port was in use
	ready     bool               // a head has reported a leader
	links     []*grpc.ClientConn // connections to the heads, with which close detects their exit
}

// newJobCluster returns the cluster of a world. The first three candidates become heads. With fewer
// than three candidates, only the first does.
func newJobCluster(world string, nodes int, candidates []string) (*jobCluster, error) {
	jobHash := shortHash(world + " " + strings.Join(candidates, ","))
	if len(candidates) < maxHeads {
		candidates = candidates[:1]
	}
	c := &jobCluster{nodes: nodes}
	for i, item := range candidates[:min(len(candidates), maxHeads)] {
		host, port, err := net.SplitHostPort(item)
		if err != nil {
			host, port = strings.Trim(item, "[]"), strconv.Itoa(headPort(world, i))
		}
		if n, err := strconv.ParseUint(port, 10, 16); host == "" || n == 0 || err != nil {
			return nil, parse.Usagef("--head %q: give a node as NAME or NAME:PORT", item)
		}
		c.hosts = append(c.hosts, host)
		c.heads = append(c.heads, peers.Peer{
			Name: fmt.Sprintf("head%d-%s", i+1, jobHash), Address: net.JoinHostPort(slurm.Address(host), port),
		})
	}
	return c, nil
}

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:4])
}

// headPort returns the port of a head that was given without one. It hashes the name of the world,
// so that all nodes compute the same port.
func headPort(world string, index int) int {
	slot := 0
	for _, b := range []byte(world) {
		slot = (slot*10 + int(b)) % headSlots
	}
	return firstHeadPort + maxHeads*slot + index
}

func (c *jobCluster) addresses() (all []string) {
	for _, h := range c.heads {
		all = append(all, h.Address)
	}
	return all
}

// start serves the cluster if this process is a head, and returns when the cluster has a leader.
func (c *jobCluster) start(ctx context.Context, cfg Config) error {
	serve := func() error { return c.serve(cfg) }
	if err := serve(); err != nil {
		return err
	}
	limit := cmp.Or(cfg.Spec.GetTimeouts().GetStartNs(), fsm.DefaultSettings().GetTimeouts().GetStartNs())
	return c.await(ctx, time.Duration(limit), cfg.Log, serve)
}

// serve starts a server if this node is a head. If several processes run on that node, the one that
// gets the port serves.
func (c *jobCluster) serve(cfg Config) error {
	for i, head := range c.heads {
		if !isThisNode(c.hosts[i], cfg.Slurm) {
			continue
		}
		host, port, _ := net.SplitHostPort(head.Address)
		if net.ParseIP(host) == nil {
			host = "" // Listen on all addresses, since the name may resolve to loopback on this machine.
		}
		listener, err := net.Listen("tcp", net.JoinHostPort(host, port))
		c.portInUse[i] = errors.Is(err, syscall.EADDRINUSE)
		if c.portInUse[i] {
			continue // await checks whether a head of this job has the port.
		}
		if err != nil {
			return fmt.Errorf("cannot serve the job's cluster as head %s: %w", c.hosts[i], err)
		}
		server := node.Config{Keys: c.access.Keys, Dial: c.access.Dial, Version: cfg.Version, Logger: cfg.Logger}
		c.own, err = node.StartPeer(head, c.heads, listener, "", server)
		return err
	}
	return nil
}

// isThisNode reports whether host names the node of this process. Slurm's node names take
// precedence, because several Slurm nodes may share a machine.
func isThisNode(host string, allocation slurm.Job) bool {
	if slices.Contains(allocation.Nodes, host) {
		return host == allocation.Node
	}
	own, _ := os.Hostname()
	short, _, _ := strings.Cut(own, ".")
	if host == own || host == short {
		return true
	}
	addresses, _ := net.LookupHost(host)
	return slices.ContainsFunc(addresses, func(address string) bool {
		socket, err := net.ListenPacket("udp", net.JoinHostPort(address, "0")) // fails for an address of another machine
		if err == nil {
			_ = socket.Close()
		}
		return err == nil
	})
}

// await waits until the cluster has a leader, which requires all heads, and logs the missing heads.
// While an outgoing connection occupies the port of this head, await retries serve.
func (c *jobCluster) await(ctx context.Context, limit time.Duration, log io.Writer, serve func() error) error {
	began := time.Now()
	reportedMissing := 0
	reportedBlocked := ""
	silentSince := slices.Repeat([]time.Time{began}, len(c.heads))
	for pause := 50 * time.Millisecond; !c.ready; pause = min(2*pause, time.Second) {
		missing, blocked, err := c.pollHeads(ctx, silentSince)
		if err != nil {
			return err
		}
		waiting := fmt.Sprintf("waiting for %d of %d nodes: %s", len(missing), c.nodes, strings.Join(missing, ", "))
		switch {
		case ctx.Err() != nil:
			return &InterruptedError{daemon.SignalOf(ctx), context.Cause(ctx).Error()}
		case time.Since(began) > limit:
			return fmt.Errorf("gave up after %v (--start-timeout): %s", limit, cmp.Or(blocked, waiting))
		case blocked != "":
			if c.own == nil {
				if err := serve(); err != nil {
					return err
				}
			}
			if blocked != reportedBlocked && time.Since(began) > waitingSoon {
				reportedBlocked = blocked
				fmt.Fprintf(log, "muster: waiting, since %s\n", blocked)
			}
		case len(missing) > 0 && len(missing) != reportedMissing && time.Since(began) > waitingSoon:
			// Only a new count is reported, since the errors of one node alternate.
			reportedMissing = len(missing)
			fmt.Fprintf(log, "muster: %s: each must run this command%s\n", waiting, slurm.SrunHint())
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
	}
	return nil
}

// pollHeads queries each head once, and sets c.ready if one reports a leader. It returns the heads
// that are missing, and why this node cannot serve, if so. An error means that waiting is useless.
//
// silentSince has, for each head, the time since which its port is open but does not answer as a
// server. pollHeads updates it.
func (c *jobCluster) pollHeads(
	ctx context.Context, silentSince []time.Time,
) (missing []string, blocked string, _ error) {
	for i, head := range c.heads {
		status, err := c.headStatus(ctx, head.Address)
		if !errors.Is(err, errNoServer) {
			silentSince[i] = time.Now()
		}
		isOfOtherJob := status != nil && status.GetNodes()[0].GetName() != head.Name
		switch {
		case client.Unrecognized(err):
			return nil, "", fmt.Errorf(
				"%s uses a different secret from this node: share your home directory, or set MUSTER_SECRET on all nodes to the same "+
					"output of 'muster secret new'; if that port belongs to another user's job, pass --head %s:PORT,…",
				head.Address, c.hosts[i])
		case isOfOtherJob || time.Since(silentSince[i]) > foreignAfter:
			return nil, "", fmt.Errorf(
				"%s does not belong to this job, but to another job or program: choose a free port for each head with --head %s:PORT,…, "+
					"and use the same --head and --world on all nodes", head.Address, c.hosts[i])
		case c.portInUse[i] && errors.Is(err, syscall.ECONNREFUSED):
			blocked = fmt.Sprintf(
				"the port of head %s is in use on this node, probably by an outgoing connection: "+
					"specify a port outside net.ipv4.ip_local_port_range with --head %s:PORT,… on all nodes", head.Address, c.hosts[i])
		case errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, errNoServer):
			missing = append(missing, c.hosts[i])
		case err != nil:
			missing = append(missing, fmt.Sprintf("%s (%v)", c.hosts[i], err))
		}
		if status.GetLeader() != nil {
			c.ready = true
		}
	}
	return missing, blocked, nil
}

// errNoServer is the error of a port where something listens that does not answer as a Muster
// server.
var errNoServer = errors.New("no Muster server")

// headStatus asks the server at one address about itself.
func (c *jobCluster) headStatus(ctx context.Context, address string) (*musterv1.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, headTimeout)
	defer cancel()
	conn, err := c.access.Dial(ctx, address) // Dial directly, since a client would retry a refusal.
	if err != nil {
		return nil, err
	}
	_ = conn.Close()
	cfg := c.access
	cfg.Servers = []string{address}
	// A client leaves a slow server for the leader, so every address must lead to this head.
	cfg.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return c.access.Dial(ctx, address) }
	head, err := client.New(cfg)
	if err != nil {
		return nil, err
	}
	defer head.Close()
	status, err := head.Cluster().Status(ctx, &musterv1.StatusRequest{Local: true})
	if !client.Unrecognized(err) && len(status.GetNodes()) == 0 {
		return nil, errNoServer
	}
	return status, err
}
