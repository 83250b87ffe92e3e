package serve

import (
	"fmt"
	"io"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/host/agent"
	"muster/cmd/internal/host/gpu"
	"muster/cmd/internal/host/hardware"
	"muster/cmd/internal/host/machine"
	"muster/cmd/internal/parse"
	"muster/transport/input"
)

// agentFlags are the flags of commands that run a host agent: host and run.
type agentFlags struct {
	advertise, portRange, logDir, logLevel string
	logBytes                               int64
	grace                                  time.Duration
	oneGPUList                             bool
	gpus                                   gpu.Options
	images                                 imageFlags
}

func (f *agentFlags) register(cmd *cobra.Command, logLevel, graceUsage string) {
	flagdef.Text(cmd, &f.advertise, "advertise", "",
		"host name or IP address, without a port, at which ranks on other machines reach this machine "+
			"(default: the local address used to reach the servers)")
	flagdef.TextOf(parse.ReadPorts)(cmd, &f.portRange, "port-range", defaultPorts, "port range from which rank 0's MASTER_PORT is chosen")
	flagdef.Grace(cmd, &f.grace, "grace", 0, graceUsage)
	flagdef.Size(cmd, &f.logBytes, "log-bytes", defaultLogBytes, "size at which a rank's log is rotated; one rotated file is kept")
	flagdef.TextOf(readLogLevel)(cmd, &f.logLevel, "log-level", logLevel, logLevelUsage)
	f.registerGPUs(cmd)
}

const (
	defaultPorts    = "29500-29999"
	defaultLogBytes = 64 << 20
)

// config returns the part of an agent's configuration that these flags determine. If host is
// empty, the host takes the name of the machine.
func (f *agentFlags) config(loggerName, host string, servers []string, log io.Writer) (cfg agent.Config, err error) {
	cfg = agent.Config{Name: host, Grace: f.grace, FollowName: host == "", FollowAddress: f.advertise == "", GuidesGloo: true}
	cfg.Surplus = hardware.FindSurplusVariables(f.oneGPUList) // GPU variables to withhold from ranks
	if f.grace < 0 {
		return cfg, parse.Usagef("--grace %v: give a duration of 0 or more, such as 2m", f.grace)
	}
	if f.logBytes < 0 {
		return cfg, parse.Usagef("--log-bytes %d: give 0 or more", f.logBytes)
	}
	cfg.GPUs, err = f.gpuOptions()
	if err != nil {
		return cfg, err
	}
	cfg.Ports, err = machine.ParsePorts(f.portRange)
	if err != nil {
		return cfg, parse.Usagef("--port-range: %w", err)
	}
	cfg.Logger, err = newLogger(loggerName, f.logLevel, log)
	if err != nil {
		return cfg, err
	}
	if cfg.Name == "" {
		cfg.Name, err = os.Hostname()
		if err != nil {
			return cfg, fmt.Errorf("read the host name of this machine: %w", err)
		}
	}
	cfg.Advertise, err = advertisedAddress(f.advertise, servers)
	if address, _ := netip.ParseAddr(cfg.Advertise); address.IsLoopback() {
		cfg.Logger.Warn("ranks on other machines cannot reach rank 0 on this one, which has a loopback address only: give --advertise",
			"address", cfg.Advertise)
	}
	return cfg, err
}

var hostName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9.])?$`)
})

// advertisedAddress returns the host that other machines reach this one at. Ranks get it as
// MASTER_ADDR, with a port that the agent chooses for each world.
func advertisedAddress(advertise string, servers []string) (string, error) {
	if advertise == "" {
		return agent.LocalAddress(servers), nil
	}
	if _, err := netip.ParseAddr(advertise); err == nil || hostName().MatchString(advertise) {
		return advertise, nil
	}
	host, port, _ := input.HostPort(advertise)
	isNameOrIPv6 := hostName().MatchString(host) || strings.Contains(host, ":")
	if port == "" && isNameOrIPv6 {
		return host, nil
	}
	return "", parse.Usagef("--advertise %q: give only a host name or IP address, such as 10.0.0.7, without a port; "+
		"ports come from --port-range", advertise)
}
