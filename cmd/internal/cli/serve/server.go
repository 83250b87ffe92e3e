package serve

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"muster/cmd/internal/cli/base"
	"muster/cmd/internal/cli/flagdef"
	"muster/cmd/internal/node"
	"muster/cmd/internal/parse"
	"muster/fsm"
	"muster/raftnode/storage"
	"muster/transport/tlsconf"
)

const openMetricsUsage = "serve /metrics without authentication, including over plain HTTP"

type serverFlags struct {
	node             string
	peers            string
	join             string
	cleanupDeadAfter time.Duration
	listen           string
	advertise        string
	dataDir          string
	logStore         storage.LogKind
	tlsCert, tlsKey  string
	clientCA         string
	openMetrics      bool
	newSecret        bool
	logLevel         string
	profile          string
	electionTimeout  time.Duration
	awaitRestore     bool
	autoRepair       bool
	snapshotBytes    int64
	minFree          int64
	settings         settingFlags
	saves            saveFlags
	mail             mailFlags
}

func NewServer(c *base.Globals) *cobra.Command {
	f := &serverFlags{}
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run one node of a cluster",
		Long: `Run one node of a cluster. Start every node with the same --peers. The nodes form the cluster when
they first start with empty data directories. Without flags, the server forms a single-node cluster.

To add a server later, pass only --join with the address of a running server. You can also pass both
flags to all servers, as long as every address in --join is also in --peers. The servers listed in
--peers then form the cluster, and the others join it.

All nodes must have the same secret. The first node creates it in /var/lib/muster/secret, or in
~/.local/state/muster/secret if it does not run as root. Copy that file to the other machines. Any
user who can read the secret has full access to the cluster. To invite other users, run
'muster access add'.

The flags for timeouts and limits only set the initial values for a new cluster. To change them
later, use 'muster cluster set'.`,
		Example: `  muster server
  muster server --node n1 --peers n1=127.0.0.1:7380,n2=127.0.0.1:7381,n3=127.0.0.1:7382 --data-dir /var/lib/muster/n1`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd.Context(), c, cmd.ErrOrStderr()) },
	}
	flagdef.Text(cmd, &f.node, "node", "n1", "name of this node, as listed in --peers")
	flagdef.List(cmd, &f.peers, "peers", "", "nodes that form a new cluster, as n1=host:port,n2=host:port,n3=host:port (default: only this node)")
	flagdef.List(cmd, &f.join, "join", "",
		"addresses (host:port) of servers in an existing cluster to join, instead of forming a new cluster with --peers")
	flagdef.DurationOrNever(cmd, &f.cleanupDeadAfter, "cleanup-dead-after", 0,
		"time after which an unresponsive server is removed, as long as three servers remain; use the same value on each node (default: never)")
	flagdef.Text(cmd, &f.listen, "listen", "",
		"address to listen on (default: this node's address in --peers, or the local address used to reach --join, or "+base.DefaultServer+")")
	flagdef.Text(cmd, &f.advertise, "advertise", "",
		"address at which other nodes reach this node (default: its address in --peers, or --listen)")
	flagdef.Directory(cmd, &f.dataDir, "data-dir", "",
		"directory for the Raft log, votes and snapshots "+
			"(default: ./NODE.muster if it exists, otherwise NODE.muster in /var/lib/muster for root, or in ~/.local/state/muster)")
	flagdef.Choice(cmd, (*string)(&f.logStore), "log-store", string(storage.Bolt),
		"storage backend for the Raft log: boltdb, or wal, which is faster but newer; to switch, use 'muster server migrate-log'")
	flagdef.Path(cmd, &f.tlsCert, "tls-cert", "",
		"your own TLS certificate to present to browsers and other external clients; it is reloaded within a second when the file changes")
	flagdef.Path(cmd, &f.tlsKey, "tls-key", "", "private key for --tls-cert")
	flagdef.Path(cmd, &f.clientCA, "client-ca", "", "CA certificate for verifying client certificates; see 'muster access add --certificate'")
	flagdef.Bool(cmd, &f.openMetrics, "open-metrics", false, openMetricsUsage)
	flagdef.Bool(cmd, &f.newSecret, "new-secret", false,
		"accept a new secret after all nodes have lost the old one; all clients must then log in again")
	flagdef.TextOf(readLogLevel)(cmd, &f.logLevel, "log-level", "info", logLevelUsage)
	var profiles []string
	for _, p := range node.Profiles {
		profiles = append(profiles, fmt.Sprintf("%s (%s: %v)", p.Name, p.Distance, p.Timeout))
	}
	flagdef.Choice(cmd, &f.profile, "profile", node.Profiles[0].Name,
		"network distance between the nodes, which sets the default for --election-timeout: "+strings.Join(profiles, " or "))
	flagdef.Duration(cmd, &f.electionTimeout, "election-timeout", 0,
		"time without contact from the leader before an election starts; use the same value on each node (default: set by --profile)")
	flagdef.Size(cmd, &f.snapshotBytes, "snapshot-bytes", node.DefaultSnapshotBytes,
		"minimum growth of the log between snapshots, in bytes or with a unit, such as 64MiB")
	flagdef.Bool(cmd, &f.awaitRestore, "await-restore", false, "in a new cluster, reject members and worlds until you run 'muster state restore'")
	flagdef.Bool(cmd, &f.autoRepair, "auto-repair", true,
		"move damaged files aside and fetch the state from the other servers; with --auto-repair=false, the server exits instead")
	flagdef.Size(cmd, &f.minFree, "min-free", 0,
		fmt.Sprintf("minimum free disk space, such as 1G; below it, the leader rejects new members and worlds "+
			"(default: 4 times --snapshot-bytes, at least %d; -1 = no limit)", node.DefaultMinFree))
	f.saves.register(cmd)
	f.mail.register(cmd)
	f.settings.register(cmd, fsm.ServerMaxGrace) // the default of --max-grace
	f.addConfigAndCheck(c, cmd)
	cmd.AddCommand(newMigrateLog(c), newRecover(c), newAcceptLoss(c))
	return cmd
}

