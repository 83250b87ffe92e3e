package scratch

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
)

// reservations keeps the UDP sockets of FreeAddresses open.
var reservations sync.Map

// FreeAddresses returns n loopback addresses with consecutive free TCP ports. They lie below the
// ports of ranks and of outgoing connections. No other call in any process returns them until this
// process ends, even while their servers are down.
func FreeAddresses(n int) (addresses []string, err error) {
	const first, last, tries = 20000, 29000, 1000
	for range tries {
		addresses = nil
		for port := first + rand.IntN(last-first-n); len(addresses) < n; port++ {
			address := fmt.Sprintf("127.0.0.1:%d", port)
			err = reserve(address)
			if err != nil {
				break
			}
			addresses = append(addresses, address)
		}
		if len(addresses) == n {
			return addresses, nil
		}
	}
	return nil, fmt.Errorf("find %d free ports: %w", n, err)
}

// reserve holds the UDP port of an address as a lock for its TCP port, if both are free.
func reserve(address string) error {
	lock, err := net.ListenPacket("udp", address)
	if err != nil {
		return err
	}
	reservations.Store(address, lock)
	l, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return l.Close()
}
