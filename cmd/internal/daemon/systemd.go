package daemon

import (
	"cmp"
	"context"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// systemdVariables are those with which systemd asks a service for notifications.
var systemdVariables = []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}

// Systemd sends the notifications of sd_notify(3). Outside a service it does nothing.
type Systemd struct {
	socket   string
	watchdog time.Duration // 0 = none
	// Variables has the removed variables as NAME=value, to be passed on if this process calls exec.
	Variables []string
}

// TakeSystemd removes systemd's variables from the environment, so that no child inherits them.
func TakeSystemd() *Systemd {
	s := &Systemd{socket: os.Getenv("NOTIFY_SOCKET")}
	if pid := os.Getenv("WATCHDOG_PID"); pid == "" || pid == strconv.Itoa(os.Getpid()) {
		s.watchdog, _ = time.ParseDuration(os.Getenv("WATCHDOG_USEC") + "us")
	}
	for _, name := range systemdVariables {
		if value, ok := os.LookupEnv(name); ok {
			s.Variables = append(s.Variables, name+"="+value)
			_ = os.Unsetenv(name)
		}
	}
	return s
}

// IsService reports whether systemd has started this process, and awaits its notifications.
func (s *Systemd) IsService() bool { return s.socket != "" }

// Supervise reports that the service has started, and later that ctx has ended. It feeds the
// watchdog for as long as status returns, so status should take the locks that the service needs.
// Readiness and the watchdog ignore other machines, since a restart cannot bring back a quorum.
func (s *Systemd) Supervise(ctx context.Context, log hclog.Logger, status func() string) (stop func()) {
	if s.socket == "" {
		return func() {}
	}
	send := func(message string) {
		if err := s.send(message); err != nil {
			log.Warn("cannot notify systemd", "error", err)
		}
	}
	send("READY=1")
	stopped, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for {
			send("WATCHDOG=1\nSTATUS=" + strings.ReplaceAll(status(), "\n", " "))
			select {
			case <-time.After(s.interval()):
				continue
			case <-ctx.Done():
			case <-stopped:
			}
			send("STOPPING=1\nSTATUS=stopping") // this ends the watchdog
			return
		}
	}()
	return func() {
		close(stopped)
		select {
		case <-done:
		case <-time.After(time.Second): // status may wait for a disk that hangs
		}
	}
}

// startPatience is how long a step of the start may delay readiness. A mistake that shows within
// this time still makes "systemctl start" fail.
const startPatience = 5 * time.Second

// Await covers a step before Supervise that waits for other machines. If the step takes long, Await
// reports that the service has started, and feeds the watchdog until done is called. Otherwise
// systemd would kill the service at its start timeout.
func (s *Systemd) Await(status string) (done func()) {
	if s.socket == "" {
		return func() {}
	}
	over := make(chan struct{})
	var sender sync.WaitGroup
	sender.Go(func() {
		pause := min(startPatience, cmp.Or(s.watchdog/4, startPatience))
		for {
			select {
			case <-over:
				return
			case <-time.After(pause):
				_ = s.send("READY=1\nWATCHDOG=1\nSTATUS=" + status) // Supervise logs a failure
			}
			pause = s.interval()
		}
	})
	return func() {
		close(over)
		sender.Wait()
	}
}

// interval returns the time between two notifications.
func (s *Systemd) interval() time.Duration {
	if s.watchdog > 0 {
		return min(2*time.Second, max(s.watchdog/4, time.Millisecond))
	}
	return 2 * time.Second
}

func (s *Systemd) send(message string) error {
	conn, err := net.Dial("unixgram", s.socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	_ = conn.SetWriteDeadline(time.Now().Add(time.Second))
	_, err = io.WriteString(conn, message)
	return err
}
