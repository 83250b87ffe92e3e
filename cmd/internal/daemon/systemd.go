package daemon

import (
	"context"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
)

// systemdVariables are those with which systemd asks a service for notifications.
var systemdVariables = []string{"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"}

// Systemd sends the notifications of sd_notify(3). Outside a service it does nothing.
type Systemd struct {
	socket   string
	watchdog time.Duration // 0 = none
	// Variables are for a binary that replaces this one in its process.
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

// Supervise reports that the service has started, and later that ctx has ended. It feeds the
// watchdog for as long as status returns, so status should take the locks that the service needs.
// Neither depends on other machines: a restart cannot bring back a quorum.
func (s *Systemd) Supervise(ctx context.Context, log hclog.Logger, status func() string) (stop func()) {
	if s.socket == "" {
		return func() {}
	}
	interval := 2 * time.Second
	if s.watchdog > 0 {
		interval = min(interval, max(s.watchdog/4, time.Millisecond))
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
			case <-time.After(interval):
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
