package agent

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"muster/cmd/internal/host/machine"
)

// Gloo, PyTorch's backend for CPUs, ignores MASTER_ADDR when it connects the ranks to each other.
// Each rank announces the address of its own host name, or loopback if that name has no local
// address. The installers of Debian and Ubuntu map the name to 127.0.1.1, which no other machine
// reaches. On such a host the agent tells Gloo which network interface to use instead.
//
// A host whose name has a usable address is left alone, since that may be on a faster network.

// interfaceVariables name the interface to Gloo, and to TensorPipe, which does the same for
// PyTorch's RPC.
var interfaceVariables = []string{"GLOO_SOCKET_IFNAME", "TP_SOCKET_IFNAME"}

// nameLookupTimeout bounds how long a silent name server delays a start.
const nameLookupTimeout = 2 * time.Second

// startTogether is the time within which the ranks of a generation share one look at the network.
// Listing the interfaces for each rank would slow the start of a large job.
const startTogether = time.Second

// glooChoice remembers the last result of glooInterface, so that a stable host queries no name
// server.
type glooChoice struct {
	mu        sync.Mutex
	situation string // the host name, the interfaces and their addresses
	name      string

	checkedFor machine.Generation
	checkedAt  time.Duration // the machine's uptime
}

// glooInterface returns the network interface that Gloo must be told; empty if it needs none.
func (a *Agent) glooInterface(generation machine.Generation) string {
	advertised := a.cfg.Advertise
	isLoopback := advertised == "localhost" || net.ParseIP(advertised).IsLoopback()
	servesOneMachine := isLoopback && !a.cfg.FollowAddress
	if !a.cfg.GuidesGloo || servesOneMachine {
		return ""
	}
	choice := &a.gloo
	choice.mu.Lock()
	defer choice.mu.Unlock()
	now := a.machine.Uptime()
	isCurrent := choice.checkedFor == generation && now-choice.checkedAt < startTogether
	if !isCurrent {
		a.updateGlooChoice()
		choice.checkedFor = generation
		choice.checkedAt = now
	}
	return choice.name
}

// updateGlooChoice chooses again if the network has changed. The caller holds a.gloo.mu.
func (a *Agent) updateGlooChoice() {
	hostName, _ := os.Hostname()
	interfaces, _ := net.Interfaces()
	addresses, _ := net.InterfaceAddrs()
	situation := fmt.Sprint(hostName, interfaces, addresses)

	choice := &a.gloo
	if choice.situation == situation {
		return
	}
	earlier := choice.name
	choice.situation = situation
	choice.name = ""
	if isReachableAt(resolve(hostName), addresses) {
		return
	}
	choice.name = interfaceWith(resolve(a.cfg.Advertise), interfaces)
	if choice.name == "" { // the advertised address is outdated, translated by NAT, or the host name itself
		choice.name = interfaceWith(resolve(LocalAddress(a.cfg.Client.Servers())), interfaces)
	}
	if choice.name != "" && choice.name != earlier {
		a.log.Info("ranks get GLOO_SOCKET_IFNAME, since the host name resolves to loopback or to no address of this machine",
			"name", hostName, "interface", choice.name)
	}
}

// resolve returns the addresses of a host name or an IP address; none after an error.
func resolve(host string) (addresses []net.IP) {
	ctx, cancel := context.WithTimeout(context.Background(), nameLookupTimeout)
	defer cancel()
	addresses, _ = net.DefaultResolver.LookupIP(ctx, "ip", host)
	return addresses
}

// isReachableAt reports whether other machines can reach Gloo, whichever address of the host name
// it binds. local has the addresses of this machine.
func isReachableAt(ofName []net.IP, local []net.Addr) bool {
	isPrivateToMachine := func(ip net.IP) bool { return !ip.IsGlobalUnicast() }
	return !slices.ContainsFunc(ofName, isPrivateToMachine) && hasAny(local, ofName)
}

// interfaceWith returns the interface that has one of some addresses; empty if there is none. It
// skips loopback, since Gloo binds the first address of an interface.
func interfaceWith(wanted []net.IP, interfaces []net.Interface) string {
	for _, candidate := range interfaces {
		addresses, _ := candidate.Addrs()
		if candidate.Flags&net.FlagLoopback == 0 && hasAny(addresses, wanted) {
			return candidate.Name
		}
	}
	return ""
}

func hasAny(addresses []net.Addr, wanted []net.IP) bool {
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, isIP := address.(*net.IPNet)
		return isIP && slices.ContainsFunc(wanted, network.IP.Equal)
	})
}
