package gpu

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	musterv1 "muster/proto/muster/v1"
)

// The monitor reads the log in passes, and stores its position for the next agent. That agent reads
// /dev/kmsg from the start, and skips the handled records by their sequence numbers. In a regular
// file it continues at the stored offset, unless the bytes before that have changed. A host that
// lives for one job stores nothing, and begins at the end of the log.

const (
	// logPause is the time between two passes over the log. Each has at most maxReads reads.
	logPause, maxReads = 20 * time.Millisecond, 1 << 14
	// maxRecord is the size of the kernel's longest record.
	maxRecord = 8 << 10
	// tailBytes is how much of a file shows whether it was replaced.
	tailBytes = 256
	// lookBack is the greatest age of a record that a new agent reports. The GPU may have been reset
	// since an older record, and a poll finds any fault that remains.
	lookBack = time.Hour
	// idleWaitMs bounds a wait for new records, so that followLog notices the end of its context.
	idleWaitMs = 1000
	// catchUpWait bounds how long CatchUp delays the report of a rank's exit.
	catchUpWait = time.Second
	// briefWait bounds CatchUp's wait for a poll if the log is readable, since that shows most faults.
	briefWait = 200 * time.Millisecond
)

// position is how far a log was handled.
type position struct {
	Seq    uint64 // the sequence number of the last record
	Sum    uint32 // the checksum of that record
	Offset int64  // in a regular file
	Tail   []byte // the bytes before Offset
}

// covers reports whether a record is the one at the position, or precedes it.
func (p position) covers(r record) bool {
	isLast := r.seq == p.Seq && r.sum == p.Sum
	return r.seq < p.Seq || isLast
}

// kernelLog reads lines from /dev/kmsg, a FIFO or a regular file.
type kernelLog struct {
	path     string
	fd       int           // -1 for a regular file, which is opened for each pass
	isKernel bool          // the source is /dev/kmsg, so the times of records are reliable
	opened   time.Duration // the uptime at which the log was opened

	mu          sync.Mutex
	closed      bool
	at, earlier position // how far this agent and the previous agent have read
	line        []byte   // the start of a line whose end has not arrived
	buffer      [maxRecord]byte
}

// CheckLog returns an error if a path cannot be Options.KernelLog.
func CheckLog(path string) error {
	var s unix.Stat_t
	if err := cmp.Or(unix.Stat(path, &s), unix.Access(path, unix.R_OK)); err != nil {
		return err
	}
	form := s.Mode & unix.S_IFMT
	isSupported := form == unix.S_IFREG || form == unix.S_IFIFO || isKmsg(&s) || path == os.DevNull
	if !isSupported {
		return errors.New("it is no regular file")
	}
	return nil
}

func openNonblocking(path string) (int, error) {
	return unix.Open(path, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
}

func isKmsg(s *unix.Stat_t) bool {
	const major, minor = 1, 11 // of /dev/kmsg
	return s.Mode&unix.S_IFMT == unix.S_IFCHR && uint64(s.Rdev) == unix.Mkdev(major, minor)
}

// openSource opens path, or duplicates the standard input if that is /dev/kmsg and the operator has
// named no log. systemd passes the log that way, so the rest of the service cannot open it.
func (m *Monitor) openSource(path string) (int, error) {
	var s unix.Stat_t
	if m.cfg.KernelLog != "" || unix.Fstat(unix.Stdin, &s) != nil || !isKmsg(&s) {
		return openNonblocking(path)
	}
	_, err := unix.Seek(unix.Stdin, 0, unix.SEEK_SET) // the agent before a reload has read from it
	err = cmp.Or(err, unix.SetNonblock(unix.Stdin, true))
	if err != nil {
		return -1, err
	}
	return unix.FcntlInt(uintptr(unix.Stdin), unix.F_DUPFD_CLOEXEC, 0)
}

// openLog sets m.log. It fails only for a log that the operator has named.
func (m *Monitor) openLog() (err error) {
	path := cmp.Or(m.cfg.KernelLog, filepath.Join(root, "dev/kmsg"))
	l := &kernelLog{path: path, opened: uptime(), at: m.state.Log, earlier: m.state.Log}
	if l.path == os.DevNull {
		return nil
	}
	l.fd, err = m.openSource(l.path)
	if err != nil && m.cfg.KernelLog != "" {
		return fmt.Errorf("--kernel-log %s: %w", l.path, err)
	}
	if err != nil {
		m.warn("cannot read the kernel's log, so only polls show faults of GPUs; "+
			"run install.sh again and restart the service, grant CAP_SYSLOG, or give --kernel-log", "error", err)
		return nil
	}
	if m.cfg.isTransient() {
		l.at.Offset, _ = unix.Seek(l.fd, 0, unix.SEEK_END)
	}
	var s unix.Stat_t
	_ = unix.Fstat(l.fd, &s)
	form := s.Mode & unix.S_IFMT
	if form == unix.S_IFREG {
		if m.cfg.isTransient() {
			l.at.Tail = tailOf(l.fd, l.at.Offset)
		}
		_ = unix.Close(l.fd)
		l.fd = -1
	}
	l.isKernel = form == unix.S_IFCHR
	m.log = l
	return nil
}

// uptime is the clock of the kernel's records, which omits suspends.
func uptime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &t)
	return time.Duration(t.Nano())
}

