package sshd

import (
	"encoding/binary"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

// setModes gives a terminal the client's keys, and the modes in which people's terminals differ.
// Each of modes is a code and a 32-bit value.
func setModes(fd int, modes []byte) {
	t, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return
	}
	keys := map[byte]int{
		ssh.VINTR: unix.VINTR, ssh.VQUIT: unix.VQUIT, ssh.VERASE: unix.VERASE, ssh.VKILL: unix.VKILL, ssh.VEOF: unix.VEOF,
		ssh.VSTART: unix.VSTART, ssh.VSTOP: unix.VSTOP, ssh.VSUSP: unix.VSUSP, ssh.VWERASE: unix.VWERASE,
	}
	flags := map[byte]struct {
		word *uint32
		bit  uint32
	}{
		ssh.IUTF8: {&t.Iflag, unix.IUTF8}, ssh.IXON: {&t.Iflag, unix.IXON},
		ssh.ECHO: {&t.Lflag, unix.ECHO}, ssh.ONLCR: {&t.Oflag, unix.ONLCR},
	}
	const (
		modeBytes  = 5
		endOfModes = 0
		noKey      = 255 // Linux has 0 for that
	)
	for ; len(modes) >= modeBytes && modes[0] != endOfModes; modes = modes[modeBytes:] {
		code := modes[0]
		value := binary.BigEndian.Uint32(modes[1:])
		if key, ok := keys[code]; ok {
			t.Cc[key] = byte(value % noKey)
		} else if flag, ok := flags[code]; ok {
			*flag.word &^= flag.bit
			if value != 0 {
				*flag.word |= flag.bit
			}
		}
	}
	_ = unix.IoctlSetTermios(fd, unix.TCSETS, t)
}
