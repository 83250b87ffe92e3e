package sshd

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// stateListen is TCP_LISTEN, as /proc/net/tcp prints it.
const stateListen = "0A"

// Socket is a TCP socket of this machine. IPv4-mapped addresses appear as plain IPv4.
type Socket struct {
	Local, Remote netip.AddrPort
	User          uint32
	Inode         uint64 // 0 while no process has accepted the connection
	listens       bool
}

// Listeners returns the sockets that listen. The kernel lists those first, so the connections of a
// busy machine are not read.
func Listeners() (all []Socket, err error) {
	err = scanSockets(func(s Socket) bool {
		if s.listens {
			all = append(all, s)
		}
		return s.listens
	})
	return all, err
}

// receivers returns the listeners that may get a connection to an address. Linux prefers the exact
// address, then the IPv4 wildcard, then the IPv6 wildcard.
func receivers(listeners []Socket, to netip.AddrPort) []Socket {
	preferred := []netip.Addr{to.Addr().WithZone(""), netip.IPv6Unspecified()}
	if to.Addr().Is4() {
		preferred = slices.Insert(preferred, 1, netip.IPv4Unspecified())
	}
	for _, ip := range preferred {
		bound := netip.AddrPortFrom(ip, to.Port())
		found := slices.DeleteFunc(slices.Clone(listeners), func(s Socket) bool { return s.Local != bound })
		if len(found) > 0 {
			return found
		}
	}
	return nil
}

// acceptedEnds returns the server's socket of a local connection, if a process has accepted it.
func acceptedEnds(from, to netip.AddrPort) (ends []Socket, err error) {
	err = scanSockets(func(s Socket) bool {
		if s.Local == to && s.Remote == from && s.Inode != 0 {
			ends = append(ends, s)
		}
		return len(ends) == 0
	})
	return ends, err
}

// scanSockets reads the table of IPv4 and that of IPv6, each until visit returns false.
func scanSockets(visit func(Socket) bool) error {
	if err := scanTable("/proc/net/tcp", visit); err != nil {
		return err
	}
	if err := scanTable("/proc/net/tcp6", visit); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil // the machine has no IPv6
}

func scanTable(path string, visit func(Socket) bool) error {
	table, err := os.Open(path)
	if err != nil {
		return err
	}
	defer table.Close()
	lines := bufio.NewScanner(table)
	for lines.Scan() {
		if s, ok := parseSocket(lines.Text()); ok && !visit(s) {
			break
		}
	}
	return lines.Err()
}

// parseSocket parses a line of /proc/net/tcp or tcp6. It returns false for the heading.
func parseSocket(line string) (s Socket, ok bool) {
	// These are the indexes of the columns.
	const local, remote, state, user, inode = 1, 2, 3, 7, 9
	columns := strings.Fields(line)
	if len(columns) <= inode {
		return s, false
	}
	s = Socket{
		Local: parseAddress(columns[local]), Remote: parseAddress(columns[remote]),
		listens: columns[state] == stateListen,
	}
	_, err := fmt.Sscan(columns[user]+" "+columns[inode], &s.User, &s.Inode)
	return s, err == nil
}

// parseAddress reads ADDRESS:PORT in hexadecimal. The address consists of 32-bit words in the byte
// order of the machine.
func parseAddress(text string) netip.AddrPort {
	const wordDigits = 8
	words, portDigits, _ := strings.Cut(text, ":")
	var raw []byte
	for ; len(words) >= wordDigits; words = words[wordDigits:] {
		word, _ := strconv.ParseUint(words[:wordDigits], 16, 32)
		raw = binary.NativeEndian.AppendUint32(raw, uint32(word))
	}
	ip, _ := netip.AddrFromSlice(raw)
	port, _ := strconv.ParseUint(portDigits, 16, 16)
	return netip.AddrPortFrom(ip.Unmap(), uint16(port))
}
