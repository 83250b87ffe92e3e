package process

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/internal/bench/local"
	"muster/cmd/internal/bench/netns"
	"muster/cmd/testing/need"
)

const (
	// isolatedVariable is set in the process that isolate starts.
	isolatedVariable = "MUSTER_TEST_ISOLATED"
	// isolatedDir is empty in that process, and open to all its users. ip keeps the names of
	// namespaces there.
	isolatedDir = "/run"
)

// isolate runs a test again, with its own processes, mounts, network and host name, and reports
// whether this is that run. However the test ends, the kernel then ends all that it has started,
// and removes its namespaces with their rules.
func isolate(t *testing.T, flags ...string) (inside bool) {
	if os.Getenv(isolatedVariable) != "" {
		return true
	}
	unshare := []string{"unshare", "--net", "--uts", "--pid", "--kill-child", "--mount-proc"}
	need.Command(t, "run it as root, with the right to create namespaces", append(unshare, "true")...)
	need.Command(t, "install iproute2, and use a kernel with veth and bridges",
		append(unshare, "sh", "-c", "ip link add type bridge && ip link add type veth")...)
	need.Command(t, "install nftables, and use a kernel that has it for bridges",
		append(unshare, "nft", cutRules("probe", "0.0.0.0", "0.0.0.0"))...)

	if deadline, ok := t.Deadline(); ok { // so that a hang shows the stacks of that run
		flags = append(flags, fmt.Sprint("-test.timeout=", time.Until(deadline)*9/10))
	}
	// The shell stays as the first process, and reaps the keepers of killed agents.
	script := "mount -t tmpfs tmpfs " + isolatedDir + ` && umask 022 && "$@"; exit $?`
	args := append(unshare, "sh", "-c", script, "sh", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	again := exec.Command(args[0], append(args[1:], flags...)...)
	again.Env = append(os.Environ(), isolatedVariable+"=1", binaryVariable+"="+Binary(t))
	again.Stdout, again.Stderr, again.SysProcAttr = t.Output(), t.Output(), local.Attributes()
	again.SysProcAttr.Setpgid, again.SysProcAttr.Setsid = false, true // Linux divides the processors between sessions first
	require.NoError(t, again.Run(), "the test has failed in its namespaces")
	return false
}

// network names the machines of an isolated test, and strikes them with faults.
type network struct {
	*netns.Network
	t    *testing.T
	cuts atomic.Int32

	mu       sync.Mutex
	machines []string
	users    []string // the machines that have a dialer
}

// newNetwork gives a namespace to each of some machines.
func newNetwork(t *testing.T, machines []string) *network {
	require.NotEmpty(t, os.Getenv(isolatedVariable), "the test would change the network of the machine")
	namespaces, err := netns.Here(len(machines))
	require.NoError(t, err)
	return &network{Network: namespaces, t: t, machines: machines}
}

func (n *network) run(command ...string) string {
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	require.NoError(n.t, err, "%q: %s", command, out)
	return string(out)
}

// number returns the number of a machine, which gets one at the first call.
func (n *network) number(machine string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Contains(n.machines, machine) {
		n.machines = append(n.machines, machine)
	}
	return slices.Index(n.machines, machine) + 1
}

// dialer connects the clients of a machine. They run in this process, so their machine is only an
// address of the bridge.
func (n *network) dialer(machine string) func(context.Context, string) (net.Conn, error) {
	address := netns.IP(n.number(machine))
	n.run("ip", "address", "replace", address+"/24", "dev", "bridge")
	n.mu.Lock()
	defer n.mu.Unlock()
	n.users = append(n.users, machine)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(address)}}
	return func(ctx context.Context, to string) (net.Conn, error) { return dialer.DialContext(ctx, "tcp", to) }
}

// userMachines returns the machines of clients, sorted.
func (n *network) userMachines() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(n.users)))
}

// cut drops the packets from some machines to others without an answer. No machines means all.
func (n *network) cut(from, to []string) (mend func()) {
	set := func(machines []string) string {
		if len(machines) == 0 {
			return netns.IP(0) + "/24"
		}
		var addresses []string
		for _, machine := range machines {
			addresses = append(addresses, netns.IP(n.number(machine)))
		}
		return strings.Join(addresses, ",")
	}
	table := fmt.Sprint("cut", n.cuts.Add(1))
	n.run("nft", cutRules(table, set(from), set(to)))
	return func() { n.run("nft", "delete table bridge "+table) }
}

// cutRules returns the table of a cut. Its chains see the packets for clients, and those for other
// machines.
func cutRules(table, from, to string) string {
	rules := "add table bridge " + table
	for _, hook := range []string{"input", "postrouting"} {
		chain := fmt.Sprintf("bridge %s at_%s", table, hook)
		rules += fmt.Sprintf("; add chain %s { type filter hook %s priority 0; }", chain, hook)
		rules += fmt.Sprintf("; add rule %s ip saddr { %s } ip daddr { %s } drop", chain, from, to)
	}
	return rules
}

// pids returns the processes of a machine.
func (n *network) pids(machine string) (pids []int) {
	for word := range strings.FieldsSeq(n.run("ip", "netns", "pids", n.Namespace(n.number(machine)))) {
		pid, err := strconv.Atoi(word)
		require.NoError(n.t, err)
		pids = append(pids, pid)
	}
	return pids
}

// signalAll sends a signal to each process of a machine, also to those that are forked meanwhile.
func (n *network) signalAll(machine string, signal syscall.Signal) {
	signaled := map[int]bool{}
	for before := -1; len(signaled) > before; {
		before = len(signaled)
		for _, pid := range n.pids(machine) {
			_ = syscall.Kill(pid, signal) // it may have ended
			signaled[pid] = true
		}
	}
}
