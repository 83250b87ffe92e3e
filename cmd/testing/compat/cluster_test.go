package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
)

// A cluster has real servers on the loopback interface. Its user is their operator.
type cluster struct {
	user
	addresses []string
	servers   []*local.Process
	flags     string // of all servers
}

// startCluster starts servers with more flags, and waits for a leader. With --insecure, its user
// calls them without TLS, too.
func startCluster(t *testing.T, p product, size int, flags string) *cluster {
	u := newUser(t, p)
	u.write("muster/secret", u.must("secret new"))
	c := &cluster{addresses: freeAddresses(t, size), servers: make([]*local.Process, size)}
	c.user = u.with("MUSTER_SERVERS=" + strings.Join(c.addresses, ","))
	if strings.Contains(flags, "--insecure") {
		c.user = c.with("MUSTER_INSECURE=1")
	}
	var peers []string
	for i, address := range c.addresses {
		peers = append(peers, nodeName(i)+"="+address)
	}
	c.flags = fmt.Sprintf("--peers %s --min-free -1 --election-timeout 1s %s", strings.Join(peers, ","), flags)
	for i := range size {
		c.startServer(i)
	}
	c.await("world list")
	return c
}

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

func (c *cluster) startServer(i int) {
	c.servers[i] = c.start(nodeName(i), "server "+c.flags, "--node", nodeName(i), "--data-dir", nodeName(i))
}

// startHost starts an agent with three slots and devices, and waits until it has joined.
func (c *cluster) startHost(name string) *local.Process {
	agent := c.start(name, "host --slots 3 --devices 0,1,2 --cpus 6 --advertise 127.0.0.1", "--machine", name, "--state-dir", c.path(name))
	c.await("hosts", name)
	return agent
}

// await repeats a command of the set-up until it succeeds.
func (c *cluster) await(line string, more ...string) {
	c.t.Helper()
	var last result
	succeeded := eventually(func() bool { last = c.run(line, more...); return last.code == 0 })
	require.True(c.t, succeeded, "muster %s %q: %s\nThe log of the first server:\n%s", line, more, last.errs, c.read("n1.log"))
}

func freeAddresses(t *testing.T, n int) []string {
	addresses, err := scratch.FreeAddresses(n)
	require.NoError(t, err)
	return addresses
}
