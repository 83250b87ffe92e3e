package batchnode

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"muster/cmd/internal/slurm"
)

// writes records each call of Write.
type writes []string

func (w *writes) Write(p []byte) (int, error) {
	*w = append(*w, string(p))
	return len(p), nil
}

func TestLineWriter_PassesWholeLines(t *testing.T) {
	long := strings.Repeat("x", readSize)
	for label, want := range map[string]writes{
		"":    {"one\n", "two\n 5%\r", "10%" + long, "end"},
		"3: ": {"3: one\n", "3: two\n", "3:  5%\r10%" + long + "\n", "3: end\n"},
	} {
		var got writes
		w := &lineWriter{to: &got, label: label}
		for _, piece := range []string{"on", "e\nt", "wo\n 5%\r10%", long, "end"} {
			_, _ = io.WriteString(w, piece)
		}
		w.pass(len(w.partial))
		assert.Equal(t, want, got)
	}
}

func TestTail_EndsWithTheLastWords(t *testing.T) {
	var output tail
	assert.Empty(t, output.lines())
	fmt.Fprint(&output, strings.Repeat("y", 2*maxTail), "\nfirst\n")
	fmt.Fprint(&output, "Error: it broke.\n=======\n\n")
	assert.Equal(t, "first\nError: it broke.\n", string(output.lines()))
}

func TestTail_EndsWithTheExceptionBelowTorchrun(t *testing.T) {
	const api = "site-packages/torch/distributed/elastic/multiprocessing/api.py"
	report := func(code int) string {
		return fmt.Sprintf("W1230 %s:900] Sending process 8 closing signal SIGTERM\nE1230 %[1]s:874] failed (exitcode: %d) local_rank: 1\n", api, code) +
			"Traceback (most recent call last):\nChildFailedError:\n  exitcode  : " + fmt.Sprint(code) + "\n==========\n"
	}
	var exited, killed tail
	fmt.Fprint(&exited, "ValueError: bad batch\n", report(1))
	assert.Equal(t, "ValueError: bad batch\n", string(exited.lines()))
	fmt.Fprint(&killed, "step 7\n", report(-9))
	assert.True(t, strings.HasSuffix(string(killed.lines()), "exitcode  : -9\n"), "a killed worker leaves no exception")
}

func TestInbox_ReturnsEachCompleteLineOnce(t *testing.T) {
	in := inbox{path: filepath.Join(t.TempDir(), "inbox")}
	assert.Empty(t, in.next())
	signal, stop := Notice{Signal: syscall.SIGUSR1, Warns: true}, Notice{Stop: "a\nreason"}
	text := append(signal.Line(), stop.Line()...)
	require.NoError(t, os.WriteFile(in.path, text[:len(text)-3], 0o600))
	assert.Equal(t, []Notice{signal}, in.next())
	require.NoError(t, os.WriteFile(in.path, text, 0o600))
	assert.Equal(t, []Notice{stop}, in.next())
	assert.Empty(t, in.next())
}

func TestTaskVariables_KeepThoseOfTheirHost(t *testing.T) {
	gone, own := filepath.Join(t.TempDir(), "gone"), t.TempDir()
	ofHead := variables{"NIC": "eth0", "TMPDIR": gone, "LR": "1", "OLD": "x", "SLURM_JOB_ID": "7", "CUDA_VISIBLE_DEVICES": "0,1"}
	ofWorker := variables{"NIC": "ib0", "TMPDIR": own, "LR": "1", "OLD": "x", "SLURM_JOB_ID": "7", "CUDA_VISIBLE_DEVICES": "4,6"}
	ofSrun := variables{"NIC": "eth0", "TMPDIR": gone, "LR": "2", "CACHE": gone + "/c", "SLURM_JOB_ID": "7", "CUDA_VISIBLE_DEVICES": "1"}
	seen := func(export string) string {
		worker := &node{hostEnv: ofWorker.list(), cfg: Config{Own: Node{Room: slurm.Share{GPUs: 2}}}}
		l := &launch{Tasks: []task{{ID: 5, GPUs: []int{1}}}, Env: changesFor(ofSrun, ofHead, slurm.ParseExport(export, ofSrun.lookUp))}
		env := (&part{launch: l, node: worker, paths: localPaths([]string{gone}, []string{own})}).taskVariables(0)
		text := os.Expand("$NIC|$TMPDIR|$LR|$OLD|$CACHE|$SLURM_JOB_ID|$SLURM_PROCID|$CUDA_VISIBLE_DEVICES", func(name string) string { return env[name] })
		return strings.ReplaceAll(text, own, "OWN")
	}
	assert.Equal(t, "ib0|OWN|2||OWN/c|7|5|6", seen("ALL"))
	assert.Equal(t, "|OWN||||7|5|6", seen("NONE"))
	assert.Equal(t, "|OWN|2|new||7|5|6", seen("LR,OLD=new"))
}

func TestHead_BlamesTheTaskThatHasFailedTheScript(t *testing.T) {
	type step struct {
		name string // empty if it succeeds
		code int
		ago  time.Duration // of its failure
	}
	for _, c := range []struct {
		steps  []step
		script int
		want   string
	}{
		{[]step{{"train", 7, time.Hour}}, 1, "train"},
		{[]step{{"train", 7, time.Hour}}, 0, ""},
		{[]step{{"peer", 1, time.Minute}, {"first", 7, time.Hour}}, 1, "first"},
		{[]step{{"train", 7, time.Hour}, {}}, 7, "train"},
		{[]step{{"probe", 7, time.Hour}, {}}, 2, ""},
		{[]step{{"probe", 1, time.Hour}, {}, {"train", 1, 0}}, 1, "train"},
	} {
		h := &head{node: &node{stopped: context.Background(), ending: context.Background()}}
		for _, s := range c.steps {
			o := outcome{Code: s.code}
			if s.name != "" {
				o.Culprit = &culprit{Text: s.name, Ago: s.ago}
			}
			h.noteOutcome(time.Now(), o)
		}
		assert.Equal(t, Ending{Status: Status{Code: c.script}, Failure: c.want}, h.endingAfter(Status{Code: c.script}), c)
	}
}
