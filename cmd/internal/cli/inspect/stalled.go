package inspect

import (
	"io"
	"net"
	"sync"
	"time"
)

// stallPatience is how long a write may block before the user is warned.
const stallPatience = time.Minute

// watchedWriter reports its first write that blocks for stallPatience. The write goes on.
type watchedWriter struct {
	to     io.Writer
	report func()
}

func watchWrites(to io.Writer, report func()) io.Writer {
	return watchedWriter{to, sync.OnceFunc(report)}
}

func (w watchedWriter) Write(p []byte) (int, error) {
	timer := time.AfterFunc(stallPatience, w.report)
	defer timer.Stop()
	return w.to.Write(p)
}

// watchedConn is a TCP connection that writes through watchWrites.
type watchedConn struct {
	net.Conn
	watched io.Writer
}

func (c watchedConn) Write(p []byte) (int, error) { return c.watched.Write(p) }

func (c watchedConn) CloseWrite() error { return c.Conn.(*net.TCPConn).CloseWrite() }
