package logs

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	musterv1 "muster/proto/muster/v1"
)

// createdFile is in the directory of a generation, and has its Origin. Without it, the cluster
// cannot prove what became of the world.
const createdFile = "created"

// maxCreatedBytes bounds a read of createdFile. The name of an owner has at most 128 bytes.
const maxCreatedBytes = 256

// Origin identifies the world to which some files belong. An agent of v1.6.0 has stored only
// Created.
type Origin struct {
	// Created is SpawnOrder.created; 0 if it is unknown.
	Created uint64
	// Job and Owner are as in a KeptFilesQuery.
	Job   uint64
	Owner string
}

// OriginOf returns the origin of the files of an order.
func OriginOf(order *musterv1.SpawnOrder) Origin {
	return Origin{order.GetCreated(), cmp.Or(order.GetReplica().GetGeneration(), order.GetGeneration()), order.GetOwner()}
}

// line returns the content of a createdFile.
func (o Origin) line() string { return fmt.Sprintln(o.Created, o.Job, o.Owner) }

// readCreated returns the origin in a createdFile; the zero value if it has no complete one.
func readCreated(path string) (o Origin) {
	text, _ := lastBytesOf(path, maxCreatedBytes)
	if !strings.HasSuffix(string(text), "\n") {
		return Origin{}
	}
	_, _ = fmt.Sscan(string(text), &o.Created, &o.Job, &o.Owner) // the later words may be missing
	return o
}

// noteCreated writes the createdFile of a directory. If two worlds with the same name and
// generation share the directory, it empties the file, so that neither world's expiry deletes the
// other's logs. Errors are ignored, since the size bound still applies to the logs.
func noteCreated(dir string, o Origin) {
	path := filepath.Join(dir, createdFile)
	if o.Created == 0 || readCreated(path).Created == o.Created {
		return
	}
	if known, _ := lastBytesOf(path, maxCreatedBytes); len(known) > 0 {
		_ = os.Truncate(path, 0)
	} else {
		writeCreated(dir, o)
	}
}

// writeCreated stores an origin in a new createdFile. It leaves an existing file alone.
func writeCreated(dir string, o Origin) {
	if o.Created == 0 {
		return
	}
	path := filepath.Join(dir, createdFile)
	f, err := os.OpenFile(path, createOnce, 0o640)
	if err != nil {
		return
	}
	_, err = f.WriteString(o.line())
	if err := errors.Join(err, f.Close()); err != nil {
		_ = os.Remove(path) // the next call tries again
	}
}

// WorldOf returns the question for the fate of a world. dir is a result of DirOf.
func (o Origin) WorldOf(dir string) *musterv1.LogFatesQuery_World {
	w := &musterv1.LogFatesQuery_World{Created: o.Created, Job: o.Job}
	_, _ = fmt.Sscan(strings.Replace(filepath.Base(dir), ".", " ", 1), &w.Generation, &w.ClusterId) // v0.1.0 had no id
	return w
}

// Matches reports whether a query asks for the files of a world. dir is a result of DirOf.
func (o Origin) Matches(q *musterv1.KeptFilesQuery, dir string) bool {
	return o.Job != 0 && o.Job == q.GetJob() && o.Owner == q.GetOwner() && o.WorldOf(dir).ClusterId == q.GetClusterId()
}
