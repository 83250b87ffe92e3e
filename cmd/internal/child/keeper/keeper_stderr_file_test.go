package keeper

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"muster/cmd/testing/need"
)

func TestStderrFile_SplitsTheStreams(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	dir := t.TempDir()
	setup := func(s *Spec) {
		s.WorkingDirectory, s.Secrets, s.Ulimits = dir, Strings{"sesame"}, &Ulimits{Umask: new(uint32(0o007))}
		s.LogFile, s.StderrFile = &LogFile{Path: "out"}, &LogFile{Path: "err", Tag: "a "}
	}
	s := run(t, "echo open sesame; exec >&-; echo shut sesame >&2; echo 1 >$DIR/ready; exec sleep 600", setup)
	s.awaitStart()
	s.file("ready")
	s.Explain("canceled")
	s.StopNow(patience)
	require.Empty(t, s.end().LogFileError)
	run(t, "", setup, func(s *Spec) { s.Program = "./none" }).end()

	require.ElementsMatch(t, []string{"open ***", "shut ***", ""}, strings.Split(textOrNone(s.spec.Log), "\n"))
	require.Equal(t, "open ***\n", textOrNone(dir+"/out"))
	require.Equal(t, "a shut ***\n[muster: canceled]\na [muster: program \"./none\" was not found on this machine]\n", endingsIn(dir+"/err"))
	for _, name := range []string{"/out", "/err"} {
		info, err := os.Stat(dir + name)
		require.NoError(t, err)
		require.EqualValues(t, 0o660, info.Mode())
	}
}

func TestStderrFile_ABadPathStopsNothing(t *testing.T) {
	need.RealTime(t) // a timeout bounds each write
	t.Parallel()
	s := run(t, "head -c 300000 /dev/zero >&2; head -c 300000 /dev/zero", func(s *Spec) { s.StderrFile = &LogFile{Path: t.TempDir()} })
	require.Equal(t, "standard error: it is no regular file", s.end().LogFileError, "fsm relies on this prefix")
	require.Len(t, textOrNone(s.spec.Log), 600000)
}
