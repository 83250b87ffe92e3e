package client

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"

	"muster/transport/input"
	"muster/transport/rpcstatus"
	"muster/transport/smallfile"
	"muster/transport/tlsconf"
)

// Servers returns the addresses to give to another client: the present servers, as far as this one
// has learned them, and any other address of Config that works.
func (c *Client) Servers() []string { return c.servers.useful() }

// Connected returns the first address to which the client has a connection, or else the first.
func (c *Client) Connected() string {
	s := c.servers
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addresses[max(0, slices.IndexFunc(s.addresses, func(a string) bool { return s.byAddress[a].conn.GetState() == connectivity.Ready }))]
}

func (s *servers) useful() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(s.addresses), func(a string) bool {
		isAlias := slices.Contains(s.configured, a) && (len(s.present) == 0 || s.byAddress[a].current)
		return !isAlias && !slices.Contains(s.present, a)
	})
}

// rememberedPath returns the file for Config.RememberServers; empty without a home directory.
func rememberedPath(configured []string) string {
	return input.ConfigPath(fmt.Sprintf("servers/%.8x", sha256.Sum256([]byte(strings.Join(configured, ",")))))
}

// readServers returns the list that a client with the same configuration has stored. After the
// configuration was changed, it may belong to another cluster.
func readServers(path string, configured []string) []string {
	text, _ := smallfile.Read(path) // they are only hints
	if list, ok := strings.CutPrefix(text, strings.Join(configured, ",")+"\n"); ok {
		return splitServers(list)
	}
	return nil
}

// load adds the stored servers.
func (s *servers) load() {
	s.stored = s.configured
	if list := readServers(s.file, s.configured); len(list) > 0 {
		s.stored, s.present = list, s.addAll(list)
		for address, server := range s.byAddress {
			server.former = !slices.Contains(list, address)
		}
	}
}

// candidates returns the addresses to call. It omits former members unless all others have failed,
// since another cluster may have their addresses now. Called with mu held.
func (s *servers) candidates() []string {
	others := slices.DeleteFunc(slices.Clone(s.addresses), func(a string) bool { return s.byAddress[a].former })
	if slices.ContainsFunc(others, func(a string) bool { return s.byAddress[a].failure == nil }) {
		return others
	}
	return slices.Clone(s.addresses)
}

// addAll adds servers, and returns those that it has tried to.
func (s *servers) addAll(list []string) []string {
	list = list[:min(len(list), maxServers)]
	for _, address := range list {
		_ = s.add(address) // an invalid address is of no use
	}
	return list
}

// setPresent records the members of the cluster, and drops former ones that do not answer.
func (s *servers) setPresent(list []string) {
	if len(list) == 0 { // of a single server
		return
	}
	s.storing.Lock()
	defer s.storing.Unlock()
	var dropped []*grpc.ClientConn
	list = s.addAll(list)
	s.mu.Lock()
	s.addresses = slices.DeleteFunc(s.addresses, func(a string) bool {
		server := s.byAddress[a]
		if slices.Contains(list, a) {
			server.former = false
			return false
		}
		if slices.Contains(s.present, a) {
			server.current, server.former = false, true
		}
		if server.failure == nil || slices.Contains(s.configured, a) {
			return false
		}
		dropped = append(dropped, server.conn)
		delete(s.byAddress, a)
		return true
	})
	s.present = list
	s.mu.Unlock()
	for _, conn := range dropped {
		_ = conn.Close()
	}
	if now := s.useful(); s.file != "" && !slices.Equal(now, s.stored) &&
		tlsconf.WritePrivate(s.file, strings.Join(s.configured, ",")+"\n"+strings.Join(now, ",")+"\n") == nil {
		s.stored = now
	}
}

// discover learns the servers from the answer to any call.
func (s *servers) discover(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	s.mu.Lock()
	known := strings.Join(s.present, ",")
	s.mu.Unlock()
	if strings.ContainsFunc(known, func(r rune) bool { return r < ' ' || r > '~' }) {
		known = "" // gRPC would refuse the call
	}
	var trailer metadata.MD
	err := invoke(metadata.AppendToOutgoingContext(ctx, rpcstatus.ServersKey, known), method, req, reply, conn, append(options, grpc.Trailer(&trailer))...)
	for _, list := range trailer[rpcstatus.FormerServersKey] {
		s.addAll(splitServers(list))
	}
	for _, list := range trailer[rpcstatus.ServersKey] {
		s.mu.Lock()
		if server := s.byAddress[strings.TrimPrefix(conn.Target(), scheme)]; server != nil {
			server.current, server.former = true, false
		}
		s.mu.Unlock()
		s.setPresent(splitServers(list))
	}
	return err
}
