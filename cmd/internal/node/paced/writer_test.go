package paced

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// slowFile takes a second for each sync. As Linux does, it reports a failure only once.
type slowFile struct {
	bytes.Buffer
	synced  []int // its size at each sync
	failure error
}

func (f *slowFile) Sync() (err error) {
	time.Sleep(time.Second)
	f.synced = append(f.synced, f.Len())
	err, f.failure = f.failure, nil
	return err
}

func TestWriter_SyncsEachPieceWhileTheNextFills(t *testing.T) {
	content := make([]byte, 3*PieceBytes+7)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	for _, step := range []int{1000, PieceBytes, len(content)} {
		synctest.Test(t, func(t *testing.T) {
			file, began := &slowFile{}, time.Now()
			w := NewWriter(file)
			for part := range slices.Chunk(content, step) {
				n, err := w.Write(part)
				require.NoError(t, err)
				require.Equal(t, len(part), n)
			}
			require.Equal(t, 2*time.Second, time.Since(began), "the third piece is in flight")
			require.NoError(t, w.Flush())
			require.Equal(t, []int{PieceBytes, 2 * PieceBytes, 3 * PieceBytes}, file.synced)
			require.True(t, bytes.Equal(content, file.Bytes()))
		})
	}
}

func TestWriter_KeepsTheErrorOfASync(t *testing.T) {
	for pieces, want := range map[int]error{1: nil, 3: syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			file := &slowFile{failure: syscall.EIO}
			w := NewWriter(file)
			_, err := w.Write(make([]byte, pieces*PieceBytes+1))
			require.Equal(t, want, err)
			require.ErrorIs(t, w.Flush(), syscall.EIO)
			require.Equal(t, PieceBytes, file.Len())
		})
	}
}
