package node

import (
	"fmt"
	"math"
	"path/filepath"
	"time"

	"muster/system/archives"
	"muster/transport/server"
)

// maxArchiveLag is how long after its last contact with the leader a node still counts as current.
// A node that is not current deletes no archive.
const maxArchiveLag = 10 * time.Second

// newArchives creates the service that stores and replicates the directories that users upload.
func (n *Node) newArchives() *archives.Service {
	store := n.cfg.Archives
	if dir := n.cfg.Storage.Dir(); store == nil && dir != "" {
		store = openArchiveDir(filepath.Join(dir, "archives"))
	} else if store == nil {
		store = archives.NewMemory()
	}
	return archives.New(archives.Config{
		Name: n.cfg.Name, Store: store, Logger: n.log.Named("archives"),
		Read: reader{n}.Read, Propose: n.system.Propose, Members: n.Members, Leads: n.isLeading,
		IsCurrent: func() bool {
			r := n.raft.Status()
			return n.ready.Load() && r.LastContact >= 0 && r.LastContact < maxArchiveLag // negative: no contact yet
		},
		Room: func() int64 {
			if space := n.raft.Space(); space.Known {
				return space.Free - space.Min
			}
			return math.MaxInt64
		},
	})
}

// uploadAlarms reports uploads with no copy or too few copies, and this node's failure to fetch.
func (n *Node) uploadAlarms() (alarms []string) {
	stats := n.archives.Stats()
	if lost := stats.Census.Lost; len(lost) > 0 {
		alarms = append(alarms, fmt.Sprintf("no server that answers has the uploads of these worlds, so new hosts cannot run them: %s; "+
			"start the other servers, or submit the same directories again", server.Names(lost)))
	}
	if short := stats.Census.Short; len(short) > 0 {
		alarms = append(alarms, fmt.Sprintf("the uploads of these worlds are not on a majority of the servers: %s; "+
			"check that all servers run and have space", server.Names(short)))
	}
	if stats.Problem != "" {
		alarms = append(alarms, fmt.Sprintf("node %s lacks %d of the uploads: %s", n.cfg.Name, stats.Missing, stats.Problem))
	}
	return alarms
}
