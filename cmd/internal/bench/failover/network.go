package failover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
)

// networkVariable is the environment variable with the name of the network that a process runs in.
const networkVariable = "MUSTER_BENCH_NETWORK"

// network consists of Linux network namespaces: one for each server, connected to a bridge in
// another, where the clients run. It affects nothing else on the machine.
type network struct{ name string }

// networks counts those of this process, which may have several at once.
var networks atomic.Int32

// InNetwork reports whether this process runs in a network that Enter created.
func InNetwork() bool { return os.Getenv(networkVariable) != "" }

func currentNetwork() (*network, error) {
	if !InNetwork() {
		return nil, errors.New("the mode partition must run in a network of its own: see Enter")
	}
	return &network{os.Getenv(networkVariable)}, nil
}

// Enter creates a network of some machines, runs a command in it and removes it. It needs root and
// iproute2.
func Enter(ctx context.Context, machines int, cmd *exec.Cmd) (err error) {
	n := &network{fmt.Sprintf("muster-bench-%d-%d", os.Getpid(), networks.Add(1))}
	defer func() {
		namespaces := []string{n.name}
		for i := range machines {
			namespaces = append(namespaces, fmt.Sprintf("%s-n%d", n.name, i+1))
		}
		for _, namespace := range namespaces {
			if _, missing := os.Stat("/run/netns/" + namespace); missing == nil {
				err = errors.Join(err, ip("netns delete "+namespace))
			}
		}
	}()
	if err := n.create(machines); err != nil {
		return fmt.Errorf("create network namespaces, which needs root and iproute2: %w", err)
	}
	inside := exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", n.name}, cmd.Args...)...)
	inside.Cancel = func() error { return inside.Process.Signal(os.Interrupt) }
	inside.Env = append(os.Environ(), networkVariable+"="+n.name)
	inside.Stdout, inside.Stderr = cmd.Stdout, cmd.Stderr
	return inside.Run()
}

func (n *network) create(machines int) error {
	in := "-n " + n.name + " "
	lines := []string{
		"netns add " + n.name, in + "link set lo up", in + "link add bridge type bridge forward_delay 0",
		in + "address add 10.213.77.254/24 dev bridge", in + "link set bridge up",
	}
	for i := range machines {
		address, _ := Machine(i + 1)
		server, wire := fmt.Sprintf("%s-n%d", n.name, i+1), fmt.Sprintf("wire-n%d", i+1)
		at := "-n " + server + " "
		lines = append(lines,
			"netns add "+server, at+"link set lo up", in+"link add "+wire+" type veth peer name wire netns "+server,
			in+"link set "+wire+" master bridge up", at+"address add "+strings.Replace(address, ":7380", "/24", 1)+" dev wire", at+"link set wire up")
	}
	for _, line := range lines {
		if err := ip(line); err != nil {
			return err
		}
	}
	return nil
}

// addresses returns where the servers listen.
func (n *network) addresses() (all []string) {
	for i := range Servers {
		address, _ := Machine(i + 1)
		all = append(all, address)
	}
	return all
}

// Servers is the number of machines that Run needs.
const Servers = 3

// Machine returns the address for a server on a machine of this process's network, and a command
// line that runs a command there. Machines count from 1.
func Machine(number int) (address string, prefix []string) {
	n := network{os.Getenv(networkVariable)}
	return fmt.Sprintf("10.213.77.%d:7380", number), n.prefix(fmt.Sprint("n", number))
}

// prefix returns the command line that runs a command in the namespace of a server.
func (n *network) prefix(server string) []string {
	return []string{"ip", "netns", "exec", n.name + "-" + server}
}

// connect connects a server or disconnects it. While it is disconnected, its packets are lost.
func (n *network) connect(server string, up bool) error {
	state := map[bool]string{true: "up", false: "down"}[up]
	return ip("link set wire-" + server + " " + state)
}

func ip(line string) error {
	if out, err := exec.Command("ip", strings.Fields(line)...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", line, err, strings.TrimSpace(string(out)))
	}
	return nil
}
