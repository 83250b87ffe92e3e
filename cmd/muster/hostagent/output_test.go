package hostagent

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"muster/cmd/muster/keeper"
	musterv1 "muster/proto/muster/v1"
)

// TestRunLog queries a log that was rotated twice, before and after the next run sets it aside.
func TestRunLog(t *testing.T) {
	logs := Logs{Dir: t.TempDir()}
	a := &Agent{cfg: Config{Output: logs}}
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{World: "w"}, Generation: 1, ClusterId: "c"}
	path, _, err := logs.Open(order)
	require.NoError(t, err)
	write := func(path, text string, marks ...int64) {
		encoded, err := binary.Append(nil, binary.LittleEndian, marks)
		require.NoError(t, errors.Join(err, os.WriteFile(path, []byte(text), 0o600), os.WriteFile(keeper.TimesOf(path), encoded, 0o600)))
	}
	write(keeper.RotatedLog(path), "a\nb\nc", 100, 10, 102, 20)
	write(path, "c\nd\n", 105, 30, 107, 40)
	for range 2 {
		for q, want := range map[*musterv1.OutputQuery]string{
			{}:                          "100 a\nb\ncc\nd\n []",
			{Offset: 106}:               "106 \nd\n []",
			{Offset: math.MaxInt64}:     "109  []",
			{LastLines: new(uint32(0))}: "109  []",
			{LastLines: new(uint32(2))}: "104 cc\nd\n []",
			{UntilUnixMs: 35}:           "100 a\nb\ncc\n [10 20 30]",
			{UntilUnixMs: 5}:            "100  []",
		} {
			q.Run = &musterv1.OutputRun{World: "w", Generation: 1, ClusterId: "c", Serial: 1}
			got, err := a.Query(t.Context(), q)
			require.NoError(t, err)
			require.Equal(t, want, fmt.Sprintf("%d %s %v", got.Excerpt.Offset, got.Excerpt.Data, got.Excerpt.UnixMs), "%v", q)
		}
		_, _, err = logs.Open(order)
		require.NoError(t, err)
	}
	require.NoError(t, os.Symlink("/etc/passwd", path))
	for run, want := range map[*musterv1.OutputRun]string{
		{World: ".."}:                      "malformed",
		{World: "w", ClusterId: "c/../.."}: "malformed",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 2}: "symbolic links",
		{World: "w", Generation: 1, ClusterId: "c", Serial: 3}: "no longer has",
	} {
		_, err := a.Query(t.Context(), &musterv1.OutputQuery{Run: run})
		require.ErrorContains(t, err, want)
	}
}

// TestDump_Python: the stack comes from py-spy, without secret values.
func TestDump_Python(t *testing.T) {
	python := exec.CommandContext(t.Context(), "python3", "-c", "import time; time.sleep(100)")
	if err := python.Start(); err != nil {
		t.Skip("needs python3:", err)
	}
	t.Cleanup(func() { _ = python.Wait() })
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "py-spy"), []byte("#!/bin/sh\necho train.py --key hunter2"), 0o700))
	t.Setenv("PATH", dir)
	main := readThread(python.Process.Pid, python.Process.Pid)
	require.Eventually(t, main.isPython, time.Minute, time.Millisecond)
	for want, value := range map[string][]byte{"train.py --key ***": []byte("hunter2"), "withheld": nil} {
		dump := main.dump(t.Context(), &musterv1.Exec{Secrets: []*musterv1.SecretVariable{{Name: "KEY", Value: value}}})
		require.Contains(t, dump.Stack, want)
		require.NotContains(t, dump.String(), "hunter2")
	}
}
