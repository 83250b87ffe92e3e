package process

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// settings are short, for tests: a lease is as short as may be with some room for a busy machine.
var settings = []string{"--report-interval", "500ms", "--lease", "4s", "--grace", "2s", "--proc-timeout", "2s", "--stop-margin", "1s", "--open-metrics"}

// quickElections is the flag for tests that make a leader hang. It has the default of servers.
const quickElections = "--election-timeout=200ms"

// Cluster is some server processes on loopback. Its methods are for the test's goroutine, and fail
// the test.
type Cluster struct {
	Servers []*Server

	t      testing.TB
	access client.Config  // the credential of Client
	client *client.Client // for the cluster's own questions
	// patience replaces the usual one in Eventually, unless it is 0.
	patience time.Duration
	// commandLine is the binary that Muster runs, unless it is empty.
	commandLine string
}

// New starts three servers n1, n2 and n3 with flags, and waits until they have a leader. Their
// election timeout is long, so that they idle cheaply and a busy machine causes no election.
func New(t testing.TB, flags ...string) *Cluster {
	t.Helper()
	return newCluster(t, 3, "", append([]string{"--election-timeout", "1s"}, flags...))
}

// OneServer is New with a single server, for tests of agents and programs that need no election.
func OneServer(t testing.TB, flags ...string) *Cluster {
	t.Helper()
	return newCluster(t, 1, "", flags)
}

// NewIn is New with the default election timeout, and the data of all servers below dir.
func NewIn(t testing.TB, dir string, flags ...string) *Cluster {
	t.Helper()
	return newCluster(t, 3, dir, flags)
}

func newCluster(t testing.TB, size int, dir string, flags []string) *Cluster {
	t.Helper()
	access := client.Config{Insecure: slices.Contains(flags, "--insecure")}
	return planned(t, access, cluster.Plan{Size: size, Dir: dir, Flags: slices.Concat(settings, flags)}).startAll()
}

// planned returns a cluster whose servers do not run yet.
func planned(t testing.TB, access client.Config, plan cluster.Plan) *Cluster {
	t.Helper()
	plan.Dir = cmp.Or(plan.Dir, t.TempDir())
	nodes, err := plan.Nodes()
	require.NoError(t, err)
	c := &Cluster{t: t, access: access}
	for _, node := range nodes {
		c.Servers = append(c.Servers, serverOf(t, node))
	}
	c.client = c.Client()
	return c
}

// startAll starts all servers, and waits until they have a leader.
func (c *Cluster) startAll() *Cluster {
	c.t.Helper()
	for _, s := range c.Servers {
		s.Start()
	}
	c.WaitReady()
	return c
}

// Addresses of all servers, as --servers takes them.
func (c *Cluster) Addresses() string {
	var addresses []string
	for _, s := range c.Servers {
		addresses = append(addresses, s.Address)
	}
	return strings.Join(addresses, ",")
}

// Client is an SDK client that knows all servers. The test closes it.
func (c *Cluster) Client() *client.Client {
	c.t.Helper()
	c.access.Servers = strings.Split(c.Addresses(), ",")
	cl, err := client.New(c.access)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = cl.Close() })
	return cl
}

// Muster runs a verb of the command line against the cluster.
func (c *Cluster) Muster(args ...string) (code int, out, errs string) {
	c.t.Helper()
	return musterOf(c.t, cmp.Or(c.commandLine, Binary(c.t)), c.Addresses(), args)
}

// succeeds runs a verb that must succeed, and returns its output.
func (c *Cluster) succeeds(args ...string) string {
	c.t.Helper()
	code, out, errs := c.Muster(args...)
	require.Zero(c.t, code, "%v: %s%s", args, out, errs)
	return out
}

// must is succeeds without the white space around the output.
func (c *Cluster) must(args ...string) string {
	c.t.Helper()
	return strings.TrimSpace(c.succeeds(args...))
}

// shows waits until the output of a command matches a pattern.
func (c *Cluster) shows(pattern string, args ...string) {
	c.t.Helper()
	c.Eventually(pattern, func() bool {
		_, out, _ := c.Muster(args...)
		return regexp.MustCompile(pattern).MatchString(out)
	})
}

