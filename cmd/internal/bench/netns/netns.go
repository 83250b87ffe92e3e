package netns

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
)

// variable is the environment variable with the name of the network that a process runs in.
const variable = "MUSTER_BENCH_NETWORK"

// Network is named after the namespace of its bridge. Its machines count from 1.
type Network struct{ name string }

// networks counts the networks that this process has created, to give each a unique name.
var networks atomic.Int32

func newNetwork() *Network {
	return &Network{fmt.Sprintf("muster-bench-%d-%d", os.Getpid(), networks.Add(1))}
}

// Current returns the network in which Enter has started this process, or nil.
func Current() *Network {
	if name := os.Getenv(variable); name != "" {
		return &Network{name}
	}
	return nil
}

// Enter creates a network of some machines, runs a command in it and removes it.
func Enter(ctx context.Context, machines int, cmd *exec.Cmd) (err error) {
	n := newNetwork()
	defer func() {
		namespaces := []string{n.name}
		for i := range machines {
			namespaces = append(namespaces, n.Namespace(i+1))
		}
		for _, namespace := range namespaces {
			if _, statErr := os.Stat("/run/netns/" + namespace); statErr == nil {
				err = errors.Join(err, ip("netns delete "+namespace))
			}
		}
	}()
	if err := n.create("netns add "+n.name, machines); err != nil {
		return fmt.Errorf("create network namespaces, which needs root and iproute2: %w", err)
	}
	inside := exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", n.name}, cmd.Args...)...)
	inside.Cancel = func() error { return inside.Process.Signal(os.Interrupt) }
	inside.Env = append(os.Environ(), variable+"="+n.name)
	inside.Stdout, inside.Stderr = cmd.Stdout, cmd.Stderr
	return inside.Run()
}

// Here creates a network with the bridge in the namespace of this process. The process must have
// a network namespace and a /run of its own, since only their end removes the network.
func Here(machines int) (*Network, error) {
	n := newNetwork()
	return n, n.create(fmt.Sprintf("netns attach %s %d", n.name, os.Getpid()), machines)
}

// create builds the bridge and the machines. bridgeSetup has the arguments with which ip provides
// the namespace of the bridge.
func (n *Network) create(bridgeSetup string, machines int) error {
	onBridge := "-n " + n.name + " "
	lines := []string{
		bridgeSetup,
		onBridge + "link set lo up",
		onBridge + "link add bridge type bridge forward_delay 0",
		onBridge + "address add " + IP(254) + "/24 dev bridge",
		onBridge + "link set bridge up",
	}
	for i := range machines {
		machine, wire := n.Namespace(i+1), fmt.Sprint("wire-n", i+1)
		onMachine := "-n " + machine + " "
		lines = append(lines,
			"netns add "+machine,
			onMachine+"link set lo up",
			onBridge+"link add "+wire+" type veth peer name wire netns "+machine,
			onBridge+"link set "+wire+" master bridge up",
			onMachine+"address add "+IP(i+1)+"/24 dev wire",
			onMachine+"link set wire up")
	}
	for _, line := range lines {
		if err := ip(line); err != nil {
			return err
		}
	}
	return nil
}

// IP returns the address of a machine. The subnet has a prefix of 24 bits.
func IP(machine int) string { return fmt.Sprint("10.213.77.", machine) }

// Namespace returns the name of a machine for "ip netns".
func (n *Network) Namespace(machine int) string { return fmt.Sprint(n.name, "-n", machine) }

// Machine returns the address for a server on a machine, and a command line that runs a command
// there.
func (n *Network) Machine(machine int) (address string, prefix []string) {
	return IP(machine) + ":7380", []string{"ip", "netns", "exec", n.Namespace(machine)}
}

// Connect connects a machine or disconnects it. While it is disconnected, its packets are lost.
func (n *Network) Connect(machine int, up bool) error {
	state := "down"
	if up {
		state = "up"
	}
	return ip(fmt.Sprintf("link set wire-n%d %s", machine, state))
}

func ip(line string) error {
	if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
	return nil
}
