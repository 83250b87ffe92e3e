package sshd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"

	"muster/cmd/internal/sys/peer"
)

// For -R and -A the server listens, and opens a channel to the client for each connection. A port
// is on loopback, where every user of the machine reaches it. A Unix socket admits only the rank's
// account, and no job of another person. All listeners end with the SSH connection.

const (
	// maxListeners bounds the forwards of one SSH connection.
	maxListeners = 64
	// maxSocketDir leaves room for the ssh-agent's socket in the 108 bytes of an address.
	maxSocketDir = 70
	// acceptPause follows a failure to accept, which is usually a lack of descriptors.
	acceptPause = 100 * time.Millisecond
	// agentChannel is the type of a channel that leads to the client's ssh-agent.
	agentChannel = "auth-agent@openssh.com"
)

// endpoint is the place of a forward, as the client names it. The port of a Unix socket is 0.
type endpoint struct {
	Address string
	Port    uint32
}

// socketRequest is the content of the requests about Unix sockets (OpenSSH's PROTOCOL, 2.4).
type socketRequest struct{ Path string }

// listeners holds the listening sockets of one SSH connection. Safe for concurrent use.
type listeners struct {
	mu       sync.Mutex
	forwards map[endpoint][]net.Listener
	agent    net.Listener // for the client's ssh-agent; nil until a session requests it
	closed   bool
}

// serveRequests serves the global requests. A refusal also answers a keepalive.
func (s *server) serveRequests(requests <-chan *ssh.Request) {
	for request := range requests {
		is := func(name string, content any) bool {
			return request.Type == name && ssh.Unmarshal(request.Payload, content) == nil
		}
		var port endpoint
		var socket socketRequest
		var err error
		switch {
		case is("tcpip-forward", &port) && port.Port <= math.MaxUint16:
			err = s.forwardPort(request, port)
		case is("streamlocal-forward@openssh.com", &socket):
			err = s.forwardSocket(request, socket.Path)
		case is("cancel-tcpip-forward", &port):
			_ = request.Reply(s.listeners.cancel(port), nil)
		case is("cancel-streamlocal-forward@openssh.com", &socket):
			_ = request.Reply(s.listeners.cancel(endpoint{Address: socket.Path}), nil)
		default:
			_ = request.Reply(false, nil)
		}
		if err != nil {
			printNote(s.log, fmt.Sprint("cannot listen beside the rank: ", err))
			_ = request.Reply(false, nil)
		}
	}
}

// forwardPort starts a remote forward (-R) of a TCP port. After an error, the caller must reply.
func (s *server) forwardPort(request *ssh.Request, at endpoint) error {
	all, err := listenOnLoopback(at.Address, uint16(at.Port))
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("port %d is in use; give another, or 0 for a free one", at.Port)
	} else if err != nil {
		return err
	}
	var reply []byte
	if at.Port == 0 {
		at.Port = uint32(all[0].Addr().(*net.TCPAddr).Port)
		reply = ssh.Marshal(struct{ Port uint32 }{at.Port})
	}
	if err := s.listeners.add(at, all...); err != nil {
		return err
	}
	_ = request.Reply(true, reply) // first, since the client refuses channels of an unknown port
	for _, listener := range all {
		go s.accept(listener, "forwarded-tcpip", func(conn net.Conn) []byte {
			origin := conn.RemoteAddr().(*net.TCPAddr)
			return ssh.Marshal(portRequest{at.Address, at.Port, origin.IP.String(), uint32(origin.Port)})
		})
	}
	return nil
}

// listenOnLoopback listens at host if that is a loopback address. Any other host means localhost,
// as for sshd without GatewayPorts. Port 0 chooses a free one.
func listenOnLoopback(host string, port uint16) ([]net.Listener, error) {
	listen := func(ip netip.Addr) (net.Listener, error) {
		return net.Listen("tcp", netip.AddrPortFrom(ip, port).String())
	}
	if ip, _ := netip.ParseAddr(host); ip.IsLoopback() {
		only, err := listen(ip)
		return []net.Listener{only}, err
	}
	v4, err := listen(netip.AddrFrom4([4]byte{127, 0, 0, 1}))
	if err != nil {
		return nil, err
	}
	wantsAnyPort := port == 0
	port = uint16(v4.Addr().(*net.TCPAddr).Port)
	v6, err := listen(netip.IPv6Loopback())
	switch {
	case err == nil:
		return []net.Listener{v4, v6}, nil
	case errors.Is(err, syscall.EADDRINUSE): // another program has the port on ::1, and would get some clients
		defer v4.Close() // stays open during the retry, so that the kernel picks another port
		if wantsAnyPort {
			return listenOnLoopback(host, 0)
		}
		return nil, err
	default: // the machine has no IPv6
		return []net.Listener{v4}, nil
	}
}

