package fsm_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/fsm"
	"muster/fsm/fsmtest"
	musterv1 "muster/proto/muster/v1"
)

// savedEnvironments returns a state file that consists mostly of 60 different environments.
func savedEnvironments(t *testing.T) []byte {
	const fingerprint = "0123456789abcdef0123456789abcdef"
	start := fsmtest.TermStart(nil)
	start.Fingerprints = []string{fingerprint}
	m := fsmtest.NewMachine()
	m.StartTerm(start)
	for i := range 60 {
		unique, ciphertext := fmt.Appendf(nil, "%016d", i), make([]byte, fsm.MaxEnvironment-i)
		_, _ = rand.Read(ciphertext) // never fails
		out := m.Apply(&musterv1.Command{
			Caller: &musterv1.Caller{Kind: musterv1.Caller_KIND_ROOT},
			Body: &musterv1.Command_UpsertWorld{UpsertWorld: &musterv1.UpsertWorldRequest{
				Meta: &musterv1.RequestMeta{Id: unique},
				Spec: &musterv1.WorldSpec{
					World: fmt.Sprint("job", i), Shape: &musterv1.Shape{Dims: []uint32{1}}, ProcsPerHost: 1,
					Exec:        &musterv1.Exec{Program: "true"},
					Environment: &musterv1.Environment{Id: unique, Sealed: ciphertext, Fingerprint: fingerprint},
				},
			}},
		})
		require.Nil(t, out[0].GetRefusal())
	}
	file, err := fsmtest.Encode(m.State)
	require.NoError(t, err)
	return file
}

// allocatedBy returns the bytes that the process allocates during f. The test must not be parallel.
func allocatedBy(f func()) int {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int(after.TotalAlloc - before.TotalAlloc)
}

// TestLoad_AllocatesOneCopy: a snapshot and a restore both reuse their buffers. The loaded state
// must not refer to those buffers.
func TestLoad_AllocatesOneCopy(t *testing.T) {
	file := savedEnvironments(t)
	limit := len(file) * 3 / 2

	var state *fsm.State
	var err error
	require.Less(t, allocatedBy(func() { state, err = fsm.Decode(bytes.NewReader(file)) }), limit)
	require.NoError(t, err)
	again, err := fsmtest.Encode(state)
	require.NoError(t, err)
	require.True(t, bytes.Equal(file, again), "the loaded state differs from the file")

	records, header, trailer := fsmtest.Records(file)
	var chunks [][]byte
	for i := range records {
		chunks = append(chunks, fsmtest.Pack(records[i:i+1]))
	}
	require.Less(t, allocatedBy(func() { err = fsm.CheckChunks(header, chunks, trailer) }), limit)
	require.NoError(t, err)
}
