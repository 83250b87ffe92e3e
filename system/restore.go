package system

import (
	"bytes"
	"context"
	"crypto/rand"
	"io"
	"time"

	"google.golang.org/protobuf/proto"

	"muster/fsm"
	musterv1 "muster/proto/muster/v1"
	"muster/system/migrate"
)

const (
	// maxChunk bounds the records of one chunk of a restore, in bytes.
	maxChunk = 256 << 10
	// maxChunksAhead is the usual number of chunks in flight, so that the next ones are sent while
	// some are applied. While large chunks are committed within quickCommit, it grows to
	// maxLargeChunksAhead: see nextWindow.
	maxChunksAhead      = 4
	maxLargeChunksAhead = 32
	quickCommit         = 500 * time.Millisecond
	// restoreStepTimeout bounds the wait for one command of a restore. The whole restore has no time
	// limit, since that would limit the size of the file.
	restoreStepTimeout = 10 * time.Minute
	// maxConverted bounds a file of the earlier release, whose conversion takes several times its size
	// in memory. The command line converts larger files itself.
	maxConverted = 32 << 20
)

// Restore replaces the state by the state file in r. The leader first receives and checks the
// whole file, while other requests are served. It then sends the file in ordinary entries. Every
// node stages them beside its state, and the last entry replaces the state on all nodes or on
// none. Nothing has changed if the error wraps fsm.ErrStateFile, for an invalid file. The caller
// bounds the concurrent restores.
func (s *System) Restore(ctx context.Context, caller *musterv1.Caller, meta *musterv1.RequestMeta, adopt bool, r io.Reader) (*musterv1.Outcome, error) {
	l, err := s.admitted()
	if err != nil {
		return nil, err
	}
	begin := &musterv1.RestoreBegin{Meta: meta, Adopt: adopt}
	if refusal := l.term.Declines(&musterv1.Command{Body: &musterv1.Command_RestoreBegin{RestoreBegin: begin}}); refusal != nil {
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}, nil // before the client sends the whole file
	}
	s.uploads.Add(1)
	defer s.uploads.Add(-1)
	file, err := receive(r, fsm.MaxRestoreBytes)
	if err != nil {
		return nil, err
	}
	begin.Header, begin.UnixMicros, begin.RestoreId = file.header, uint64(time.Now().UnixMicro()), make([]byte, 16)
	_, _ = rand.Read(begin.RestoreId) // never fails
	begin.Meta = s.renewedMeta(meta)
	if err := s.checkFits(ctx, meta, file); err != nil {
		refusal := &musterv1.Refusal{Reason: musterv1.Reason_REASON_BAD_STATE_FILE, Message: err.Error()} // A client would retry REASON_DISK.
		return &musterv1.Outcome{Body: &musterv1.Outcome_Refusal{Refusal: refusal}}, nil
	}
	out, err := proposeStep(ctx, l.term, &musterv1.Command{Caller: caller, Body: &musterv1.Command_RestoreBegin{RestoreBegin: begin}})
	if err != nil || out.GetBody() != nil { // refused, or the answer to a repeated request
		return out, err
	}
	if out, err := stage(ctx, l.term, caller, begin.RestoreId, file); err != nil || out.GetBody() != nil {
		s.abort(begin.RestoreId) // else the state refuses other changes until the restore times out
		return out, err
	}
	return proposeStep(ctx, l.term, &musterv1.Command{Caller: caller, Body: &musterv1.Command_RestoreCommit{RestoreCommit: &musterv1.RestoreCommit{
		RestoreId: begin.RestoreId, Trailer: file.trailer,
	}}})
}

// CheckSpaceWith registers f, which returns an error unless the disks of the servers have some
// bytes to spare for a restore. Call it before Lead.
func (s *System) CheckSpaceWith(f func(ctx context.Context, bytes int64) error) { s.checkSpace = f }

// checkFits returns an error if a file would fill a disk. The log takes up to twice the size of
// the chunks, since its store writes beside its old pages, and a snapshot of the new state follows.
func (s *System) checkFits(ctx context.Context, meta *musterv1.RequestMeta, file *upload) error {
	var isRepeated bool // The first attempt has taken the space, and this one only needs its answer.
	s.state.Read(func(st *fsm.State) { isRepeated = st.Answered(meta) })
	if isRepeated || s.checkSpace == nil {
		return nil
	}
	needed := file.recordBytes
	for _, chunk := range file.chunks {
		needed += 2 * int64(len(chunk))
	}
	return s.checkSpace(ctx, needed)
}

