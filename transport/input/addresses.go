package input

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// DefaultPort is the port of a server whose address has none.
const DefaultPort = "7380"

var (
	hostName = lazily(`^[\w.-]{1,254}$`)
	schemes  = []string{"https", "http", "grpcs", "grpc", "tcp"}

	errNoAddress = errors.New("give host:port, such as node1:7380 or [::1]:7380")
)

// HostPort parses HOST, HOST:PORT or a URL, whose path it ignores. One of the results may be empty.
// It looks up no host.
func HostPort(address string) (host, port string, err error) {
	address = strings.TrimSpace(address)
	if scheme, rest, isURL := strings.Cut(address, "://"); isURL {
		if !slices.Contains(schemes, strings.ToLower(scheme)) {
			return "", "", errNoAddress
		}
		address = rest[:strings.IndexAny(rest+"/", "/?#")]
	}
	if address = strings.TrimRight(address, "/"); isIP(address) {
		if before, ok := strings.CutSuffix(address, ":"+DefaultPort); ok && isIP(before) {
			return "", "", fmt.Errorf("it is unclear where this IPv6 address ends; write [%s]:%s", before, DefaultPort)
		}
		return address, "", nil
	}
	if host, port, err = net.SplitHostPort(address); err != nil {
		if host, port, err = net.SplitHostPort(address + ":"); err != nil {
			return "", "", errNoAddress
		}
	}
	switch _, badPort := net.LookupPort("tcp", port); {
	case host+port == "", host != "" && !isIP(host) && !hostName().MatchString(host):
		return "", "", errNoAddress
	case port == "" && strings.Trim(host, "0123456789") == "":
		return "", "", fmt.Errorf("this is a port without a host; give host:port, such as 127.0.0.1:%s", host)
	case badPort != nil:
		return "", "", errors.New("the port is not a number up to 65535; give host:port")
	}
	return host, port, nil
}

func isIP(text string) bool {
	address, err := netip.ParseAddr(text)
	return err == nil && (address.Zone() == "" || hostName().MatchString(address.Zone()))
}

// Address returns an address that HostPort parses as host:port, with defaultPort if it has none.
func Address(address, defaultPort string) (string, error) {
	host, port, err := HostPort(address)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort(host, cmp.Or(port, defaultPort)), nil
}

// Servers returns the addresses of a list as host:port. The error names the first entry that is no
// address. The others are returned with it, since a client needs only one server.
func Servers(list string) (addresses []string, err error) {
	left := maxHosts
	for _, entry := range Entries(list) {
		hosts, fault := expand(entry, left)
		if fault != nil {
			fault = fmt.Errorf("%.80q: %w", entry, fault)
			if err = cmp.Or(err, fault); errors.Is(fault, errTooMany) {
				return nil, fault
			}
		}
		left -= len(hosts)
		for _, host := range hosts {
			if address, fault := Address(host, DefaultPort); fault == nil {
				addresses = append(addresses, address)
			} else if err == nil {
				err = fmt.Errorf("%.80q: %w", host, fault)
			}
		}
	}
	return addresses, err
}
