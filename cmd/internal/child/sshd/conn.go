package sshd

import (
	"bufio"
	"errors"
	"io"
	"net"
	"runtime"
	"sync"
	"time"
)

// batchSize is the capacity of a pipe.
const batchSize = 64 << 10

// Conn makes a connection for package ssh from its two directions. It has no deadlines.
//
// Package ssh writes each packet in pieces, and the cluster's leader would relay each piece as a
// frame. So the connection writes in the background, and combines the pieces that have accumulated.
func Conn(in io.ReadCloser, out io.Writer) net.Conn {
	s := &stream{Reader: bufio.NewReaderSize(in, batchSize), Closer: in, out: out}
	s.hasRoom.L = &s.mu
	return s
}

type stream struct {
	io.Reader
	io.Closer
	out io.Writer

	mu       sync.Mutex
	hasRoom  sync.Cond
	pending  []byte // Write appends to it
	batch    []byte // flush is writing it
	flushing bool
	err      error
}

func (s *stream) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) >= batchSize && s.err == nil {
		s.hasRoom.Wait()
	}
	if s.err != nil {
		return 0, s.err
	}
	s.pending = append(s.pending, p...)
	if !s.flushing {
		s.flushing = true
		go s.flush()
	}
	return len(p), nil
}

func (s *stream) flush() {
	runtime.Gosched() // other goroutines may have more to write
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pending) > 0 && s.err == nil {
		s.pending, s.batch = s.batch[:0], s.pending
		s.hasRoom.Broadcast()
		s.mu.Unlock()
		_, err := s.out.Write(s.batch)
		s.mu.Lock()
		s.err = err
	}
	s.flushing = false
	s.hasRoom.Broadcast()
}

func (*stream) LocalAddr() net.Addr              { return &net.UnixAddr{} }
func (*stream) RemoteAddr() net.Addr             { return &net.UnixAddr{} }
func (*stream) SetDeadline(time.Time) error      { return errors.ErrUnsupported }
func (*stream) SetReadDeadline(time.Time) error  { return errors.ErrUnsupported }
func (*stream) SetWriteDeadline(time.Time) error { return errors.ErrUnsupported }