// config returns the configuration of the node. Its errors name the wrong flag.
func (f *serverFlags) config(version string, log, warnings io.Writer) (cfg node.Config, err error) {
	if err := f.readAddresses(&cfg, warnings); err != nil {
		return cfg, err
	}
	if f.cleanupDeadAfter != 0 && f.cleanupDeadAfter < time.Minute {
		return cfg, parse.Usagef("--cleanup-dead-after %v: specify at least 1m, and more time than a reboot takes", f.cleanupDeadAfter)
	}
	certificates, err := f.loadCertificates()
	if err != nil {
		return cfg, err
	}
	if f.logStore != storage.Bolt && f.logStore != storage.WAL {
		return cfg, parse.Usagef("--log-store %q: give %s or %s", f.logStore, storage.Bolt, storage.WAL)
	}
	if f.dataDir == "" {
		f.dataDir, err = defaultDataDir(f.node)
		if err != nil {
			return cfg, err
		}
	}
	f.dataDir, err = filepath.Abs(f.dataDir)
	if err != nil {
		return cfg, fmt.Errorf("--data-dir: %w", err)
	}
	logger, err := newServerLogger(f.node, f.logLevel, log)
	if err != nil {
		return cfg, err
	}
	settings, err := f.settings.settings()
	if err != nil {
		return cfg, err
	}
	if err := f.saves.check(); err != nil {
		return cfg, err
	}
	profile, err := findProfile(f.profile)
	if err != nil {
		return cfg, err
	}
	relay, err := f.mail.config()
	if err != nil {
		return cfg, err
	}
	return node.Config{
		Name:             f.node,
		Advertise:        f.advertise,
		Peers:            cfg.Peers,
		Join:             cfg.Join,
		CleanupDeadAfter: f.cleanupDeadAfter,
		Dial:             node.DialTCP,
		Settings:         settings,
		UnsetSettings:    f.settings.unset(),
		Version:          version,
		Timeout:          cmp.Or(f.electionTimeout, profile.Timeout),
		SnapshotBytes:    f.snapshotBytes,
		MinFree:          f.minFree,
		AwaitRestore:     f.awaitRestore,
		RefuseStrangers:  true,
		Logger:           logger,
		Own:              certificates,
		OpenMetrics:      f.openMetrics,
		NewSecret:        f.newSecret,
		Saves:            f.saves.schedule(f.dataDir),
		Mail:             relay,
	}, nil
}

// loadCertificates reads the files of --tls-cert, --tls-key and --client-ca. It returns nil if none
// is given.
func (f *serverFlags) loadCertificates() (*tlsconf.Own, error) {
	if (f.tlsCert == "") != (f.tlsKey == "") {
		return nil, parse.Usagef("give --tls-cert and --tls-key together")
	}
	if f.tlsCert == "" && f.clientCA == "" {
		return nil, nil
	}
	return tlsconf.LoadOwn(f.tlsCert, f.tlsKey, f.clientCA)
}

// checkJoinSecret keeps a server that joins from creating a secret, which no cluster would accept.
func checkJoinSecret(c *base.Globals, dataDir string) error {
	keys, _, err := findNodeKeys(c, dataDir)
	if err == nil && !c.Access.Insecure && errors.Is(keys.Reload(), fs.ErrNotExist) {
		return fmt.Errorf("--join requires the cluster's secret: copy it from a server to %s, or pass --secret-file", keys.Path())
	}
	return nil
}

func findProfile(name string) (node.Profile, error) {
	var names []string
	for _, p := range node.Profiles {
		if p.Name == name {
			return p, nil
		}
		names = append(names, p.Name)
	}
	return node.Profile{}, parse.Usagef("--profile %q: choose one of %s", name, strings.Join(names, ", "))
}
