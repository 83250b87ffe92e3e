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
	join, skipped, err := f.parseJoin()
	if err != nil {
		return err
	}
	parse.Warn(log, append(warnings, skipped)...)
	ownAddress := "" // It stays empty until the address of this node is known.
	isPeer := map[string]bool{}
	for _, p := range peers {
		isPeer[p.Address] = true
		if p.Name == f.node {
			ownAddress = p.Address
		}
	}
	// All servers may have the same flags, as in a StatefulSet: the peers form the cluster, and others
	// join them.
	joinsOnlyPeers := !slices.ContainsFunc(join, func(address string) bool { return !isPeer[address] })
	if ownAddress != "" && joinsOnlyPeers {
		join = nil
	}
	if len(peers) > 0 && ownAddress == "" && len(join) == 0 {
		return parse.Usagef("--node %s is not in --peers %s: list all nodes, including this one, or add --join for a later server",
			f.node, f.peers)
	}
	if err := f.completeListenPort(ownAddress); err != nil {
		return err
	}
	if ownAddress == "" {
		ownAddress = f.routedAddress(join)
	}
	f.listen = cmp.Or(f.listen, ownAddress, base.DefaultServer)
	f.completeAdvertise(ownAddress, log)
	cfg.Peers, cfg.Join = peers, join
	return nil
}

// parseJoin returns the addresses of --join. Wrong entries cause only a warning if another entry is
// valid, or if all have the form HOST:PORT.
func (f *serverFlags) parseJoin() (join []string, warning string, err error) {
	join, warning, err = parse.Servers("--join", f.join)
	if err == nil {
		return join, warning, nil
	}
	// Earlier releases accepted any entry with a colon. A server with such an entry must still start,
	// since it does not need --join once it is a member.
	join = input.Entries(f.join)
	if slices.ContainsFunc(join, lacksColon) {
		return nil, "", err
	}
	return join, err.Error(), nil
}

// completeListenPort checks --listen if it is given, and adds a port if it has none. ownAddress is
// the address of this node in --peers, or empty.
func (f *serverFlags) completeListenPort(ownAddress string) error {
	hasEmptyPort := !lacksColon(f.listen) && strings.HasSuffix(f.listen, ":") // "HOST:" means any free port.
	if f.listen == "" || hasEmptyPort {
		return nil
	}
	listen, err := input.Address(f.listen, cmp.Or(portOf(ownAddress), portOf(f.advertise), input.DefaultPort))
	if err != nil {
		return parse.Usagef("--listen %q: %w", f.listen, err)
	}
	f.listen = listen
	return nil
}

// routedAddress returns the address at which others reach a node that is not in --peers. It is
// empty if --listen names a host, or if the node has neither servers to join nor a port.
func (f *serverFlags) routedAddress(join []string) string {
	host, port, _ := net.SplitHostPort(f.listen)
	namesHost := host != "" && !net.ParseIP(host).IsUnspecified()
	isAloneWithoutPort := len(join) == 0 && port == ""
	if namesHost || isAloneWithoutPort {
		return ""
	}
	return net.JoinHostPort(agent.LocalAddress(join), cmp.Or(port, input.DefaultPort))
}

// completeAdvertise gives --advertise its default, or adds a port if it has none. A wrong address
// causes only a warning, since a single server works without it.
func (f *serverFlags) completeAdvertise(ownAddress string, log io.Writer) {
	if f.advertise == "" {
		f.advertise = cmp.Or(ownAddress, f.listen)
		return
	}
	advertise, err := input.Address(f.advertise, cmp.Or(portOf(ownAddress), portOf(f.listen)))
	if err != nil {
		parse.Warn(log, fmt.Sprintf("--advertise %q: %v", f.advertise, err))
		return
	}
	f.advertise = advertise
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
