package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"muster/cmd/internal/node/mail"
	"muster/cmd/internal/node/metrics"
	"muster/cmd/internal/node/saves"
	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/raftnode"
	"muster/raftnode/peers"
	"muster/raftnode/storage"
	"muster/system"
	"muster/system/archives"
	"muster/system/clock"
	"muster/system/output"
	"muster/transport/mux"
	"muster/transport/server"
	"muster/transport/session"
	"muster/transport/tlsconf"
	"muster/transport/version"
)

// A Profile is a distance between the nodes, with the Timeout that suits it.
type Profile = raftnode.Profile

// Profiles are all profiles, the default first.
var Profiles = raftnode.Profiles

// The defaults of Config.SnapshotBytes and Config.MinFree.
const DefaultSnapshotBytes, DefaultMinFree = raftnode.DefaultSnapshotBytes, raftnode.DefaultMinFree

// Config of a Node.
type Config struct {
	// Name of the node, unique in its cluster.
	Name string
	// Advertise is the address (host:port) at which other nodes reach this one.
	Advertise string
	// Peers bootstrap the cluster, including this one. Empty means a cluster of one.
	Peers []peers.Peer
	// Join has addresses of nodes whose cluster an empty node joins instead.
	Join []string
	// CleanupDeadAfter is the silence after which this node, as leader, removes a server; 0 means
	// never.
	CleanupDeadAfter time.Duration
	// Storage contains the log, votes, snapshots and identity. The node closes it.
	Storage *storage.Store
	// Archives keeps the uploaded directories. Nil means in the directory of Storage, or in memory if
	// that has none.
	Archives archives.Store
	// Listener accepts all connections. The node closes it.
	Listener net.Listener
	// Dial connects to another node.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Settings seed a new cluster. Later the node reports where they differ from the cluster's. Nil
	// means the defaults.
	Settings *musterv1.Settings
	// UnsetSettings names the Settings that the operator has not given. They may differ unreported.
	UnsetSettings []string
	// Version of the binary.
	Version string
	// Timeout applies to heartbeats, elections and the leader's lease; 0 means raftnode's default.
	Timeout time.Duration
	// SnapshotBytes is the minimum log size between snapshots; 0 means raftnode's default.
	SnapshotBytes int64
	// MinFree is the free disk space in bytes below which the node, while it leads, refuses new
	// members and worlds. 0 means raftnode's default.
	MinFree int64
	// AwaitRestore refuses members and worlds in a new cluster until a state file is restored.
	AwaitRestore bool
	// RefuseStrangers refuses the hosts that have ranks from another cluster. It is off for servers in
	// memory, whose earlier cluster cannot return.
	RefuseStrangers bool
	// Saves is the schedule on which the node saves the state while it leads.
	Saves saves.Schedule
	// FreeBytes returns the free disk space; nil asks the file system.
	FreeBytes func() (int64, error)
	// DiskHangs is called when a write to the disk does not return. The process should exit; if it
	// does not, the node stays passive.
	DiskHangs func(what string)
	// Keys have the cluster's secret. Nil means an open cluster.
	Keys *tlsconf.Keyring
	// NewSecret accepts Keys although the cluster had another secret.
	NewSecret bool
	// Own has the operator's own certificates; may be nil.
	Own *tlsconf.Own
	// OpenMetrics serves metrics without a credential.
	OpenMetrics bool
	// Poster posts events to their receivers; nil means over the network.
	Poster http.RoundTripper
	// PostKeys has the secrets that sign those posts; nil means Keys.
	PostKeys *tlsconf.Keyring
	// Mail describes the relay for the mail of jobs; nil means that the node sends none.
	Mail *mail.Config
	// Build is called before this node starts to lead, to inject an error. For tests; may be nil.
	Build func() error
	// Now replaces time.Now as the wall clock of this node's entries. For tests; may be nil.
	Now func() time.Time
	// Rules makes the node declare an older version of the rules, as an older binary does. For tests;
	// may be 0.
	Rules uint32
	// TrailingLogs is how many entries a snapshot leaves in the log. For tests; may be 0.
	TrailingLogs uint64
	// Logger may be nil.
	Logger hclog.Logger
}

