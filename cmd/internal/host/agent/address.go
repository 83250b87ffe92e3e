package agent

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"time"

	"muster/transport/client"
)

// addressInterval is the time between two checks of the machine's addresses.
const addressInterval = 2 * time.Second

// LocalAddress returns the address of this machine on the route to the servers. It sends nothing.
// If the servers are on this machine, the route has a loopback address, which other machines cannot
// reach. LocalAddress then prefers the machine's first global address.
func LocalAddress(servers []string) string {
	address, _ := findAddress(servers, "")
	return address
}

// findAddress is LocalAddress, but keeps the present address while the route to any server has it.
// routed is false if no server has a route, as between two leases of DHCP.
func findAddress(servers []string, present string) (address string, routed bool) {
	loopback := "127.0.0.1"
	for _, server := range servers {
		conn, err := net.DialTimeout("udp", server, time.Second)
		if err != nil {
			continue
		}
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
		_ = conn.Close()
		routed = true
		switch {
		case local.IsLoopback():
			loopback = local.String()
		case present == "" || present == local.String():
			return local.String(), true
		default:
			address = cmp.Or(address, local.String())
		}
	}
	return cmp.Or(address, firstGlobalAddress(), loopback), routed
}

// firstGlobalAddress returns the machine's first global IPv4 address, or "" if there is none.
func firstGlobalAddress() string {
	interfaces, _ := net.InterfaceAddrs()
	for _, a := range interfaces {
		prefix, err := netip.ParsePrefix(a.String())
		if err == nil && prefix.Addr().IsGlobalUnicast() && prefix.Addr().Is4() {
			return prefix.Addr().String()
		}
	}
	return ""
}

// usableAddress returns the address that the host should have now; empty if it has none to offer.
func (a *Agent) usableAddress(present string) string {
	address, routed := findAddress(a.cfg.Client.Servers(), present)
	if !routed || net.ParseIP(address).IsLoopback() {
		return ""
	}
	return address
}

// refreshAddress updates Config.Advertise before a join, since the network may have come up late.
func (a *Agent) refreshAddress() {
	if a.cfg.FollowAddress {
		a.cfg.Advertise = cmp.Or(a.usableAddress(a.cfg.Advertise), a.cfg.Advertise)
	}
}

// followAddress reports each new address of the machine to the cluster until ctx ends.
func (a *Agent) followAddress(ctx context.Context, m *client.Member) {
	if !a.cfg.FollowAddress {
		return
	}
	watch := addressWatch{present: a.cfg.Advertise, find: a.usableAddress}
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(addressInterval):
		}
		interfaceAddrs, err := net.InterfaceAddrs()
		earlier := watch.present
		if err == nil && watch.update(fmt.Sprint(interfaceAddrs)) {
			a.log.Warn("this machine has a new address, which ranks get from now on", "address", watch.present, "earlier", earlier)
			if err := m.SetHostAddress("tcp:" + watch.present); err != nil {
				a.log.Error("reporting the address failed", "error", err)
			}
		}
	}
}

// addressWatch decides when a host has a new address.
type addressWatch struct {
	present string
	find    func(present string) string // empty if there is no address

	settled string // the machine's addresses when find last returned the present one
	next    string // the result of find in the last update, if that was another address
}

// update takes the addresses of the machine's interfaces, and reports whether present has changed.
// A change needs the same new address twice in a row. find is called only after the interfaces have
// changed, so a stable host queries no name server, and its address cannot flap.
func (w *addressWatch) update(interfaceAddrs string) (changed bool) {
	candidate := w.next
	w.next = ""
	if interfaceAddrs == w.settled {
		return false
	}
	found := w.find(w.present)
	isUnconfirmed := found != w.present && found != candidate
	if found == "" || isUnconfirmed {
		w.next = found
		return false
	}
	changed = found != w.present
	w.present = found
	w.settled = interfaceAddrs
	return changed
}