func tailOf(fd int, offset int64) []byte {
	tail := make([]byte, min(max(offset, 0), tailBytes))
	n, _ := unix.Pread(fd, tail, offset-int64(len(tail)))
	return tail[:max(n, 0)]
}

// followLog handles new records until ctx ends.
func (m *Monitor) followLog(ctx context.Context) {
	l := m.log
	if l == nil {
		return
	}
	goesOn := await(ctx, m.attached) // Run has set the cluster to report to
	for goesOn {
		if l.fd >= 0 {
			_, _ = unix.Poll([]unix.PollFd{{Fd: int32(l.fd), Events: unix.POLLIN}}, idleWaitMs)
		}
		m.readLog()
		goesOn = await(ctx, time.After(logPause))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	_ = unix.Close(l.fd)
}

// CatchUp looks for a fault that explains the failure of a rank. It reports the rest of the log,
// and waits a moment for a new poll, unless the last one hangs.
func (m *Monitor) CatchUp() {
	if m == nil {
		return
	}
	wait := catchUpWait
	if m.log != nil {
		wait = briefWait
	}
	m.mu.Lock()
	m.repeatSigns(m.cfg.Devices)
	polled := m.polled
	pollHangs := !m.busySince.IsZero() && time.Since(m.busySince) > wait
	if m.cfg.Poll == 0 || pollHangs {
		wait = 0
	}
	m.mu.Unlock()
	m.pollSoon.send()
	ctx, cancel := context.WithTimeout(context.Background(), catchUpWait)
	go func() {
		defer cancel()
		if m.log != nil && await(ctx, m.attached) {
			m.readLog()
		}
		select {
		case <-polled:
		case <-time.After(wait):
		}
	}()
	<-ctx.Done()
	m.reportWithheld(anyCard)
}

// readLog makes one pass over the log.
func (m *Monitor) readLog() {
	l := m.log
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}
	before := l.at
	if l.fd >= 0 {
		m.readLines(func(p []byte) (int, error) { return unix.Read(l.fd, p) })
	} else if fd, err := openNonblocking(l.path); err == nil {
		m.readFile(fd)
		_ = unix.Close(fd)
	}
	if l.at.Sum != before.Sum || l.at.Offset != before.Offset {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.state.Log = l.at
		m.changed.send()
	}
}

// readFile continues in a regular file, or begins again if its content was replaced.
func (m *Monitor) readFile(fd int) {
	l := m.log
	if l.at.Offset > 0 && bytes.Equal(tailOf(fd, l.at.Offset), l.at.Tail) {
		l.earlier = position{} // all further records are new, whatever their sequence numbers
	} else {
		l.at.Offset, l.at.Tail = 0, nil
		l.line = nil
	}
	m.readLines(func(p []byte) (int, error) {
		n, err := unix.Pread(fd, p, l.at.Offset)
		if n > 0 {
			tail := slices.Concat(l.at.Tail, p[:n])
			l.at.Tail = tail[max(0, len(tail)-tailBytes):]
			l.at.Offset += int64(n)
		}
		return n, err
	})
}

// readLines handles the lines that are ready. It drops the end of one that is too long.
func (m *Monitor) readLines(read func([]byte) (int, error)) {
	l := m.log
	for range maxReads {
		n, err := read(l.buffer[:])
		if errors.Is(err, unix.EPIPE) {
			m.warn("the kernel's log has overflowed, so a fault of a GPU may show only in nvidia-smi")
			m.pollSoon.send()
			continue
		}
		if n <= 0 {
			return
		}
		for part := range bytes.Lines(l.buffer[:n]) {
			l.line = append(l.line, part[:min(len(part), maxRecord-len(l.line))]...)
			if part[len(part)-1] == '\n' {
				m.handleLine(string(l.line))
				l.line = l.line[:0]
			}
		}
	}
}

func (m *Monitor) handleLine(line string) {
	l := m.log
	r, ok := parseRecord(line)
	if !ok || l.earlier.covers(r) {
		return
	}
	l.at.Seq, l.at.Sum = r.seq, r.sum
	var age time.Duration
	if l.isKernel && r.uptime < l.opened {
		age = uptime() - r.uptime
	}
	if age <= lookBack {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.handleRecord(r, age)
	}
}

// handleRecord applies a record to its card, and reports any fault. A record of an unknown GPU
// waits in m.unknown for the next poll. m.mu must be held.
func (m *Monitor) handleRecord(r record, age time.Duration) {
	switch c := m.cardAt(r.address); {
	case r.kind == switchFault:
		m.send(&musterv1.GPUNews{Kind: r.kind, Xid: r.xid, WithinNs: int64(age)})
	case c == nil:
		m.warn("the kernel's log has a fault of a GPU that this agent does not know", "address", r.address, "xid", r.xid)
		m.unknown = slices.DeleteFunc(m.unknown, func(o record) bool {
			return o.address == r.address && o.kind == r.kind && o.xid == r.xid
		})
		m.unknown = append(m.unknown[max(0, len(m.unknown)-maxCards):], r)
	case r.kind == drainedP2P:
		c.Draining = false
		m.reportGood(c, drainedP2P)
	case r.kind == sound:
		c.Due = wasReset
		m.pollSoon.send()
	default:
		m.fault(c, r.kind, r.xid, age)
	}
}
