package sshd

import (
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"
)

const dialTimeout = 10 * time.Second

// portRequest is the content of a channel of the type direct-tcpip or forwarded-tcpip
// (RFC 4254).
type portRequest struct {
	Host       string
	Port       uint32
	Origin     string
	OriginPort uint32
}

// Forward runs in the client. It joins local to a port on the server's machine, at any address.
func Forward(server ssh.Conn, local net.Conn, port uint16) error {
	anyAddress := portRequest{Host: "0.0.0.0", Port: uint32(port)}
	channel, requests, err := server.OpenChannel("direct-tcpip", ssh.Marshal(anyAddress))
	if err == nil {
		join(channel, requests, local)
	}
	return err
}

// serveConnection joins a channel to a socket, or returns why it must be refused.
func (s *server) serveConnection(request ssh.NewChannel) (err error) {
	var port portRequest
	var socket struct {
		Path string
		Rest []byte `ssh:"rest"`
	}
	var conn net.Conn
	switch kind, data := request.ChannelType(), request.ExtraData(); {
	case kind == "direct-tcpip" && ssh.Unmarshal(data, &port) == nil && port.Port <= math.MaxUint16:
		name, _ := os.Hostname()
		own := machine{name: name, addresses: ownAddresses, dial: s.guard.dialPort}
		conn, err = own.connect(port.Host, uint16(port.Port))
	case kind == "direct-streamlocal@openssh.com" && ssh.Unmarshal(data, &socket) == nil:
		conn, err = s.guard.dialSocket(socket.Path)
	default:
		err = fmt.Errorf("the request for a channel of the type %.40q is unknown or malformed", kind)
	}
	if err != nil {
		return err
	}
	defer conn.Close()
	if channel, requests, err := request.Accept(); err == nil {
		join(channel, requests, conn)
	}
	return nil
}

// machine is the rank's machine. Forwarded connections may reach no other.
type machine struct {
	name      string
	addresses func() []netip.Addr // other than loopback
	dial      func(network, address string) (net.Conn, error)
}

// connect dials a port of this machine. It resolves no name, so DNS cannot lead it elsewhere. It
// skips an address where another person's job listens (errForeign), since the user's program may
// listen at the next. If all fail, it prefers errForeign to the first error.
func (m machine) connect(host string, port uint16) (net.Conn, error) {
	candidates := []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}
	ip, _ := netip.ParseAddr(host)
	ip = ip.Unmap().WithZone("")
	switch {
	case strings.EqualFold(host, "localhost"):
	case ip.IsUnspecified() || strings.EqualFold(host, m.name):
		candidates = append(candidates, m.addresses()...)
	case ip.IsLoopback() || slices.Contains(m.addresses(), ip):
		candidates = []netip.Addr{ip}
	default:
		return nil, fmt.Errorf("cannot connect to %.80q: a forward reaches only the rank's machine; use localhost", host)
	}
	var dialErr error
	for _, ip := range candidates {
		conn, err := m.dial("tcp", netip.AddrPortFrom(ip, port).String())
		if err == nil {
			return conn, nil
		}
		if dialErr == nil || errors.Is(err, errForeign) {
			dialErr = err
		}
	}
	if errors.Is(dialErr, syscall.ECONNREFUSED) {
		return nil, fmt.Errorf("no program listens on port %d beside the rank: start it, or check the port", port)
	}
	return nil, dialErr
}

// ownAddresses returns the global unicast addresses of the interfaces that are up. Kubernetes puts
// its service addresses, which lead to other machines, on an interface that is down.
func ownAddresses() (own []netip.Addr) {
	interfaces, _ := net.Interfaces()
	for _, each := range interfaces {
		if each.Flags&net.FlagUp == 0 {
			continue
		}
		addresses, _ := each.Addrs()
		for _, address := range addresses {
			if prefix, _ := netip.ParsePrefix(address.String()); prefix.Addr().IsGlobalUnicast() {
				own = append(own, prefix.Addr())
			}
		}
	}
	return own
}

// join copies between channel and conn, and passes on each half-close. The caller closes conn.
func join(channel ssh.Channel, requests <-chan *ssh.Request, conn net.Conn) {
	defer channel.Close()
	done := make(chan struct{}, 2)
	go func() {
		ssh.DiscardRequests(requests) // until the peer closes the channel, and so reads no more
		done <- struct{}{}
	}()
	go func() {
		if _, err := io.Copy(channel, conn); err != nil {
			_ = channel.Close()
		}
		_ = channel.CloseWrite()
		done <- struct{}{}
	}()
	_, _ = io.Copy(conn, channel)
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite()
	}
	<-done
}
