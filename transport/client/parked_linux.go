package client

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// The files that a program with --standby inherits. Package keeper describes their use.
const journalFD, channelFD, hookFD = 60, 61, 62

func standby() (wasParked bool) {
	words := strings.Split(os.Getenv("MUSTER_STANDBY"), ",")
	if words[0] != strconv.Itoa(os.Getppid()) {
		return false // there is no standby, or this is a child of the program
	}
	_ = os.Unsetenv("MUSTER_STANDBY")
	if wasParked = slices.Contains(words, "parked"); wasParked {
		if err := awaitRun(); err != nil {
			os.Exit(1) // it must not go on as a second rank
		}
	}
	// A script that has run this program may have given the numbers to other files.
	isOurs := func(fd int) bool {
		target, _ := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
		return strings.HasPrefix(target, "/memfd:muster-")
	}
	if isOurs(journalFD) {
		_, _ = syscall.Write(journalFD, []byte("call\n")) // else the next start is cold
		_ = syscall.Close(journalFD)
	}
	if isOurs(hookFD) {
		_ = syscall.Close(hookFD)
	}
	if rest, ok := strings.CutPrefix(os.Getenv("PYTHONPATH"), fmt.Sprint("/proc/self/fd/", hookFD)); ok && rest == "" {
		_ = os.Unsetenv("PYTHONPATH")
	} else if ok {
		_ = os.Setenv("PYTHONPATH", rest[1:])
	}
	return wasParked
}

// awaitRun returns when this process has the variables and the files of a run.
func awaitRun() error {
	channel := os.NewFile(channelFD, "keeper")
	defer channel.Close()
	if _, err := channel.WriteString("ready\n"); err != nil {
		return err
	}
	var changes []byte
	for more := make([]byte, 4<<10); !bytes.HasSuffix(changes, []byte{0, 0}); {
		n, err := channel.Read(more)
		if err != nil {
			return err
		}
		changes = append(changes, more[:n]...)
	}
	if _, err := channel.WriteString("yes\n"); err != nil {
		return err
	}
	if err := receiveFiles(0, 1, 2, journalFD); err != nil {
		return err
	}
	for v := range strings.SplitSeq(strings.TrimRight(string(changes), "\x00"), "\x00") {
		if name, value, isSet := strings.Cut(v, "="); isSet {
			_ = os.Setenv(name, value) // the keeper sends only valid ones
		} else {
			_ = os.Unsetenv(name)
		}
	}
	return nil
}

// receiveFiles replaces some descriptors with those that the keeper sends.
func receiveFiles(targets ...int) error {
	rights := make([]byte, syscall.CmsgSpace(4*len(targets)))
	n, err := 0, error(syscall.EINTR)
	for errors.Is(err, syscall.EINTR) {
		_, n, _, _, err = syscall.Recvmsg(channelFD, make([]byte, 1), rights, syscall.MSG_CMSG_CLOEXEC)
	}
	if err != nil {
		return err
	}
	messages, err := syscall.ParseSocketControlMessage(rights[:n])
	if err != nil || len(messages) != 1 {
		return errors.New("the keeper has sent no files")
	}
	passed, err := syscall.ParseUnixRights(&messages[0])
	if err != nil || len(passed) != len(targets) {
		return errors.New("the keeper has sent other files")
	}
	for i, fd := range passed {
		err = errors.Join(err, syscall.Dup3(fd, targets[i], 0), syscall.Close(fd))
	}
	return err
}
