package batchnode

import (
	"bytes"
	"regexp"
	"sync"
	"unicode"
)

const (
	// maxTail is how much of a task's output is kept for the cause of a job, in bytes.
	// It has room for the report of torchrun, which lists each failed worker.
	maxTail = 16 << 10
	// maxLastLines is how much of that becomes the last lines of the job, in bytes.
	maxLastLines = 3 << 10
)

// tail keeps the end of a task's output.
type tail struct {
	mu   sync.Mutex
	text []byte
	cut  bool
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cut = t.cut || len(t.text)+len(p) > maxTail
	t.text = append(t.text, lastBytes(p, maxTail)...)
	kept := copy(t.text, lastBytes(t.text, maxTail))
	t.text = t.text[:kept]
	return len(p), nil
}

func lastBytes(text []byte, most int) []byte { return text[max(len(text)-most, 0):] }

// torchrunReport matches what torchrun prints after a worker has exited with an error: that it ends
// the others, which one has failed, and then its own traceback. A worker that a signal has ended
// leaves no exception, so that report does not match.
const torchrunReport = `(?m)(^.*elastic/multiprocessing/api\.py:\d+\] Sending process.*\n)*` +
	`^.*elastic/multiprocessing/api\.py:\d+\] failed \(exitcode: \d`

// withoutTorchrunReport returns the output up to the exception of torchrun's worker.
func withoutTorchrunReport(text []byte) []byte {
	reports := regexp.MustCompile(torchrunReport).FindAllIndex(text, -1)
	if len(reports) == 0 || !bytes.HasSuffix(text, []byte("=====\n")) {
		return text
	}
	return text[:reports[len(reports)-1][0]]
}

// lines returns the last lines. It omits final ones without a word, such as a row of dashes.
func (t *tail) lines() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := withoutTorchrunReport(t.text)
	lastWord := bytes.LastIndexFunc(text, func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) })
	if lastWord < 0 {
		return nil
	}
	if end := bytes.IndexByte(text[lastWord:], '\n'); end >= 0 {
		text = text[:lastWord+end]
	}
	if t.cut || len(text) > maxLastLines {
		text = lastBytes(text, maxLastLines)
		text = text[bytes.IndexByte(text, '\n')+1:] // the first line may be incomplete
	}
	return append(bytes.Clone(text), '\n')
}
