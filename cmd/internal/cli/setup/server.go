package setup

import (
	"cmp"
	"net"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/cli/serve"
	"muster/cmd/internal/parse"
)

const (
	serverConfig    = "/etc/muster/server.yaml"
	serverVariables = "/etc/muster/server.env"
	serverUser      = "muster"
	serverHome      = "/var/lib/muster" // also the working directory of the service
)

type serverRun struct {
	run
	node, peers, join string
	port              string // of this server in peers
	config            yamlFile
	variables         envFile
}

func newServer(c *base.Globals, m machine) *cobra.Command {
	r := &serverRun{run: run{machine: m, c: c, unit: "muster-server"}}
	cmd := r.command(&cobra.Command{
		Use:   "server [SECRET-FILE|-] [-- FLAGS]",
		Short: "Configure this machine as a server, and start its service",
		Long: `Configure this machine as a server, and start its systemd service. Run the command as root on each
server, with the same --peers. To add a server to a running cluster, use --join instead.

All servers share one secret, which 'muster secret new' creates. Copy the secret to
/var/lib/muster/secret, or pass it in a file or on stdin. An existing secret is never replaced.

The command writes the settings to /etc/muster/server.yaml, including any flags of 'muster server'
that follow --. It checks the new configuration first, and keeps the other settings and the comments.
You can repeat the command. It does not restart a running server.`,
		Example: `  muster setup server --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3
  ssh n1 cat /var/lib/muster/secret | muster setup server - --join 10.0.0.1
  muster setup server --node n2 --peers n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3 --dry-run -- --log-store wal`,
	}, r.setUp)
	flagdef.Text(cmd, &r.node, "node", "", "name of this server (default: the peer with an address of this machine, or the short host name)")
	flagdef.List(cmd, &r.peers, "peers", "", "all servers of a new cluster, as NAME=HOST[:PORT], separated by commas")
	flagdef.List(cmd, &r.join, "join", "", "addresses of running servers whose cluster this server joins")
	return cmd
}

func (r *serverRun) setUp() error {
	wanted, err := r.wanted()
	if err != nil {
		return err
	}
	if r.dryRun {
		r.reportDryRun(serverConfig, wanted)
		return nil
	}
	if err := r.checkInstalled(serverConfig); err != nil {
		return err
	}
	if err := r.readConfig(); err != nil {
		return err
	}
	hasData := r.has(r.dataDir())
	if !hasData && r.peers == "" && r.join == "" {
		return parse.Usagef("specify --peers for a new cluster, or --join to add this server to a running one")
	}
	current := r.config.values
	r.findUntried(current, hasData)
	secretFile, namingIt := r.findSecret()
	wanted = append(r.withListen(wanted, current["listen"]), namingIt...)
	changes := slices.DeleteFunc(changesOf(current, wanted), isSpellingOnly)
	if err := r.permit(serverConfig, changes); err != nil {
		return err
	}
	owner, err := r.lookUp(serverUser)
	if err != nil {
		return err
	}
	if err := r.placeSecret(secretFile, owner); err != nil {
		return err
	}
	if err := r.writeConfig(changes, owner); err != nil {
		return err
	}
	r.warnOfUnit(wanted, changes)
	wasRunning, err := r.start(changes)
	if err != nil {
		return err
	}
	r.suggestNext(wasRunning && len(changes) > 0)
	return nil
}

// wanted returns the settings that the command line asks for.
func (r *serverRun) wanted() ([]setting, error) {
	wanted, err := r.membership()
	if err != nil {
		return nil, err
	}
	flags, err := r.serviceFlags(serve.NewServer(&base.Globals{}), "node", "peers", "join", "config", "check")
	for _, flag := range flags { // As on a command line, the last value wins.
		wanted = slices.DeleteFunc(wanted, func(s setting) bool { return s.key == flag.key })
		wanted = append(wanted, flag)
	}
	return wanted, err
}

// membership returns the settings for --node, --peers and --join.
func (r *serverRun) membership() ([]setting, error) {
	switch {
	case r.peers != "" && r.join != "":
		return nil, parse.Usagef("specify either --peers or --join")
	case r.peers != "":
		return r.asPeer()
	case r.join != "":
		servers, warning, err := parse.Servers("--join", r.join)
		parse.Warn(r.cmd.ErrOrStderr(), warning)
		return []setting{{"node", cmp.Or(r.node, r.shortName())}, {"peers", ""}, {"join", strings.Join(servers, ",")}}, err
	case r.node != "":
		return nil, parse.Usagef("--node requires --peers or --join")
	}
	return nil, nil
}

func (r *serverRun) asPeer() ([]setting, error) {
	peers, warnings, err := parse.Peers(r.peers)
	if err != nil {
		return nil, err
	}
	if len(warnings) > 0 { // Only a server tolerates a wrong address, for the sake of old configurations.
		return nil, parse.Usagef("%s", warnings[0])
	}
	var entries, withOwnAddress []string
	ports := map[string]string{}
	for _, peer := range peers {
		host, port, _ := net.SplitHostPort(peer.Address)
		entries = append(entries, peer.Name+"="+peer.Address)
		ports[peer.Name] = port
		if r.isOwn(host) {
			withOwnAddress = append(withOwnAddress, peer.Name)
		}
	}
	node := cmp.Or(r.node, r.shortName())
	if r.node == "" && len(withOwnAddress) == 1 {
		node = withOwnAddress[0]
	}
	r.port = ports[node]
	if r.port == "" {
		return nil, parse.Usagef("--peers does not list this server, %q: add it, or name it with --node", node)
	}
	return []setting{{"node", node}, {"peers", strings.Join(entries, ",")}, {"join", ""}}, nil
}

// withListen adds the setting that makes the server listen on its port in --peers, unless the
// caller has set listen. It keeps the interface of the current value.
func (r *serverRun) withListen(wanted []setting, current string) []setting {
	isGiven := slices.ContainsFunc(wanted, func(s setting) bool { return s.key == "listen" })
	if r.port == "" || isGiven || current == "" { // Without listen, the server uses its address in peers.
		return wanted
	}
	host, _, err := net.SplitHostPort(current)
	if err != nil { // The value has no port, so the server takes the port from peers.
		return wanted
	}
	return append(wanted, setting{"listen", net.JoinHostPort(host, r.port)})
}

// isOwn reports whether host is the name or an IP address of this machine.
func (r *serverRun) isOwn(host string) bool {
	if host == r.hostname || host == r.shortName() {
		return true
	}
	addresses, _ := net.InterfaceAddrs() // Without them, the host name decides.
	return slices.ContainsFunc(addresses, func(address net.Addr) bool {
		network, ok := address.(*net.IPNet)
		return ok && network.IP.Equal(net.ParseIP(host))
	})
}

func (r *serverRun) suggestNext(needsRestart bool) {
	if needsRestart {
		r.suggest("Apply the changes, on one server at a time: systemctl restart %s", r.unit)
		return
	}
	if r.peers != "" {
		r.suggest("Run this command on the other servers. The cluster forms when all of them are running.")
	}
	r.suggest("Check the cluster: muster status")
	r.suggest("Invite N hosts: muster access add pool --role host --uses N > %s", defaultInvitation)
}
