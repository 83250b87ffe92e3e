package raftnode

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	musterv1 "muster/proto/muster/v1"
	"muster/raftnode/storage"
)

const (
	minFindPause = 100 * time.Millisecond
	maxFindPause = time.Second
)

// findCluster returns when the node belongs to a cluster. An empty node first asks all others. If
// they are all empty too, the node with the lowest name bootstraps a cluster. If any of them has a
// cluster, this node waits until an operator lets it rejoin.
func (n *Node) findCluster() error {
	try := n.tryBootstrap
	if len(n.cfg.Join) > 0 {
		try = n.tryJoin
	}
	for pause := minFindPause; ; pause = min(2*pause, maxFindPause) {
		if found, err := n.hasCluster(); found || err != nil {
			return err
		}
		if err := try(); err != nil {
			return err
		}
		if found, err := n.hasCluster(); found || err != nil {
			return err
		}
		select {
		case <-n.adopted:
		case <-time.After(pause):
		case <-n.ctx.Done():
			return n.ctx.Err()
		}
	}
}

// hasCluster reports whether this node belongs to a cluster whose bootstrap is complete.
func (n *Node) hasCluster() (bool, error) {
	id := n.storage.Identity()
	if id.ClusterID == "" || len(id.Bootstrap) == 0 {
		return id.ClusterID != "", nil
	}
	last, _, err := n.storage.LastEntry()
	if err != nil || last == 0 {
		return false, err
	}
	return true, n.storage.Bootstrap() // the node crashed at its very end
}

// tryBootstrap asks all other nodes once, and bootstraps a cluster if that is this node's task.
// Otherwise Status reports what prevents it.
func (n *Node) tryBootstrap() error {
	answers, silent := n.probeAll()
	own := n.storage.Identity().ClusterID
	if found, err := n.hasCluster(); found || err != nil {
		return err // a cluster has taken this node in while it asked
	}
	if problem := existingCluster(n.cfg.Name, own, answers); problem != "" {
		n.setState(RoleWaiting, problem)
		return nil
	}
	if len(silent) > 0 {
		n.setState(RoleStarting, "waiting for all nodes before the cluster is created: "+strings.Join(silent, "; "))
		return nil
	}
	if others := n.network.Others(); len(others) > 0 && others[0].Name < n.cfg.Name {
		n.setState(RoleStarting, fmt.Sprintf("waiting for node %s, the first by name, to create the cluster", others[0].Name))
		return nil
	}
	return n.bootstrap(own, answers)
}

// probeAll asks all other nodes at once which servers they are. For each node without a valid
// answer, silent has a description.
func (n *Node) probeAll() (answers map[string]*musterv1.PeerWelcome, silent []string) {
	var mu sync.Mutex
	var probes sync.WaitGroup
	answers = map[string]*musterv1.PeerWelcome{}
	for _, p := range n.network.Others() {
		probes.Go(func() {
			w, err := n.network.Probe(n.ctx, p.Name)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, fmt.Sprintf("%s at %s: %v", p.Name, p.Address, err))
				return
			}
			answers[p.Name] = w
		})
	}
	probes.Wait()
	slices.Sort(silent)
	return answers, silent
}

// existingCluster describes a cluster that exists without this node; empty if there is none. own is
// the cluster that this node is creating, if any.
func existingCluster(name, own string, answers map[string]*musterv1.PeerWelcome) string {
	var members []string
	var cluster string
	hasLog := false
	for _, peer := range slices.Sorted(maps.Keys(answers)) {
		w := answers[peer]
		if w.GetClusterId() == "" || w.GetClusterId() == own && w.GetLastIndex() == 0 {
			continue
		}
		cluster = w.GetClusterId()
		members = append(members, peer)
		hasLog = hasLog || w.GetLastIndex() > 0 || isUnsound(w)
	}
	seenOn := strings.Join(members, " and ")
	switch {
	case cluster == "":
		return ""
	case cluster == own:
		return fmt.Sprintf("cluster %s has a log on %s, but this node, which created it, has lost its log: move the data directory away, "+
			"start the node empty and run `muster cluster rejoin %s`", cluster, seenOn, name)
	case !hasLog:
		return fmt.Sprintf("another node is creating cluster %s (seen on %s); if this lasts, that node has failed and the cluster is empty: "+
			"empty the data directories of all nodes and start them again", cluster, seenOn)
	}
	return fmt.Sprintf("cluster %s exists (seen on %s), but this node's data directory is empty, so it stays out of the cluster: "+
		"run `muster cluster rejoin %s`", cluster, seenOn, name)
}

// bootstrap creates the cluster. It stores cluster id and configuration, gives the id to all nodes,
// and then writes the configuration into the log. After a crash it can be repeated.
func (n *Node) bootstrap(clusterID string, answers map[string]*musterv1.PeerWelcome) error {
	id := n.storage.Identity()
	if clusterID == "" {
		clusterID = storage.NewClusterID()
	}
	servers := []string{id.ServerID}
	for _, p := range n.network.Others() {
		servers = append(servers, answers[p.Name].GetServerId())
	}
	// The configuration may change until a log has it, for example because a disk was emptied.
	isPrepared := id.ClusterID == clusterID && slices.Equal(id.Bootstrap, servers)
	if !isPrepared {
		err := n.storage.PrepareBootstrap(clusterID, servers)
		if errors.Is(err, storage.ErrOtherCluster) {
			return nil // another node was faster
		}
		if err != nil {
			return err
		}
	}
	for _, s := range servers[1:] {
		if err := n.network.Adopt(n.ctx, s, clusterID); err != nil {
			n.setState(RoleStarting, fmt.Sprintf("creating cluster %s: node %s has not joined yet: %v",
				clusterID, storage.NodeName(s), err))
			return nil
		}
	}
	if hook := n.cfg.beforeBootstrap; hook != nil {
		if err := hook(); err != nil {
			return err
		}
	}
	if err := n.storage.Bootstrap(); err != nil {
		return err
	}
	n.logger.Info("created a cluster", "cluster", clusterID, "servers", len(servers))
	return nil
}
