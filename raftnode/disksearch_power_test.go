package raftnode_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft-wal/types"

	"muster/cmd/testing/replay"
	"muster/raftnode/internal/diskhook"
)

// A process can fail or die at each step of a write. Once it is dead, all its steps fail. If its
// machine loses power, the write in progress is torn, and the record of the log's end goes back to
// any version since its last sync.

// writeFaults are those that strike the writes of a server.
type writeFaults struct {
	errorShare, crashShare float64 // of the steps
	losesPower             bool    // when its process dies
	diesAfterVote          bool
}

// unsynced is what a power cut may undo.
type unsynced struct {
	records  [][]byte // versions of the record
	bolt     []byte   // the bbolt file before the commit in progress
	tornFile string   // within the data directory
	tear     func(path string)
	// isMetaPage is set while the last commit to raft.db has failed to sync.
	isMetaPage bool
}

const (
	beforeSegment diskhook.Step = "before a segment is created"
	beforeFrames  diskhook.Step = "before frames are written"
	afterFrames   diskhook.Step = "before frames are synced"
	sectorBytes                 = 512
)

func (r *diskRun) setFaults(s *diskServer, f writeFaults) { r.locked(func() { s.faults = f }) }

func (r *diskRun) installHooks() {
	diskhook.At = func(path string, step diskhook.Step) error { return r.processOf(path).at(path, step, nil) }
	diskhook.Stored = func(dir string, change any) { r.processOf(dir).stored(change) }
	replay.FailReads(r.failsRead)
	diskhook.Segments = faultySegments{diskhook.Segments, r}
}

func (r *diskRun) processOf(path string) (p *diskProcess) {
	r.locked(func() { p = r.processes[dataDirOf(path)] })
	return p
}

// at decides about a step. tear changes the file as a power cut at this step would; it may be nil.
func (p *diskProcess) at(path string, step diskhook.Step, tear func(path string)) error {
	r := p.run
	r.mu.Lock()
	defer r.mu.Unlock()
	if !p.isAlive() {
		return syscall.EIO
	}
	p.trackUnsynced(path, step)
	if step == diskhook.BeforeCommit {
		p.checkMetaPages(path)
	}
	if step == diskhook.AfterCommit {
		tear = p.tearCommit
	}
	switch {
	case r.chance(p.faults.crashShare):
		r.note("FAULT %s crashes %s, in %s", p.name, step, path)
		p.unsynced.tornFile, p.unsynced.tear = strings.TrimPrefix(path, p.dir), tear
		p.end()
	case r.chance(p.faults.errorShare):
		r.note("FAULT a write fails %s, in %s", step, path)
		r.reach(writeRefused)
		if step == diskhook.AfterCommit && filepath.Base(path) == "raft.db" {
			p.unsynced.isMetaPage = true
		}
	default:
		return nil
	}
	return syscall.EIO
}

func (p *diskProcess) trackUnsynced(path string, step diskhook.Step) {
	u := &p.unsynced
	switch {
	case step == diskhook.RecordSynced:
		u.records = nil
	case step == diskhook.BeforeRecord:
		record, _ := os.ReadFile(path)
		u.records = append(u.records, record)
	case step == diskhook.BeforeCommit && (p.faults.losesPower || u.isMetaPage):
		u.bolt, _ = readWritten(path)
	case step == diskhook.AfterCommit && u.isMetaPage && filepath.Base(path) == "raft.db":
		u.isMetaPage = false
		now, _ := readWritten(path)
		if data := 2 * os.Getpagesize(); !bytes.Equal(now[data:], u.bolt[data:]) {
			p.run.fail("durable", "%s overwrites pages although the last meta page may not be on its disk", p.name)
		}
	}
}

// tearCommit garbles the new meta page, or leaves the old ones with a part of the new data.
func (p *diskProcess) tearCommit(path string) {
	r, before := p.run, p.unsynced.bolt
	if r.chance(0.7) {
		now, err := readWritten(path)
		r.must(err)
		r.overwrite(path, newerMetaPage(now)+40, make([]byte, 40))
		return
	}
	for at := 0; at < len(before); at += os.Getpagesize() {
		if at < 2*os.Getpagesize() || r.chance(0.5) {
			r.overwrite(path, at, before[at:][:os.Getpagesize()])
		}
	}
}

// losePower changes the copy of a dead process's files.
func (p *diskProcess) losePower(dir string) {
	r, u := p.run, p.unsynced
	r.note("FAULT %s has lost its power", p.name)
	if u.tear != nil {
		r.reach(writeTorn)
		u.tear(filepath.Join(dir, u.tornFile))
	}
	if len(u.records) > 0 {
		record := oneOf(r.dice, u.records[0], oneOf(r.dice, u.records...), bytes.Repeat([]byte("torn"), 10))
		r.must(os.WriteFile(filepath.Join(dir, "log-end"), record, 0o600))
	}
}

// faultySegments adds steps inside raft-wal.
type faultySegments struct {
	types.VFS
	run *diskRun
}

func (v faultySegments) Create(dir, name string, size uint64) (types.WritableFile, error) {
	path, p := filepath.Join(dir, name), v.run.processOf(dir)
	if err := p.at(path, beforeSegment, nil); err != nil {
		return nil, err
	}
	file, err := v.VFS.Create(dir, name, size)
	return &faultySegment{WritableFile: file, process: p, path: path}, err
}

func (v faultySegments) OpenWriter(dir, name string) (types.WritableFile, error) {
	file, err := v.VFS.OpenWriter(dir, name)
	return &faultySegment{WritableFile: file, process: v.run.processOf(dir), path: filepath.Join(dir, name)}, err
}

type faultySegment struct {
	types.WritableFile
	process  *diskProcess
	path     string
	from, to int // the last write
}

func (f *faultySegment) WriteAt(b []byte, at int64) (int, error) {
	if err := f.process.at(f.path, beforeFrames, nil); err != nil {
		return 0, err
	}
	f.from, f.to = int(at), int(at)+len(b)
	return f.WritableFile.WriteAt(b, at)
}

// Sync leaves out the real one, since the search decides what a power cut keeps.
func (f *faultySegment) Sync() error { return f.process.at(f.path, afterFrames, f.tear) }

func (f *faultySegment) tear(path string) {
	r := f.process.run
	for sector := f.from &^ (sectorBytes - 1); sector < f.to; sector += sectorBytes {
		if from := max(sector, f.from); r.chance(0.5) {
			r.overwrite(path, from, make([]byte, min(sector+sectorBytes, f.to)-from))
		}
	}
}