// Status is the cluster as some server sees it; nil if none answers at the moment.
func (c *Cluster) Status() *musterv1.StatusResponse {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	status, err := c.client.Cluster().Status(ctx, &musterv1.StatusRequest{})
	if err != nil {
		return nil
	}
	return status
}

// Leader waits for a server whose term is published.
func (c *Cluster) Leader() *Server {
	c.t.Helper()
	var leader *Server
	c.Eventually("a leader", func() bool {
		for i, node := range c.Status().GetNodes() {
			if node.GetTermPublished() {
				leader = c.Servers[i]
				return true
			}
		}
		return false
	})
	return leader
}

// WaitReady waits until all servers that run take part in a cluster that has a leader.
func (c *Cluster) WaitReady() {
	c.t.Helper()
	c.Eventually("all running servers taking part", func() bool {
		leaders, ready := 0, true
		nodes := c.Status().GetNodes()
		if len(nodes) != len(c.Servers) {
			return false
		}
		for i, node := range nodes {
			if node.GetTermPublished() {
				leaders++
			}
			ready = ready && (!c.Servers[i].Running() || node.GetProblem() == "" && (node.GetTermPublished() ||
				node.GetRole() == musterv1.NodeStatus_NODE_ROLE_NONVOTER && node.GetReady() ||
				node.GetRole() == musterv1.NodeStatus_NODE_ROLE_FOLLOWER && node.GetLastContactMs() >= 0))
		}
		return leaders == 1 && ready
	})
}

// RequireConverged waits until all servers have applied the same entries. Where they have,
// they must agree on what came of them.
func (c *Cluster) RequireConverged() {
	c.t.Helper()
	c.Eventually("the same index, number and digest on all nodes", func() bool {
		nodes := c.Status().GetNodes()
		if len(nodes) != len(c.Servers) {
			return false
		}
		same := true
		for _, node := range nodes[1:] {
			if node.GetDigest() == "" || node.GetAppliedIndex() != nodes[0].GetAppliedIndex() {
				same = false
			} else if node.GetDigest() != nodes[0].GetDigest() || node.GetNumber() != nodes[0].GetNumber() {
				c.t.Fatalf("the states of %s and %s differ at index %d: %v", nodes[0].GetName(), node.GetName(), node.GetAppliedIndex(), nodes)
			}
		}
		return same
	})
}

// Eventually polls until a condition holds. It slows down, since a poll may start a process.
func (c *Cluster) Eventually(what string, holds func() bool) {
	c.t.Helper()
	patience := cmp.Or(c.patience, patience)
	for began := time.Now(); !holds(); time.Sleep(min(20*time.Millisecond+time.Since(began)/10, 200*time.Millisecond)) {
		if time.Since(began) > patience {
			c.t.Fatalf("waited %v for %s; status: %v", patience, what, c.Status())
		}
	}
}

// refuses repeats a command until its error has a text. It must fail each time. A busy machine can
// add other reasons.
func (c *Cluster) refuses(text string, args ...string) {
	c.t.Helper()
	c.Eventually(fmt.Sprintf("the refusal %q", text), func() bool {
		code, out, errs := c.Muster(args...)
		if c.t.Log(errs); code == 0 {
			c.t.Fatalf("muster %v has succeeded: %s", args, out)
		}
		return strings.Contains(errs, text)
	})
}

// allNodes waits until every server answers, and its status meets a condition.
func (c *Cluster) allNodes(what string, holds func(*musterv1.NodeStatus) bool) {
	c.t.Helper()
	c.Eventually(what+" on all nodes", func() bool {
		nodes := c.Status().GetNodes()
		return len(nodes) == len(c.Servers) && !slices.ContainsFunc(nodes, func(n *musterv1.NodeStatus) bool { return !holds(n) })
	})
}

var sharedEvent = regexp.MustCompile(`ranks (\d+)-(\d+)( (?:started|ended): .*)`)

// history returns that of a world, with a line for each start and end. Whether the two ranks of a
// host share an event depends on timing.
func (c *Cluster) history(world string) string {
	_, out, _ := c.Muster("world", "history", world)
	return sharedEvent.ReplaceAllString(out, "rank $1$3\nrank $2$3")
}
