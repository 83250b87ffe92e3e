package compat

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/cluster"
	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/scratch"
)

// A site has real servers on the loopback interface. Its user is their operator.
type site struct {
	user
	addresses []string
	servers   []*local.Process
	planned   []cluster.Node
}

// startCluster starts servers with more flags, and waits for a leader. With --insecure, its user
// calls them without TLS, too.
func startCluster(t *testing.T, p product, size int, flags string) *site {
	u := newUser(t, p)
	u.write("muster/secret", u.must("secret new"))
	c := &site{addresses: freeAddresses(t, size), servers: make([]*local.Process, size)}
	c.user = u.with("MUSTER_SERVERS=" + strings.Join(c.addresses, ","))
	if strings.Contains(flags, "--insecure") {
		c.user = c.with("MUSTER_INSECURE=1")
	}
	plan := cluster.Plan{Size: size, Addresses: c.addresses, Flags: strings.Fields("--min-free -1 --election-timeout 1s " + flags)}
	var err error
	c.planned, err = plan.Nodes()
	require.NoError(t, err)
	for i := range size {
		c.startServer(i)
	}
	c.await("world list")
	return c
}

func (c *site) startServer(i int) {
	c.servers[i] = c.start(c.planned[i].Name, "", c.planned[i].Args()...)
}

// startHost starts an agent with three slots and devices, and waits until it has joined. It has
// the flags that the upgrade steps of v1.7.0 give for the earlier defaults.
func (c *site) startHost(name string) *local.Process {
	agent := c.start(name, "host --slots 3 --devices 0,1,2 --cpus 6 --advertise 127.0.0.1 --one-gpu-list=false",
		"--user", fmt.Sprint(os.Getuid()), "--machine", name, "--state-dir", c.path(name))
	c.await("hosts", name)
	return agent
}

// await repeats a command of the set-up until it succeeds.
func (c *site) await(line string, more ...string) {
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
