package sshd

import (
	"encoding/binary"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

// setModes applies the client's control characters, such as Ctrl-C, and four common flags to a
// terminal. modes is a list of one-byte codes, each with a 32-bit value (RFC 4254, section 8).
// Other codes and all errors are ignored, which leaves the terminal's defaults.
func setModes(fd int, modes []byte) {
	t, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return
	}
	controlChars := map[byte]int{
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
		modeBytes    = 5
		endOfModes   = 0
		disabledChar = 255 // SSH's value for a disabled control character
	)
	for ; len(modes) >= modeBytes && modes[0] != endOfModes; modes = modes[modeBytes:] {
		code := modes[0]
		value := binary.BigEndian.Uint32(modes[1:])
		if index, ok := controlChars[code]; ok {
			t.Cc[index] = byte(value % disabledChar) // turns 255 into 0, which means disabled on Linux
		} else if flag, ok := flags[code]; ok {
			*flag.word &^= flag.bit
			if value != 0 {
				*flag.word |= flag.bit
			}
		}
	}
	_ = unix.IoctlSetTermios(fd, unix.TCSETS, t)
}
