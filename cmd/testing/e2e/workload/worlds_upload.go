package workload

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"slices"
	"sync"

	musterv1 "muster/proto/muster/v1"
	"muster/transport/client"
)

// The situations of worlds with uploads.
const (
	UploadRan          Situation = "a program ran in an upload"
	UploadRanElsewhere Situation = "a later attempt ran in an upload on another host"
)

// codeFiles are the files of an upload. Programs read all, so they notice half a copy.
var codeFiles = []string{"first", "last"}

// upload is a directory that owners submit.
type upload struct {
	*musterv1.Archive
	packed []byte
	code   string // what a program reads there
}

// uploads are few, so that worlds and teams share them.
var uploads = sync.OnceValue(func() (all []*upload) {
	for version := range 4 {
		u, packed := &upload{}, &bytes.Buffer{}
		compressed := gzip.NewWriter(packed)
		files := tar.NewWriter(compressed)
		for _, name := range codeFiles { // writing to memory cannot fail
			text := fmt.Sprintf("%s of version %d;", name, version)
			_ = files.WriteHeader(&tar.Header{Name: name, Size: int64(len(text))})
			_, _ = files.Write([]byte(text))
			u.code += text
		}
		_, _ = files.Close(), compressed.Close()
		hash := sha256.Sum256(packed.Bytes())
		u.packed, u.Archive = packed.Bytes(), &musterv1.Archive{Hash: hash[:], Bytes: uint64(packed.Len()), UnpackedBytes: uint64(len(u.code))}
		all = append(all, u)
	}
	return all
})

// store does what `submit --upload` does before it creates a world, and reports its success.
func (u *owner) store(cluster *client.Cluster, j job) bool {
	ctx, cancel := patiently()
	defer cancel()
	found, err := cluster.FindArchive(ctx, &musterv1.FindArchiveRequest{Hash: j.upload.GetHash()})
	if err == nil && !found.GetStored() {
		err = cluster.UploadArchive(ctx, j.upload.Archive, bytes.NewReader(j.upload.packed), nil)
	}
	u.record.Notef(j.World, "%s uploads %x, which the cluster had: %t; error: %v", u.machine, j.upload.GetHash()[:4], found.GetStored(), err)
	return err == nil
}

// readCode returns what a program finds in its working directory.
func (p Process) readCode() (code string) {
	if p.ReadFile != nil && p.Getenv("MUSTER_UPLOAD_DIR") != "" {
		for _, name := range codeFiles {
			code += p.ReadFile(name)
		}
	}
	return code
}

// checkFrozen checks that each program has found the upload of its world, and no other.
func (h *poolHistory) checkFrozen(runs []Run) {
	first := map[uint64]Run{}
	for _, run := range runs {
		want := ""
		if u := h.jobs[run.World].upload; u != nil {
			want = u.code
			if earlier, ran := first[run.Generation]; !ran {
				first[run.Generation] = run
				h.record.Reach(UploadRan, run.World)
			} else if sameRank(earlier, run) && earlier.Host != run.Host {
				h.record.Reach(UploadRanElsewhere, run.World)
			}
		}
		if run.Code != want && !(run.Code == "" && h.lostItsCopy(run)) {
			h.failRun(Frozen, run.From, run, run, "%v finds the code %q, but its world has %q", run, run.Code, want)
		}
	}
}

// lostItsCopy reports whether a fault has deleted the state directory, which has the copies, while
// the keeper of a run was starting it.
func (h *poolHistory) lostItsCopy(run Run) bool {
	return slices.ContainsFunc(h.record.Outages(), func(o Outage) bool {
		return o.Fault == StateLost && o.Machine == run.Host && !o.From.After(run.From) && run.From.Sub(o.From) <= h.lease
	})
}
