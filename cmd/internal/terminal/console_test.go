package terminal

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	musterv1 "muster/proto/muster/v1"
)

// Each step is RANK TEXT; "wait" lets time pass, and "close N" ends the output of a rank.
func TestConsole(t *testing.T) {
	tagged := func(rank uint32) string { return fmt.Sprintf("[%d] ", rank) }
	untagged := func(uint32) string { return "" }
	for name, test := range map[string]struct {
		ranks uint32
		tag   func(uint32) string
		steps []string
		want  string
	}{
		"one rank, at once":         {1, tagged, []string{"0 10 %\r", "0 20 %\r", "0 done\r", "0 \nx\n\n"}, "[0] 10 %\r[0] 20 %\r[0] done\r\n[0] x\n[0] \n"},
		"the last line has no end":  {1, tagged, []string{"0 abc", "close 0"}, "[0] abc\n"},
		"without tags, as it comes": {1, untagged, []string{"0 abc\x00\r", "0 \xff", "close 0"}, "abc\x00\r\xff"},
		"lines in pieces":           {2, tagged, []string{"0 a", "1 b\n", "0 c\n"}, "[1] b\n[0] ac\n"},
		"a question":                {2, tagged, []string{"0 yes?", "wait", "1 b\n", "0 \n"}, "[0] yes?\n[1] b\n[0] \n"},
		"a question is answered":    {2, tagged, []string{"0 yes?", "wait", "0  no\n"}, "[0] yes? no\n"},
		"another rank ends":         {2, tagged, []string{"0 yes?", "wait", "close 1", "0  no\n"}, "[0] yes? no\n"},
		"short lines":               {1, tagged, []string{"0 y\n\nab\ny\nz", "0 y\ny\ny\n"}, "[0] y\n[0] \n[0] ab\n[0] y\n[0] zy\n[0] y\n[0] y\n"},
		"short lines, long tag":     {1, func(uint32) string { return "[1000000] " }, []string{"0 y\ny\n"}, "[1000000] y\n[1000000] y\n"},
		"without tags, two ranks":   {2, untagged, []string{"0 a", "close 0", "1 b\n"}, "a\nb\n"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var out bytes.Buffer
				c := NewConsole(&out, &out, test.ranks, test.tag)
				streams := []*Stream{c.out.stream(0), c.out.stream(1)}
				for _, step := range test.steps {
					what, text, _ := strings.Cut(step, " ")
					switch what {
					case "wait":
						time.Sleep(2 * partialDelay)
					case "close":
						streams[text[0]-'0'].Close()
					default:
						_, err := streams[what[0]-'0'].Write([]byte(text))
						require.NoError(t, err)
					}
				}
				synctest.Wait()
				require.Equal(t, test.want, out.String())
			})
		})
	}
}

func TestWrap(t *testing.T) {
	for name, test := range map[string]struct {
		line string
		want []string
	}{
		"short":                {"abc", []string{"abc"}},
		"long":                 {"go on? [y/n]", []string{"go on", "? [y/", "n]"}},
		"colours take no room": {"\x1b[32m#####5%", []string{"\x1b[32m#####\x1b[0m", "\x1b[32m5%\x1b[0m"}},
		"the cursor stays":     {"a\x1b[2Ab\b", []string{"ab"}},
		"wide characters":      {"学習中", []string{"学習", "中"}},
	} {
		require.Equal(t, test.want, wrap(test.line, 5), name)
	}
}

// A bar that changes all the time is shown, and a line without end does not fill the memory.
func TestConsole_EndlessLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		s := NewConsole(&out, &out, 2, func(uint32) string { return "" }).out.stream(0)
		for range 10 {
			_, _ = s.Write([]byte("x"))
			time.Sleep(partialDelay / 2)
		}
		synctest.Wait()
		require.NotZero(t, out.Len())
		shown := out.Len()
		_, _ = s.Write(make([]byte, 2*longestLine))
		require.Greater(t, out.Len(), shown+longestLine)
	})
}