// Node is one running server. Safe for concurrent use.
type Node struct {
	cfg      Config
	log      hclog.Logger
	machine  *machine
	raft     *raftnode.Node
	system   *system.System
	mail     *mail.Sender // nil without a relay
	hub      *session.Hub
	output   *output.Service
	archives *archives.Service
	server   *server.Server
	mux      *mux.Mux
	metrics  *metrics.Metrics
	web      *http.Server
	guard    guard
	saver    *saves.Saver
	ready    atomic.Bool // the node is in its cluster and knows the leader

	strangers strangers
	revokedAt atomic.Uint64 // the state's number after the last revocation that this process has applied

	serverList atomic.Value // string: see ServerList
	alarmClock server.AlarmClock
	startedMs  int64

	cancel context.CancelFunc
	wait   sync.WaitGroup

	mu      sync.Mutex
	leading *raftnode.Term // the current term, to be renewed after a restore
}

// Start starts a node and returns before the node has found its cluster. The caller must close it.
func Start(cfg Config) (*Node, error) {
	if cfg.Settings == nil {
		cfg.Settings = fsm.DefaultSettings()
		cfg.Settings.MaxGraceNs = new(fsm.Never)
	}
	if err := fsm.ValidateSettings(cfg.Settings); err != nil {
		return nil, fmt.Errorf("settings: %w", err)
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.Rules = cmp.Or(cfg.Rules, fsm.MachineVersion)
	security, err := initialSecurity(cfg, cfg.Storage.Identity())
	if err == nil {
		err = cfg.CheckRules(cfg.Storage.Identity())
	}
	if err == nil {
		err = cfg.Storage.SetSecurity(security)
	}
	if err != nil {
		return nil, errors.Join(err, cfg.Listener.Close(), cfg.Storage.Close())
	}
	n := &Node{cfg: cfg, log: cfg.Logger, startedMs: time.Now().UnixMilli()}
	n.guard.rules.Store(&security)
	n.assemble()
	n.raft, err = raftnode.Start(n.raftConfig())
	if err != nil {
		_ = n.mux.Close()
		return nil, err
	}
	n.startLoops()
	return n, nil
}

// assemble creates and connects all parts of the node except Raft.
func (n *Node) assemble() {
	cfg := n.cfg
	n.metrics = metrics.New(cfg.Version, n.sample, slices.Concat(mux.Limits, server.Limits)...)
	n.saver = saves.New(cfg.Saves, saveSource{n}, cfg.Logger.Named("saves"))
	n.hub = session.NewHub(cfg.Name, n.Leader, n.addresses)
	n.system = system.New(reader{n}, n.hub, cfg.Logger.Named("system"))
	n.system.UseClock(cfg.Now)
	n.hub.Bind(n.system)
	n.output = output.New(output.Config{
		Read: reader{n}.Read, Send: n.hub.Send, Proves: server.Keys{Keyring: cfg.Keys}.Proves, DataDir: cfg.Storage.Dir(),
		HasRoom: func() bool { return len(n.Disk()) == 0 }, Logger: cfg.Logger.Named("output"),
	})
	n.hub.OnOutput(n.output.Receive)
	n.system.AskHostsThrough(n.output.Participants) // to diagnose stalled worlds
	n.archives = n.newArchives()
	n.machine = &machine{
		state: fsm.New(), applied: n.applied, restored: n.restored, broken: n.metrics.Broke, log: cfg.Logger.Named("state"),
	}
	n.mux = mux.New(cfg.Listener, tlsconf.Server{Keys: cfg.Keys, Node: cfg.Name, Own: cfg.Own}, n.metrics.Limited)
	n.server = server.New(server.Config{
		System: n.system, Sessions: n.hub, Node: n, Output: n.output, Archives: n.archives,
		Keys: cfg.Keys, Dial: n.dialer(tlsconf.ProtocolCluster), Logger: cfg.Logger.Named("server"),
		Handled: n.metrics.Handled, Limited: n.metrics.Limited, Refused: n.metrics.Denied, AwaitsRestore: n.lacksItsState,
		MailDomains: cmp.Or(cfg.Mail, &mail.Config{}).Domains,
	})
	n.archives.Bind(n.server.ArchivePeers())
	n.web = n.newWeb()
	n.mail = mail.New(cfg.Mail, mail.Source{Read: reader{n}.Read, Confirm: n.system.ConfirmMail, Advise: n.server.AdviseView}, cfg.Logger.Named("mail"))
	n.system.OnLeading(func(leads bool) {
		n.server.SetLeading(leads)
		n.mail.SetLeading(leads)
	})
	if cfg.Keys != nil {
		n.system.UseKeys(server.Keys{Keyring: cfg.Keys})
	}
	n.system.SignPosts(cmp.Or(cfg.PostKeys, cfg.Keys).WebhookKeys)
	n.system.CheckSpaceWith(n.checkSpaceForRestore)
	n.system.RewordPosts(n.server.AdaptNotice)
	if cfg.Poster != nil {
		n.system.PostThrough(cfg.Poster)
	}
	if cfg.Build != nil {
		n.system.OnBuild(cfg.Build)
	}
}

func (n *Node) raftConfig() raftnode.Config {
	cfg := n.cfg
	return raftnode.Config{
		Name: cfg.Name, Advertise: cfg.Advertise, Peers: cfg.Peers, Storage: cfg.Storage, Listener: n.mux.Peers(),
		Dial: n.dialer(tlsconf.ProtocolPeer), Verify: n.verifyPeer, Join: cfg.Join, CleanupDeadAfter: cfg.CleanupDeadAfter,
		Machine: n.machine, TermStart: n.termStart, Logger: cfg.Logger, GuardRemoval: n.archives.GuardRemoval,
		Timeout: cfg.Timeout, SnapshotBytes: cfg.SnapshotBytes, TrailingLogs: cfg.TrailingLogs,
		Observer: n.metrics, DiskFence: fsm.DiskFence, DiskHangs: cfg.DiskHangs, MinFree: cfg.MinFree, FreeBytes: cfg.FreeBytes,
	}
}

// startLoops starts the goroutines that Close and Kill wait for.
func (n *Node) startLoops() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	n.wait.Go(func() { n.lead(ctx) })
	n.wait.Go(func() { n.watch(ctx) })                                                       // updates readiness
	n.wait.Go(func() { clock.Every(ctx, server.AlarmInterval, func() { n.checkAlarms() }) }) // records when alarms begin
	n.wait.Go(func() { n.output.Run(ctx, n.server) })
	n.wait.Go(func() { clock.Every(ctx, watchInterval, n.followState) }) // applies changes of access
	n.wait.Go(func() { clock.Every(ctx, time.Second, n.followFiles) })   // reloads secrets and certificates
	n.wait.Go(func() { n.followRules(ctx) })                             // stores the version of the rules
	if keys := n.cfg.Keys; keys != nil && keys.Path() != "" {
		// Reload ignores a call that comes a moment early. With followFiles alone, a new secret could
		// take two seconds, which is longer than a rotation waits. An alarm shows any error.
		n.wait.Go(func() { clock.Every(ctx, watchInterval, func() { _ = keys.Reload() }) })
	}
	n.wait.Go(func() { n.handOverWhenShort(ctx) })
	n.wait.Go(func() { n.archives.Run(ctx) })
	n.wait.Go(func() { n.saver.Run(ctx) })
	n.wait.Go(func() {
		if err := n.server.Serve(n.mux.GRPC()); err != nil && ctx.Err() == nil {
			n.log.Error("serving the API failed", "error", err)
		}
	})
	n.wait.Go(func() { _ = n.web.Serve(n.mux.HTTP()) }) // until stopWeb or the end of the listener
}

