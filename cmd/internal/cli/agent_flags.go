package cli

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"regexp"
	"time"

	"github.com/spf13/pflag"

	"muster/cmd/internal/agent"
	"muster/cmd/internal/parse"
)

// agentFlags are the flags of commands that run a host agent: host and run.
type agentFlags struct {
	advertise, portRange, logDir, logLevel string
	logBytes                               int64
	grace                                  time.Duration
}

func (f *agentFlags) register(flags *pflag.FlagSet, logLevel, graceUsage string) {
	flags.StringVar(&f.advertise, "advertise", "", "host name or IP address of this machine for ranks on others, without a port (default: the address that reaches the servers)")
	flags.StringVar(&f.portRange, "port-range", defaultPorts, "ports from which rank 0 gets its MASTER_PORT")
	flags.DurationVar(&f.grace, "grace", 0, graceUsage)
	flags.Int64Var(&f.logBytes, "log-bytes", defaultLogBytes, "size at which the log of a rank is rotated; one older file is kept")
	flags.StringVar(&f.logLevel, "log-level", logLevel, logLevelUsage)
}

const (
	defaultPorts    = "29500-29999"
	defaultLogBytes = 64 << 20
)

// config returns the part of an agent's configuration that these flags determine. An empty machine
// name means the host name.
func (f *agentFlags) config(name, machine string, servers []string, log io.Writer) (cfg agent.Config, err error) {
	cfg = agent.Config{Name: machine, Grace: f.grace}
	if f.grace < 0 {
		return cfg, parse.Usagef("--grace %v: give a duration above 0, such as 2m", f.grace)
	}
	if f.logBytes < 0 {
		return cfg, parse.Usagef("--log-bytes %d: give 0 or more", f.logBytes)
	}
	if cfg.Ports, err = agent.ParsePorts(f.portRange); err != nil {
		return cfg, parse.Usagef("--port-range: %w", err)
	}
	if cfg.Logger, err = newLogger(name, f.logLevel, log); err != nil {
		return cfg, err
	}
	if cfg.Name == "" {
		if cfg.Name, err = os.Hostname(); err != nil {
			return cfg, fmt.Errorf("read the host name of this machine: %w", err)
		}
	}
	cfg.Advertise, err = advertisedAddress(f.advertise, servers)
	if address, _ := netip.ParseAddr(cfg.Advertise); address.IsLoopback() {
		cfg.Logger.Warn("ranks on other machines cannot reach rank 0 on this one, which has a loopback address only: give --advertise", "address", cfg.Advertise)
	}
	return cfg, err
}

var hostName = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9.])?$`)

// advertisedAddress returns the host that other machines reach this one at. Ranks get it as
// MASTER_ADDR, with a port that the agent chooses for each world.
func advertisedAddress(advertise string, servers []string) (string, error) {
	if advertise == "" {
		return localAddress(servers), nil
	}
	if _, err := netip.ParseAddr(advertise); err == nil || hostName.MatchString(advertise) {
		return advertise, nil
	}
	return "", parse.Usagef("--advertise %q: give only a host name or IP address, such as 10.0.0.7, without a port or brackets; "+
		"ports come from --port-range", advertise)
}

// localAddress returns the address of this machine on the route to the servers. It sends nothing.
// If the servers are on this machine, that is the loopback address, which ranks of other machines
// cannot reach; then it is the first other address, if there is one.
func localAddress(servers []string) string {
	address := netip.AddrFrom4([4]byte{127, 0, 0, 1})
	for _, server := range servers {
		conn, err := net.DialTimeout("udp", server, time.Second)
		if err != nil {
			continue
		}
		local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap().WithZone("")
		_ = conn.Close()
		if !local.IsLoopback() {
			return local.String()
		}
		address = local
	}
	interfaces, _ := net.InterfaceAddrs()
	for _, a := range interfaces {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() && prefix.Addr().Is4() {
			return prefix.Addr().String()
		}
	}
	return address.String()
}
