package uploads

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"muster/cmd/internal/host/machine"
	musterv1 "muster/proto/muster/v1"
	"muster/transport/archive"
	"muster/transport/client"
)

const (
	// downloadPause is the time between two downloads that fail.
	downloadPause = time.Second
	// downloadTimeout is how long downloads may fail although the host reaches a leader. Then another
	// host gets the world.
	downloadTimeout = 2 * time.Minute
)

// openArchive opens the archive of an order in the cache, and downloads it first if need be. The
// caller verifies the content. copiesDir is the directory in which the archive will be unpacked.
func (s *Store) openArchive(ctx context.Context, order *musterv1.SpawnOrder, copiesDir string) (file machine.File, path string, err error) {
	agentDir, err := s.uploadDir(nil)
	if err != nil {
		return nil, "", err
	}
	upload := order.GetUpload()
	path = filepath.Join(agentDir, archivesDir, hex.EncodeToString(upload.GetHash()))
	unlock, err := s.locks.lock(ctx, path)
	if err != nil {
		return nil, "", err
	}
	defer unlock()
	if stamp, err := s.machine.Stat(path); err != nil || uint64(stamp.Size) != upload.GetBytes() {
		need := upload.GetBytes()
		if copiesDir == agentDir { // the copy must fit on the same disk, or the download is in vain
			need += upload.GetUnpackedBytes()
		}
		err = s.createUploadDir(agentDir, nil)
		if err == nil {
			err = cmp.Or(s.needSpace(agentDir, need), s.machine.MkdirAll(filepath.Dir(path)))
		}
		if err == nil {
			err = s.download(ctx, order, path)
		}
		if err != nil {
			_ = s.machine.RemoveAll(path)
			return nil, "", err
		}
	}
	file, err = s.machine.Open(path)
	return file, path, err
}

// download writes the archive of an order to a file. It waits out a cluster without a leader.
func (s *Store) download(ctx context.Context, order *musterv1.SpawnOrder, path string) error {
	world, upload := order.GetProc().GetWorld(), order.GetUpload()
	for began, logged := time.Now(), false; ; logged = true {
		file, err := s.machine.Create(path)
		if err != nil {
			return err
		}
		into := &boundedFile{w: file, left: upload.GetBytes()}
		err = s.cfg.Client.Cluster().DownloadArchive(ctx, world, order.GetGeneration(), into)
		localErr := cmp.Or(into.err, file.Close(), ctx.Err())
		switch {
		case localErr != nil:
			return localErr
		case err == nil:
			s.cfg.Logger.Info("fetched an upload", "world", world, "bytes", upload.GetBytes())
			return nil
		case errors.Is(err, client.ErrArchiveLost):
			return worldFault{errors.New("all servers have lost its upload; submit the directory again")}
		case s.cfg.CutOff():
			began = time.Now() // time without a leader does not count toward the timeout
		case time.Since(began) > downloadTimeout:
			s.cfg.Logger.Error("fetching an upload failed", "world", world, "error", err)
			return fmt.Errorf("its downloads of an upload have failed for %v; see the log of its agent", downloadTimeout)
		}
		if !logged {
			s.cfg.Logger.Warn("fetching an upload failed; retrying", "world", world, "error", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(downloadPause):
		}
	}
}

// boundedFile refuses more bytes than the archive should have. It keeps its error, so that download
// can distinguish a failed write from a failed transfer.
type boundedFile struct {
	w    io.Writer
	left uint64
	err  error
}

func (f *boundedFile) Write(p []byte) (n int, _ error) {
	if uint64(len(p)) > f.left {
		f.err = fmt.Errorf("%w: it is longer than declared", archive.ErrInvalid)
		return 0, f.err
	}
	n, f.err = f.w.Write(p)
	f.left -= uint64(n)
	return n, f.err
}

// deleteArchive deletes an archive from the cache, unless it is being fetched. A reader that has
// the file open is not disturbed.
func (s *Store) deleteArchive(path string) {
	if unlock, _ := s.locks.try(path); unlock != nil {
		defer unlock()
		_ = s.machine.RemoveAll(path) // the cleaner tries again
	}
}