// termStart returns the first command of a term of this node.
func (n *Node) termStart() *musterv1.TermStart {
	execution := make([]byte, 8)
	_, _ = rand.Read(execution) // never fails
	return &musterv1.TermStart{
		UnixMicros: uint64(n.cfg.Now().UnixMicro()), ExecutionId: hex.EncodeToString(execution), Settings: n.cfg.Settings,
		MachineVersion: n.cfg.Rules, Fingerprints: n.cfg.Keys.Fingerprints(), NewSecret: n.cfg.NewSecret, Node: n.cfg.Name,
	}
}

// lead serves the leadership terms of this node, one after the other.
func (n *Node) lead(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case t := <-n.raft.Terms():
			n.mu.Lock()
			n.leading = t
			n.mu.Unlock()
			if n.rules() < version.Oldest {
				n.leaveOldRules(term{t, n.metrics.Refused, n.declines})
				continue
			}
			n.output.BeginTerm()
			n.wait.Go(func() { n.output.CatchUp(t.Context(), n.server) }) // fetches output of ranks that this node has missed
			n.system.Lead(term{t, n.metrics.Refused, n.declines})
		}
	}
}

// isLeading reports whether this node leads and accepts changes.
func (n *Node) isLeading() bool {
	_, _, leads := n.system.Leading()
	return leads
}