// renewedMeta returns the meta of a restore as if the request were first sent now, unless it may
// have been applied. Otherwise a busy cluster would refuse every upload that takes longer than the
// request-window as too old. If an earlier attempt commits after this read, its new epoch makes the
// renewed request too old again.
func (s *System) renewedMeta(meta *musterv1.RequestMeta) *musterv1.RequestMeta {
	meta = proto.CloneOf(meta)
	s.state.Read(func(st *fsm.State) {
		mayBeApplied := meta.GetIssued() < st.RestoreEpoch()
		if meta.GetIssued() != 0 && !mayBeApplied {
			meta.Issued = st.Number()
		}
	})
	return meta
}

// submitStep submits one command of a restore, which may take restoreStepTimeout.
func submitStep(ctx context.Context, term Term, c *musterv1.Command) (wait func() (*musterv1.Outcome, error)) {
	ctx, cancel := context.WithTimeout(ctx, restoreStepTimeout)
	await := term.Submit(ctx, c)
	return func() (*musterv1.Outcome, error) {
		defer cancel()
		return await()
	}
}

func proposeStep(ctx context.Context, term Term, c *musterv1.Command) (*musterv1.Outcome, error) {
	return submitStep(ctx, term, c)()
}

// upload is a received state file.
type upload struct {
	header  *musterv1.SnapshotHeader
	chunks  [][]byte // compressed
	trailer *musterv1.SnapshotTrailer

	recordBytes int64 // before compression
}

// receive reads a state file of at most maxBytes, and checks it as the state machine will. The
// chunks may take as much memory as the file, since ciphertexts do not compress.
func receive(r io.Reader, maxBytes int64) (*upload, error) {
	r, _, err := migrate.Open(r, maxConverted)
	if err != nil {
		return nil, err
	}
	f, err := fsm.NewFileReader(r)
	if err != nil {
		return nil, err
	}
	file := &upload{header: f.Header()}
	var records []byte // of the next chunk, written by fsm.AppendRecord
	pack := func() {
		file.recordBytes += int64(len(records))
		chunk := fsm.PackRecords(records)
		if unused := cap(chunk) - len(chunk); unused > len(chunk)/16 { // Ciphertexts leave almost none.
			chunk = bytes.Clone(chunk)
		}
		file.chunks, records = append(file.chunks, chunk), records[:0]
	}
	err = f.CheckRestore(maxBytes, func(body []byte) error {
		if len(records) > 0 && len(records)+fsm.RecordSize(body) > maxChunk {
			pack()
		}
		records = fsm.AppendRecord(records, body)
		return nil
	})
	if err != nil {
		return nil, err
	}
	pack()
	file.trailer = f.Trailer()
	return file, nil
}

// stage proposes the chunks of a file, and then empty ones, during which the state checks the
// records. It returns the first refusal, if any; the state refuses all later chunks, too.
func stage(ctx context.Context, term Term, caller *musterv1.Caller, rid []byte, file *upload) (*musterv1.Outcome, error) {
	var ahead []sentChunk
	window := maxChunksAhead
	count := len(file.chunks) + fsm.RestoreSteps(file.trailer.GetCount())
	for sent := 0; sent < count || len(ahead) > 0; {
		if sent < count && len(ahead) < window {
			next := &musterv1.RestoreChunk{RestoreId: rid, Seq: uint64(sent + 1)}
			if sent < len(file.chunks) {
				next.Packed, file.chunks[sent] = file.chunks[sent], nil
			}
			command := &musterv1.Command{Caller: caller, Body: &musterv1.Command_RestoreChunk{RestoreChunk: next}}
			ahead = append(ahead, sentChunk{bytes: len(next.Packed), at: time.Now(), wait: submitStep(ctx, term, command)})
			sent++
			continue
		}
		if out, err := ahead[0].wait(); err != nil || out.GetBody() != nil {
			return out, err
		}
		window = nextWindow(window, ahead[0].bytes, time.Since(ahead[0].at))
		ahead[0] = sentChunk{} // frees the chunk
		ahead = ahead[1:]
	}
	return nil, nil
}

// sentChunk is a chunk in flight.
type sentChunk struct {
	bytes int // packed
	at    time.Time
	wait  func() (*musterv1.Outcome, error)
}

// nextWindow returns how many chunks may be in flight after one was committed. The nodes write the
// chunks in flight together, so more of them cost less. But on a slow network or disk, they would
// delay reports and exceed the timeout of a Raft message. Small chunks would share an entry, and
// readers of the state would wait for all of them.
func nextWindow(window, chunkBytes int, took time.Duration) int {
	if chunkBytes < maxChunk/2 || took > quickCommit {
		return max(window-1, maxChunksAhead)
	}
	return min(window+1, maxLargeChunksAhead)
}

// abort aborts a staged restore. If that fails, the restore times out in the state.
func (s *System) abort(rid []byte) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if _, err := s.Propose(ctx, &musterv1.Command{Body: &musterv1.Command_RestoreAbort{RestoreAbort: &musterv1.RestoreAbort{RestoreId: rid}}}); err != nil {
		s.log.Warn("cannot abort a staged restore; it times out in a few seconds", "error", err)
	}
}
