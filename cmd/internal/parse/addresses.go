package parse

import (
	"net"
	"strings"

	"muster/raftnode/peers"
)

func Peers(list string) ([]peers.Peer, error) {
	var nodes []peers.Peer
	for _, entry := range strings.Split(list, ",") {
		if entry = strings.TrimSpace(entry); entry == "" {
			continue
		}
		name, address, ok := strings.Cut(entry, "=")
		if _, _, err := net.SplitHostPort(address); !ok || name == "" || err != nil {
			return nil, Usagef("--peers: %q: each peer is name=host:port", entry)
		}
		nodes = append(nodes, peers.Peer{Name: name, Address: address})
	}
	return nodes, nil
}