// forwardSocket starts a remote forward of a Unix socket. After an error, the caller must reply.
func (s *server) forwardSocket(request *ssh.Request, path string) error {
	listener, err := listenPrivately(path)
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%.120q exists; remove it, or give another path", path)
	} else if err != nil {
		return err
	}
	if err := s.listeners.add(endpoint{Address: path}, listener); err != nil {
		return err
	}
	_ = request.Reply(true, nil)
	content := ssh.Marshal(struct{ Path, Reserved string }{Path: path})
	go s.accept(listener, "forwarded-streamlocal@openssh.com", func(net.Conn) []byte { return content })
	return nil
}

// listenPrivately creates a Unix socket for this account alone. Its Close removes the file.
func listenPrivately(path string) (net.Listener, error) {
	isAbstract := path == "" || path[0] == '@' // such a socket has no mode
	if isAbstract || strings.ContainsRune(path, 0) {
		return nil, fmt.Errorf("%.120q is not the path of a file", path)
	}
	cfg := net.ListenConfig{Control: func(_, _ string, conn syscall.RawConn) error {
		// Linux gives the file the mode of the socket, so no other user can connect before a chmod.
		return conn.Control(func(fd uintptr) { _ = syscall.Fchmod(int(fd), 0o600) })
	}}
	return cfg.Listen(context.Background(), "unix", path)
}

// forwardAgent returns the socket that leads to the client's ssh-agent. All sessions share it.
func (s *server) forwardAgent() (path string, err error) {
	if s.noAgent != "" {
		return "", errors.New(s.noAgent)
	}
	l := &s.listeners
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return "", net.ErrClosed
	}
	if l.agent == nil {
		l.agent, err = listenInNewDir()
		if err != nil {
			return "", err
		}
		go s.accept(l.agent, agentChannel, func(net.Conn) []byte { return nil })
	}
	return l.agent.Addr().String(), nil
}

// listenInNewDir creates the ssh-agent's socket in a new directory. It prefers the job's TMPDIR,
// which the host removes even if this process is killed.
func listenInNewDir() (net.Listener, error) {
	parent := os.TempDir()
	if len(parent) > maxSocketDir || !filepath.IsAbs(parent) {
		parent = "/tmp"
	}
	dir, err := os.MkdirTemp(parent, "ssh-")
	if err != nil {
		return nil, err
	}
	listener, err := listenPrivately(filepath.Join(dir, "agent"))
	if err != nil {
		_ = os.Remove(dir)
	}
	return listener, err
}

// accept joins each connection of a listener to a new channel, until the listener is closed.
func (s *server) accept(listener net.Listener, kind string, content func(net.Conn) []byte) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			time.Sleep(acceptPause)
			continue
		}
		err = s.goWithSlot(func() {
			defer conn.Close()
			err := s.guard.checkPeer(conn)
			if err == nil && kind == agentChannel {
				err = checkPeerLives(conn)
			}
			if err != nil {
				printNote(s.log, fmt.Sprintf("refused a connection to %s: %v", listener.Addr(), err))
				return
			}
			channel, requests, err := s.client.OpenChannel(kind, content(conn))
			if err == nil {
				join(channel, requests, conn)
			}
		})
		if err != nil {
			printNote(s.log, err)
			_ = conn.Close()
		}
	}
}

// checkPeerLives refuses a connection whose process has ended. The guard finds that process in no
// job, although it may have left the connection to a child.
func checkPeerLives(conn net.Conn) error {
	pid, _, err := peer.Of(conn.(*net.UnixConn))
	if err == nil && pid > 0 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
		return errors.New("the program that has connected has ended")
	}
	return nil
}

// add registers the listeners of a forward. If it fails, it closes them.
func (l *listeners) add(at endpoint, all ...net.Listener) (err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
		err = net.ErrClosed
	case l.forwards[at] != nil:
		err = errors.New("that forward exists already")
	case len(l.forwards) >= maxListeners:
		err = fmt.Errorf("%d forwards are open; cancel some", maxListeners)
	default:
		l.forwards[at] = all
		return nil
	}
	closeListeners(all)
	return err
}

// cancel closes the listeners of a forward, and reports whether it existed. Connections stay open.
func (l *listeners) cancel(at endpoint) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	all, found := l.forwards[at]
	delete(l.forwards, at)
	closeListeners(all)
	return found
}

// close ends all listeners, and removes their files.
func (l *listeners) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, all := range l.forwards {
		closeListeners(all)
	}
	if l.agent != nil {
		_ = l.agent.Close()
		_ = os.Remove(filepath.Dir(l.agent.Addr().String()))
	}
}

func closeListeners(all []net.Listener) {
	for _, listener := range all {
		_ = listener.Close()
	}
}
