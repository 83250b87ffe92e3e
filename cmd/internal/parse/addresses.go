package parse

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"muster/raftnode/peers"
	"muster/transport/input"
)

// Servers parses a list of server addresses. A client needs only one working server, so invalid
// entries cause a warning instead of an error if a valid entry remains.
func Servers(flag, list string) (addresses []string, warning string, err error) {
	addresses, err = input.Servers(list)
	switch {
	case err == nil:
		return addresses, "", nil
	case len(addresses) == 0:
		return nil, "", Usagef("%s %w", flag, err)
	}
	return addresses, fmt.Sprintf("%s %v; using the other servers", flag, err), nil
}

// ReadServer is the Reader of the address of one server.
func ReadServer(text string) (clean, warning string, err error) {
	if text == "" {
		return "", "", nil
	}
	clean, err = input.Address(text, input.DefaultPort)
	return clean, "", err
}

// ReadHeads is the Reader of the machines of --head. Their clean form is NAME or NAME:PORT, with
// commas between them. A list in that form stays as it is, since a job's name follows from it.
func ReadHeads(text string) (clean, warning string, err error) {
	heads, err := input.Hosts(text)
	if err != nil {
		return "", "", err
	}
	for i, head := range heads {
		switch host, port, err := input.HostPort(head); {
		case err != nil || host == "":
			return "", "", fmt.Errorf("%.80q: give a node as NAME or NAME:PORT", head)
		case port != "":
			heads[i] = net.JoinHostPort(host, port)
		case head != host && strings.Contains(host, ":"): // An IPv6 address keeps its brackets.
			heads[i] = "[" + host + "]"
		default:
			heads[i] = host
		}
	}
	return strings.Join(heads, ","), "", nil
}

var spacedEquals = lazily(`\s*=\s*`)

// Peers parses a list of NAME=ADDRESS, in which both sides may have ranges: n[1-3]=gpu[4-6]. A peer
// without a name takes its host name, or for an IP address n1, n2 and so on by its position.
func Peers(list string) (nodes []peers.Peer, warnings []string, err error) {
	entries := input.Entries(spacedEquals().ReplaceAllString(list, "="))
	for _, entry := range entries {
		names, addresses, err := expandPeers(entry)
		if err != nil {
			return nil, nil, err
		}
		if len(nodes)+len(addresses) > maxPeers {
			return nil, nil, Usagef("--peers: give at most %d nodes", maxPeers)
		}
		named := len(names) > 0
		for i, address := range addresses {
			peer, err := unnamedPeer(address, len(nodes)+1)
			if err != nil {
				// An invalid NAME=HOST:PORT among several entries is only a warning. Earlier releases accepted
				// it, and the other peers may form a majority.
				_, _, malformed := net.SplitHostPort(address)
				if malformed != nil || !named || len(entries) == 1 {
					return nil, nil, Usagef("--peers: %.80q: %w", entry, err)
				}
				peer.Address = address
				warnings = append(warnings, fmt.Sprintf("--peers: %.80q: %v", entry, err))
			}
			if named {
				peer.Name = names[i]
			}
			nodes = append(nodes, peer)
		}
	}
	return nodes, warnings, nil
}

// expandPeers expands the ranges in one entry of --peers. It returns a name for each address, or no
// names if the entry is only an address.
func expandPeers(entry string) (names, addresses []string, _ error) {
	name, address, named := strings.Cut(entry, "=")
	if !named {
		name, address = "", entry
	}
	names, nameErr := input.Hosts(name)
	addresses, addressErr := input.Hosts(address)
	if err := cmp.Or(nameErr, addressErr); err != nil {
		return nil, nil, Usagef("--peers: %w", err)
	}
	arePaired := len(names) > 0 && len(names) == len(addresses)
	if named && !arePaired {
		return nil, nil, Usagef("--peers: %.80q: "+
			"each peer is name=host:port, and a range of names requires an equally long range of addresses", entry)
	}
	return names, addresses, nil
}

// maxPeers keeps the ranges of --peers from expanding without bound.
const maxPeers = 1024

func unnamedPeer(address string, position int) (peers.Peer, error) {
	address, err := input.Address(address, input.DefaultPort)
	name, _, _ := net.SplitHostPort(address)
	_, ipErr := netip.ParseAddr(name)
	isIP := ipErr == nil
	if isIP || name == "" {
		name = fmt.Sprintf("n%d", position)
	}
	return peers.Peer{Name: name, Address: address}, err
}