// restored renews the current term after a restore, since the term's view of the state is outdated.
// The caller holds the lock of the state.
func (n *Node) restored() {
	n.server.ForgetRefusals() // The restored state may admit callers that were refused.
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.leading != nil {
		n.leading.Renew()
	}
}

// applied passes on the effects of an entry. It is called with the state's lock held.
func (n *Node) applied(e fsm.Effects) {
	n.system.Applied(e)
	n.mail.Add(e.Mail)
	if e.Revoked {
		n.revokedAt.Store(n.machine.state.Number())
	}
}

// Time limits of the steps of Close.
const (
	transferTimeout = 2 * time.Second
	drainTimeout    = 2 * time.Second
)

// Close transfers leadership, waits for calls to finish and stops the node. It returns early if ctx
// ends.
func (n *Node) Close(ctx context.Context) error {
	n.setReady(false)
	// A successor would make the hosts give their extensions up, and then lose its majority.
	isExtended := n.extendLeasesIfNeeded(ctx)
	if _, _, leads := n.system.Serving(); leads && len(n.Members()) > 1 && !isExtended {
		transfer, cancel := context.WithTimeout(ctx, transferTimeout)
		if err := n.raft.HandOver(transfer); err != nil && !errors.Is(err, raftnode.ErrNotLeader) {
			n.log.Warn("transfer of leadership failed; the other nodes will elect a leader", "error", err)
		}
		cancel()
	}
	drain, cancel := context.WithTimeout(ctx, drainTimeout)
	n.hub.Close(drain)
	n.server.Stop(drain)
	n.stopWeb(drain)
	cancel()
	err := n.raft.Close(ctx)
	n.cancel()
	n.wait.Wait()
	return errors.Join(err, n.mux.Close())
}

// extendLeasesIfNeeded keeps ranks from pausing while the machine of a leader reboots, if the other
// voters are no majority.
func (n *Node) extendLeasesIfNeeded(ctx context.Context) (isExtended bool) {
	if _, _, leads := n.system.Serving(); !leads || n.raft.LeavesMajority(ctx) {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	isExtended, err := n.system.ExtendLeases(ctx)
	if err != nil {
		n.log.Warn("could not extend the leases of the hosts; jobs with restarts pause if this machine goes silent", "error", err)
	}
	if isExtended {
		n.hub.AnnounceStop()
	}
	return isExtended
}

// abandonTimeout limits Abandon, since closing may itself wait for the disk.
const abandonTimeout = time.Second

// Abandon closes the listener and all connections without a shutdown. Use it before the process
// exits because of a hanging disk: the kernel may keep the process until the disk responds, and
// clients and nodes must not wait for it.
func (n *Node) Abandon() {
	n.cancel()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = n.mux.Close()
		_ = n.web.Close()
		stopped, cancel := context.WithCancel(context.Background())
		cancel()
		n.server.Stop(stopped) // With a canceled context, Stop waits for no call.
		n.raft.Disconnect()
	}()
	select {
	case <-closed:
	case <-time.After(abandonTimeout):
	}
}

// Kill stops the node as a crash would, without a transfer of leadership.
func (n *Node) Kill(ctx context.Context) error {
	n.cancel()
	_ = n.web.Close()
	_ = n.mux.Close()
	stopped, cancel := context.WithCancel(ctx)
	cancel()
	n.server.Stop(stopped) // With a canceled context, Stop waits for no call.
	err := n.raft.Close(ctx)
	n.wait.Wait()
	return err
}
