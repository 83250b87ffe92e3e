package keeper

import (
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func isMainThread() bool { return unix.Gettid() == unix.Getpid() }

func newEventFD() (int, error) { return unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK) }

// cloneInto makes a process start in the cgroup 2 group with this descriptor. -1 clears the
// setting.
func cloneInto(attributes *syscall.SysProcAttr, group int) {
	attributes.UseCgroupFD, attributes.CgroupFD = group >= 0, group
}

func dieWithParent(attributes *syscall.SysProcAttr) { attributes.Pdeathsig = syscall.SIGKILL }

// newAlarm returns a timer on the clock of Uptime. Go's timers stand still during a suspend.
func newAlarm() (*os.File, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), "alarm"), nil
}

// awaitAlarm waits until a time. It fails once the alarm is closed.
func awaitAlarm(alarm *os.File, at time.Duration) error {
	conn, err := alarm.SyscallConn()
	if err != nil {
		return err
	}
	expiry := unix.ItimerSpec{Value: unix.NsecToTimespec(int64(at))}
	// With a valid descriptor and time, the call cannot fail.
	if err := conn.Control(func(fd uintptr) { _ = unix.TimerfdSettime(int(fd), unix.TFD_TIMER_ABSTIME, &expiry, nil) }); err != nil {
		return err
	}
	var count [8]byte
	_, err = alarm.Read(count[:])
	return err
}
