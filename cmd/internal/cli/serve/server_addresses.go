package serve

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/node"
	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// readAddresses sets the peers and the servers to join in cfg, and completes --listen and
// --advertise.
func (f *serverFlags) readAddresses(cfg *node.Config, log io.Writer) error {
	peers, warnings, err := parse.Peers(f.peers)
	if err != nil {
		return err
	}
	join, skipped, err := parse.Servers("--join", f.join)
	if err != nil {
		// Earlier releases only looked for a colon, and a member of a cluster starts without these.
		if join, skipped = input.Entries(f.join), err.Error(); slices.ContainsFunc(join, lacksColon) {
			return err
		}
	}
	parse.Warn(log, append(warnings, skipped)...)
	own, isPeer := "", map[string]bool{}
	for _, p := range peers {
		isPeer[p.Address] = true
		if p.Name == f.node {
			own = p.Address
		}
	}
	// All servers may have the same flags, as in a StatefulSet: the peers form the cluster, and others
	// join them.
	if own != "" && !slices.ContainsFunc(join, func(address string) bool { return !isPeer[address] }) {
		join = nil
	}
	if len(peers) > 0 && own == "" && len(join) == 0 {
		return parse.Usagef("--node %s is not in --peers %s: list all nodes, including this one, or add --join for a later server",
			f.node, f.peers)
	}
	if f.listen != "" && (lacksColon(f.listen) || !strings.HasSuffix(f.listen, ":")) { // an empty port is any free one
		listen, err := input.Address(f.listen, cmp.Or(portOf(own), portOf(f.advertise), input.DefaultPort))
		if err != nil {
			return parse.Usagef("--listen %q: %w", f.listen, err)
		}
		f.listen = listen
	}
	if host, port, _ := net.SplitHostPort(f.listen); (len(join) > 0 || len(peers) == 0 && port != "") && own == "" &&
		(host == "" || net.ParseIP(host).IsUnspecified()) {
		own = net.JoinHostPort(agent.LocalAddress(join), cmp.Or(port, input.DefaultPort))
	}
	f.listen = cmp.Or(f.listen, own, base.DefaultServer)
	if f.advertise == "" {
		f.advertise = cmp.Or(own, f.listen)
	} else if advertise, err := input.Address(f.advertise, cmp.Or(portOf(own), portOf(f.listen))); err == nil {
		f.advertise = advertise
	} else { // a single server works without it
		parse.Warn(log, fmt.Sprintf("--advertise %q: %v", f.advertise, err))
	}
	cfg.Peers, cfg.Join = peers, join
	return nil
}

// lacksColon reports whether an address does not have the form HOST:PORT, whatever its parts are.
func lacksColon(address string) bool {
	_, _, err := net.SplitHostPort(address)
	return err != nil
}

// portOf returns the port of an address; empty if it has none.
func portOf(address string) string {
	_, port, _ := input.HostPort(address)
	return port
}