// Text on standard error does not end a line on standard output. A reader that has gone is no
// failure; a full disk is one, on either.
func TestConsole_TwoFiles(t *testing.T) {
	var out, errs bytes.Buffer
	c := NewConsole(&out, &errs, 1, func(uint32) string { return "[0] " })
	first, second := c.out.stream(0), c.errs.stream(0)
	for _, s := range []*Stream{first, second, first} {
		_, _ = s.Write([]byte("a "))
	}
	require.Equal(t, "[0] a a ", out.String())
	require.Equal(t, "[0] a ", errs.String())

	for name, test := range map[string]struct {
		out, errs error
		gone      bool
		failure   bool
	}{
		"all is well":               {},
		"reader of output gone":     {out: unix.EPIPE, gone: true},
		"reader of errors gone":     {errs: unix.EPIPE, gone: true},
		"terminal of errors gone":   {errs: unix.EIO},
		"disk full":                 {out: unix.ENOSPC, failure: true},
		"disk below errors full":    {errs: unix.ENOSPC, failure: true},
		"disk full, then no reader": {out: unix.ENOSPC, errs: unix.EPIPE, gone: true, failure: true},
	} {
		t.Run(name, func(t *testing.T) {
			c := NewConsole(failing{test.out}, failing{test.errs}, 1, func(uint32) string { return "" })
			_, _ = c.out.stream(0).Write([]byte("a"))
			_, _ = c.errs.stream(0).Write([]byte("a"))
			require.Equal(t, test.gone, c.readerGone())
			require.Equal(t, test.failure, c.Failure() != nil)
		})
	}
}

type failing struct{ err error }

func (f failing) Write(p []byte) (int, error) { return len(p), f.err }

// The reason comes on standard error, and two pipes do not keep the order.
func TestRunOutput_LastLines(t *testing.T) {
	order := &musterv1.SpawnOrder{Proc: &musterv1.ProcRef{Rank: 3}}
	for name, test := range map[string]struct {
		outLater time.Duration
		want     string
	}{
		"at the same time": {time.Millisecond, "step\nerror\n"},
		"output is later":  {time.Second, "error\nstep"},
	} {
		t.Run(name, func(t *testing.T) {
			r := &rankOutput{read: make(chan struct{})}
			close(r.read)
			now := time.Now()
			r.errs = lastBytes{bytes: []byte("error\n"), at: now}
			r.out = lastBytes{bytes: []byte("step"), at: now.Add(test.outLater)}
			require.Equal(t, test.want, (&Output{readers: map[uint32]*rankOutput{3: r}}).LastLines(order))
		})
	}
}

func TestLastBytes(t *testing.T) {
	var l lastBytes
	for i := range 5000 {
		_, err := fmt.Fprintf(&l, "line %d\n", i)
		require.NoError(t, err)
	}
	lines, _ := l.lines()
	require.Equal(t, 20, strings.Count(lines, "\n"))
	require.True(t, strings.HasSuffix(lines, "line 4998\nline 4999\n"))
	_, _ = l.Write([]byte(strings.Repeat("x", 100_000) + "\nthe end"))
	lines, _ = l.lines()
	require.True(t, strings.HasSuffix(lines, "x\nthe end") || lines == "the end", lines)
}

// BenchmarkConsole writes lines of several lengths, as one rank does.
func BenchmarkConsole(b *testing.B) {
	for _, length := range []int{2, 16, 80, 4000} {
		b.Run(fmt.Sprint(length), func(b *testing.B) {
			text := bytes.Repeat([]byte(strings.Repeat("y", length-1)+"\n"), pipeBytes/length)
			s := NewConsole(io.Discard, io.Discard, 1, func(uint32) string { return "[0] " }).out.stream(0)
			b.SetBytes(int64(len(text)))
			b.ReportAllocs()
			for b.Loop() {
				_, _ = s.Write(text)
			}
		})
	}
}

// A start of rank 0 that was postponed does not use up standard input. One that has happened does.
func TestRunOutput_InputWaitsForTheStart(t *testing.T) {
	in, feed, err := os.Pipe()
	require.NoError(t, err)
	defer feed.Close()
	_, err = feed.WriteString("ab")
	require.NoError(t, err)
	o := &Output{stdin: in}
	open := func() *os.File {
		stdin, err := o.openStdin(0)
		require.NoError(t, err)
		t.Cleanup(func() { _ = stdin.Close() })
		return stdin
	}
	require.NoError(t, open().Close())
	first := open()
	o.Started(0)
	read, err := io.ReadAll(io.LimitReader(first, 1))
	require.NoError(t, err)
	require.Equal(t, "a", string(read))
	require.Equal(t, os.DevNull, open().Name())
}
