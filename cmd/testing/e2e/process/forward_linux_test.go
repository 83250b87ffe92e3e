package process

import (
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/proxy"
	"golang.org/x/sys/unix"

	"muster/cmd/testing/need"
)

// closedPort returns a port that the test holds at all addresses, without listening.
func closedPort(t *testing.T) string {
	var all unix.Sockaddr = &unix.SockaddrInet6{}
	fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		all = &unix.SockaddrInet4{}
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	}
	require.NoError(t, err)
	t.Cleanup(func() { _ = unix.Close(fd) })
	require.NoError(t, unix.Bind(fd, all))
	all, err = unix.Getsockname(fd)
	require.NoError(t, err)
	if v4, ok := all.(*unix.SockaddrInet4); ok {
		return fmt.Sprint(v4.Port)
	}
	return fmt.Sprint(all.(*unix.SockaddrInet6).Port)
}

// forwardsTo waits until the last line of a forward names a host, and returns its local address.
func (c *Cluster) forwardsTo(forward *Program, host string) string {
	c.t.Helper()
	line := regexp.MustCompile(`muster: http://(127\.0\.0\.1:\d+) leads to port \d+ beside rank \d of w\S*, on ` + host + `\n$`)
	var found []string
	c.Eventually("a forward to "+host, func() bool { found = line.FindStringSubmatch(forward.Log()); return found != nil })
	return found[1]
}

// forwardWaits waits until the last line of a forward says that it has no rank.
func (c *Cluster) forwardWaits(forward *Program) {
	c.t.Helper()
	line := regexp.MustCompile(`muster: waiting to forward: .*\n$`)
	c.Eventually("a forward that waits", func() bool { return line.MatchString(forward.Log()) })
}

func TestForward(t *testing.T) {
	need.RealTime(t)
	t.Parallel()
	c, port := OneServer(t, "--lease", "10s"), serveChecksums(t, "tcp", "127.0.0.1:0")
	prints := func(p *Program, text string) {
		c.Eventually(text, func() bool { return strings.Contains(p.Log(), text) })
	}
	c.create(t, "w", 2, "exec sleep 1000", "--restart", "all")
	for _, bad := range []string{"0", "65536", "http", "1:", "1:2:3"} {
		c.refuses("is not a valid port", "forward", "w", bad)
	}
	c.refuses("address already in use; give another as LOCAL:"+port, "forward", "w", port)
	c.refuses("there is no", "forward", "none", "0:"+port)
	c.refuses("has no rank 2", "forward", "w/2", "0:"+port)

	forward := Start(t, "forward", "forward", "--servers", c.Addresses(), "w/1", "0:"+port)
	prints(forward, "waiting to forward: job w has no hosts now; see 'muster explain w'")
	startHost(t, c, "a")
	address := c.forwardsTo(forward, "a")
	idle, err := net.Dial("tcp", address)
	require.NoError(t, err)
	defer idle.Close()
	requireChecksum(t, proxy.Direct, address)

	closed := Start(t, "closed", "forward", "--servers", c.Addresses(), "w", "0:"+closedPort(t))
	refused, err := net.Dial("tcp", c.forwardsTo(closed, "a"))
	require.NoError(t, err)
	defer refused.Close()
	prints(closed, "beside the rank: start it, or check the port")
	require.Equal(t, 128+int(syscall.SIGTERM), closed.Stop())

	startHost(t, c, "b")
	c.must("drain", "a")
	require.Equal(t, address, c.forwardsTo(forward, "b"))
	requireChecksum(t, proxy.Direct, address)
	for _, conn := range []net.Conn{idle, refused} {
		require.NoError(t, conn.SetDeadline(time.Now().Add(patience)))
		_, err = conn.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
	}

	c.must("world", "stop", "w", "--wait")
	c.refuses("w has ended; see 'muster logs w'", "forward", "w", "0:"+port)
	c.create(t, "w", 2, "exec sleep 1000", "--replace") // another job, which it must not follow
	require.Zero(t, forward.Ended())
	prints(forward, "muster: w has ended\n")
}
