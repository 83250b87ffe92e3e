package sshd

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"muster/cmd/internal/sys/peer"
)

// The jobs of a machine share its ports, and often an account. So a forward to port 8888 may find
// the notebook of another person, and would send it the user's token. For each connection, the
// server finds the socket or the process at the other end. It cannot see the processes of other
// accounts, so it asks the host's agent whether they belong to another person's job.
//
// The agent and the server may be of different releases: only add to Question and Answer.

const (
	// askTimeout includes the time that an agent needs to replace itself.
	askTimeout = 20 * time.Second
	askPause   = 50 * time.Millisecond
	// approvalTime is how long approvals are cached, since a browser opens many connections. An
	// approval is for one socket, so it never covers the next program on that port.
	approvalTime = 10 * time.Second
	// maxNamedPorts bounds the ports in a refusal.
	maxNamedPorts = 16
)

// Question names either a TCP socket, by its inode, or a process. User is the account of either.
type Question struct {
	Socket  uint64
	Process int
	User    uint32
}

// WithRealUser returns the question with the account that the host sees. The agent calls it, since
// a server in a container sees all other accounts as one.
func (q Question) WithRealUser() Question {
	const unmapped = 65534 // the uid that Linux shows for accounts outside a user namespace
	if q.User != unmapped {
		return q
	}
	if q.Socket == 0 {
		if info, err := os.Stat(fmt.Sprint("/proc/", q.Process)); err == nil {
			q.User = info.Sys().(*syscall.Stat_t).Uid
		}
		return q
	}
	_ = scanSockets(func(s Socket) bool { // after an error, q.User stays unmapped
		if s.Inode == q.Socket {
			q.User = s.User
		}
		return s.Inode != q.Socket
	})
	return q
}

// Answer contains nothing about the other job, which may be private.
type Answer struct {
	// Foreign means that a job of another person has the socket or the process.
	Foreign bool
	// OwnPorts are the sorted ports on which the server's own job listens. It is set only for a
	// foreign socket.
	OwnPorts []uint16
}

var errForeign = errors.New("belongs to another person's job")

// guard checks the other end of connections. Safe for concurrent use.
type guard struct {
	ask func(Question) (Answer, error) // nil if the agent offers no checks; then every connection is allowed

	mu       sync.Mutex // the agent takes one question at a time
	approved map[Question]bool
	since    time.Time // when approved was last emptied
}

// dialPort connects to a TCP address. The first check keeps a foreign program from even seeing a
// connection. The second one precedes all data, and finds a program that took the port in between.
func (g *guard) dialPort(network, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err == nil {
		err = g.checkPort(to, nil)
	}
	if err != nil {
		return nil, err
	}
	conn, err := net.DialTimeout(network, address, dialTimeout)
	if err != nil {
		return nil, err
	}
	if err := g.checkPort(to, conn); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return conn, nil
}

// checkPort fails if another person's job listens at to. conn is nil, or a connection to there.
func (g *guard) checkPort(to netip.AddrPort, conn net.Conn) error {
	if g.ask == nil {
		return nil
	}
	listeners, err := Listeners()
	sockets := receivers(listeners, to)
	if err == nil && len(sockets) == 0 && conn != nil { // the listener has closed since it accepted conn
		sockets, err = acceptedEnds(conn.LocalAddr().(*net.TCPAddr).AddrPort(), to)
	}
	if err != nil {
		return fmt.Errorf("cannot check who listens on port %d: %w", to.Port(), err)
	}
	for _, s := range sockets {
		answer, err := g.askCached(Question{Socket: s.Inode, User: s.User})
		if err != nil {
			return err
		}
		if answer.Foreign {
			return fmt.Errorf("port %d %w; %s", to.Port(), errForeign, describePorts(answer.OwnPorts))
		}
	}
	return nil
}

func describePorts(own []uint16) string {
	switch len(own) {
	case 0:
		return "no port of yours was found on this machine: wait for your program, or give it another port"
	case 1:
		return fmt.Sprintf("yours listens on port %d: forward to that one", own[0])
	}
	var names []string
	for _, port := range own[:min(len(own), maxNamedPorts)] {
		names = append(names, fmt.Sprint(port))
	}
	if len(own) > maxNamedPorts {
		names = append(names, "and more")
	}
	return fmt.Sprintf("yours listens on ports %s: forward to one of those", strings.Join(names, ", "))
}

// dialSocket connects to a Unix socket.
func (g *guard) dialSocket(path string) (net.Conn, error) {
	conn, err := net.DialTimeout("unix", path, dialTimeout)
	if err != nil {
		return nil, err
	}
	if err := g.checkPeer(conn); err != nil {
		_ = conn.Close()
		return nil, fmt.Errorf("cannot connect to %.120q: %w", path, err)
	}
	return conn, nil
}

// checkPeer checks the process at the other end of a Unix socket. It allows any TCP connection.
func (g *guard) checkPeer(conn net.Conn) error {
	socket, isUnix := conn.(*net.UnixConn)
	if !isUnix || g.ask == nil {
		return nil
	}
	pid, user, err := peer.Of(socket)
	if err != nil {
		return err
	}
	answer, err := g.askCached(Question{Process: pid, User: user})
	if answer.Foreign {
		return fmt.Errorf("the other program %w", errForeign)
	}
	return err
}

// askCached queries the agent, unless it has approved the same question within approvalTime.
func (g *guard) askCached(q Question) (Answer, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.since) > approvalTime {
		g.approved = map[Question]bool{}
		g.since = time.Now()
	}
	if g.approved[q] {
		return Answer{}, nil
	}
	answer, err := g.ask(q)
	if err != nil {
		return Answer{}, fmt.Errorf(
			"cannot check whose program is at the other end: the host's agent does not respond (%w); connect again", err)
	}
	g.approved[q] = !answer.Foreign
	return answer, nil
}

// askAgent repeats a question until it has an answer, or askTimeout has passed.
func askAgent(agent Settings, q Question) (Answer, error) {
	deadline := time.Now().Add(askTimeout)
	for {
		answer, err := askOnce(agent, q, deadline)
		if err == nil || time.Now().After(deadline) {
			return answer, err
		}
		time.Sleep(askPause)
	}
}

func askOnce(agent Settings, q Question, deadline time.Time) (answer Answer, err error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: agent.Guard})
	if err != nil {
		return answer, err
	}
	defer conn.Close()
	// Any user can take the address while the agent is away.
	pid, user, err := peer.Of(conn)
	isTrusted := user == 0 || int(user) == os.Geteuid() || (pid != 0 && pid == agent.GuardPid)
	if err != nil || !isTrusted {
		return answer, errors.New("another user has its socket")
	}
	_ = conn.SetDeadline(deadline)
	if err := json.NewEncoder(conn).Encode(q); err != nil {
		return answer, err
	}
	err = json.NewDecoder(conn).Decode(&answer)
	return answer, err
}
